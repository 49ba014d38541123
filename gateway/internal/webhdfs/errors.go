package webhdfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/frontend"
)

// kind is a Java exception class with its HTTP status.
type kind struct {
	status int
	class  string
}

var (
	illegalArgument = kind{http.StatusBadRequest, "java.lang.IllegalArgumentException"}
	invalidPath     = kind{http.StatusBadRequest, "org.apache.hadoop.fs.InvalidPathException"}
	unsupported     = kind{http.StatusBadRequest, "java.lang.UnsupportedOperationException"}
	shortBody       = kind{http.StatusBadRequest, "java.io.EOFException"}
	accessDenied    = kind{http.StatusForbidden, "org.apache.hadoop.security.AccessControlException"}
	invalidToken    = kind{http.StatusForbidden, "org.apache.hadoop.security.token.SecretManager$InvalidToken"}
	alreadyExists   = kind{http.StatusForbidden, "org.apache.hadoop.fs.FileAlreadyExistsException"}
	parentNotDir    = kind{http.StatusForbidden, "org.apache.hadoop.fs.ParentNotDirectoryException"}
	notEmpty        = kind{http.StatusForbidden, "org.apache.hadoop.fs.PathIsNotEmptyDirectoryException"}
	beingWritten    = kind{http.StatusForbidden, "org.apache.hadoop.hdfs.protocol.AlreadyBeingCreatedException"}
	nameTooLong     = kind{http.StatusForbidden, "org.apache.hadoop.hdfs.protocol.FSLimitException$PathComponentTooLongException"}
	badACL          = kind{http.StatusForbidden, "org.apache.hadoop.hdfs.protocol.AclException"}
	nameQuota       = kind{http.StatusForbidden, "org.apache.hadoop.hdfs.protocol.NSQuotaExceededException"}
	spaceQuota      = kind{http.StatusForbidden, "org.apache.hadoop.hdfs.protocol.DSQuotaExceededException"}
	badSnapshot     = kind{http.StatusForbidden, "org.apache.hadoop.hdfs.protocol.SnapshotException"}
	inSnapshot      = kind{http.StatusForbidden, "org.apache.hadoop.hdfs.protocol.SnapshotAccessControlException"}
	refused         = kind{http.StatusForbidden, "java.io.IOException"}
	notFound        = kind{http.StatusNotFound, "java.io.FileNotFoundException"}
	failed          = kind{http.StatusInternalServerError, "java.io.IOException"}
	// HDFS sends this one with 403. Hadoop and hdfs look at the class; proxies and curl look at the
	// status.
	retriable = kind{http.StatusServiceUnavailable, "org.apache.hadoop.ipc.RetriableException"}
)

// exception is an error in the format of WebHDFS.
type exception struct {
	kind
	message string
}

func (k kind) errorf(format string, args ...any) *exception {
	return &exception{k, fmt.Sprintf(format, args...)}
}

func (e *exception) Error() string { return e.message }

func (e *exception) write(w http.ResponseWriter, r *http.Request) {
	if e.kind == retriable {
		w.Header().Set("Retry-After", "1")
	}
	name := e.class[strings.LastIndexAny(e.class, ".$")+1:]
	writeJSON(w, r, e.status, object{"RemoteException": object{"exception": name, "javaClassName": e.class, "message": encodeName(e.message)}})
}

// invalid returns the error for an invalid parameter value.
func invalid(name, format string, args ...any) error {
	return illegalArgument.errorf("Invalid value for webhdfs parameter %q: %s", name, fmt.Sprintf(format, args...))
}

// explain converts an error to an exception. It uses the wording of HDFS where clients match on it.
func (q *request) explain(err error) *exception {
	if e, ok := errors.AsType[*exception](err); ok {
		return e
	}
	is := func(targets ...error) bool {
		for _, target := range targets {
			if errors.Is(err, target) {
				return true
			}
		}
		return false
	}
	path, cause := q.path, err
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		path, cause = e.Path, e.Err
	}
	switch status := frontend.Status(err); {
	case frontend.KeyEnded(q.r.Context()), is(client.ErrPermission) && q.keyRejected():
		return accessDenied.errorf("The key has expired or was revoked, or the cluster denies this gateway access")
	case status == http.StatusBadRequest:
		return illegalArgument.errorf("%s: %v", q.path, err)
	case status == http.StatusServiceUnavailable:
		return retriable.errorf("%s: %v. Try again.", q.path, err)
	case status != 0:
		return kind{status, refused.class}.errorf("%s: %v", q.path, err)
	case is(frontend.ErrBody):
		return shortBody.errorf("%s: %v", q.path, cause)
	case is(context.Canceled): // the client has disconnected
		return refused.errorf("The request was canceled: %v", context.Cause(q.r.Context()))
	case frontend.IsUnavailable(err) || is(client.ErrUnknownSession, client.ErrNoReplica, client.ErrTooFewReplicas):
		return retriable.errorf("The cluster is unavailable: its masters or this file's chunkservers are not responding. Try again. (%v)", cause)
	case is(client.ErrNotExist, client.ErrStaleInode):
		return notFound.errorf("File does not exist: %s", path)
	case is(client.ErrIsDir):
		return notFound.errorf("Path is not a file: %s", path)
	case is(client.ErrNotDir):
		return parentNotDir.errorf("Parent path is not a directory: %s", path)
	case is(client.ErrExist):
		return alreadyExists.errorf("%s already exists", path)
	case is(client.ErrNotEmpty):
		return notEmpty.errorf("`%s is non empty': Directory is not empty", path)
	case is(client.ErrReadOnly) && strings.Contains(q.path+"/"+q.params.Get("destination")+"/", "/"+client.SnapshotDirName+"/"):
		return inSnapshot.errorf("Modification on a read-only snapshot is disallowed")
	case is(client.ErrReadOnly) && q.keyLimitHint(err) == "" && !q.FS.ReadOnly(): // safe mode
		return accessDenied.errorf("Permission denied: user=%s, path=\"%s\": %v", q.userName(), path, cause)
	case is(client.ErrPermission, client.ErrNoAccess, client.ErrReadOnly):
		return accessDenied.errorf("Permission denied: user=%s, path=\"%s\"%s", q.userName(), path, q.keyLimitHint(err))
	case is(client.ErrWouldBlock):
		return beingWritten.errorf("Failed to %s %s because another program is writing it, or has locked it", q.op, q.path)
	case is(client.ErrUnsupported):
		return unsupported.errorf("%s: %v", path, cause)
	case is(client.ErrInvalid, client.ErrRange, client.ErrTooBig, client.ErrFileTooLarge, client.ErrNameTooLong):
		return illegalArgument.errorf("%s: %v", path, cause)
	case is(client.ErrNameQuota):
		return nameQuota.errorf("%s", cmp.Or(client.QuotaMessage(err), "A NameSpace quota (directories and files) is exceeded at "+path))
	case is(client.ErrQuota):
		return spaceQuota.errorf("%s", cmp.Or(client.QuotaMessage(err), "A DiskSpace quota is exceeded at "+path))
	case is(client.ErrNoSpace, client.ErrLoop, client.ErrTooManyLinks, client.ErrNoAttr):
		return refused.errorf("%s: %v", path, cause)
	}
	return failed.errorf("%s: %v", path, cause)
}

// keyRejected reports whether the master rejects the key itself. The error for a path does not
// distinguish that from a lack of permission, so it tries "/", which needs no permission.
func (q *request) keyRejected() bool {
	if q.Key == "" {
		return false
	}
	if frontend.KeyEnded(q.r.Context()) {
		return true
	}
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	_, err := q.FS.Peek(ctx, "/", true)
	return errors.Is(err, client.ErrPermission) && !errors.Is(err, client.ErrOutside)
}

func (q *request) userName() string { return q.d.names.User(q.User.UID) }

// keyLimitHint names a limit of the key that may have caused a permission error.
func (q *request) keyLimitHint(err error) string {
	switch {
	case errors.Is(err, client.ErrOutside) && q.confined():
		return "; this key is limited to " + q.Path
	case q.ReadOnly && q.r.Method != http.MethodGet:
		return "; this key is read-only"
	}
	return ""
}

func (q *request) confined() bool { return len(q.Path) > 1 }

// absent reports whether an error means that the path does not exist.
func absent(err error) bool {
	return errors.Is(err, client.ErrNotExist) || errors.Is(err, client.ErrNotDir)
}

// notFoundError converts the error of a lookup of the request's path. A path below a regular file
// counts as not found.
func (q *request) notFoundError(err error) error {
	if absent(err) {
		return notFound.errorf("File does not exist: %s", q.path)
	}
	return err
}
