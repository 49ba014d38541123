// Package webhdfs is the door for programs that speak the REST API of HDFS; docs/webhdfs.md says
// what they get. It turns each request into calls of the SDK as the visit's user. It does not find
// out who that is, and it decides nothing about rights that the master would not.
//
// A Door keeps nothing between requests, so the two steps of a transfer may reach two gateways. It
// starts no goroutines. A change is acknowledged when it is durable, and an answer that cannot be
// completed cuts the connection.
package webhdfs

import (
	"context"
	"net/http"
	"strings"

	"github.com/hashicorp/go-hclog"

	"dfs/gateway/door"
	"dfs/internal/accounts"
)

// Prefix begins the path of every request.
const Prefix = "/webhdfs/v1"

// Config is what a Door needs.
type Config struct {
	Names  *accounts.Names // of owners and groups; nil: those of this machine
	Logger hclog.Logger    // gets failures that are not the user's; nil: nothing is logged
}

// Door serves all below Prefix. It is a door.Handler, and safe for concurrent use.
type Door struct {
	names *accounts.Names
	log   hclog.Logger
	ops   map[string]operation // by method and name, as in "GET OPEN"
	walks walks
}

// operation answers a request, or returns an error and has written nothing. ctx is of door.Quick.
type operation func(q *request, ctx context.Context) error

// New returns a Door.
func New(cfg Config) *Door {
	d := &Door{names: cfg.Names, log: cfg.Logger, ops: operations()}
	if d.names == nil {
		d.names = accounts.System()
	}
	if d.log == nil {
		d.log = hclog.NewNullLogger()
	}
	return d
}

func operations() map[string]operation {
	ops := map[string]operation{
		"GET OPEN":                          (*request).open,
		"GET GETFILESTATUS":                 (*request).fileStatus,
		"GET GETFILELINKSTATUS":             (*request).linkStatus,
		"GET GETLINKTARGET":                 (*request).linkTarget,
		"GET LISTSTATUS":                    (*request).list,
		"GET LISTSTATUS_BATCH":              (*request).listBatch,
		"GET GETCONTENTSUMMARY":             (*request).contentSummary,
		"GET GETQUOTAUSAGE":                 (*request).quotaUsage,
		"GET GETFILECHECKSUM":               (*request).checksum,
		"GET GETFILEBLOCKLOCATIONS":         (*request).blockLocations,
		"GET GET_BLOCK_LOCATIONS":           (*request).locatedBlocks,
		"GET GETHOMEDIRECTORY":              (*request).homeDirectory,
		"GET GETTRASHROOT":                  (*request).trashRoot,
		"GET GETSTATUS":                     (*request).space,
		"GET GETSERVERDEFAULTS":             (*request).serverDefaults,
		"GET CHECKACCESS":                   (*request).checkAccess,
		"GET GETXATTRS":                     (*request).getXattrs,
		"GET LISTXATTRS":                    (*request).listXattrs,
		"GET GETACLSTATUS":                  (*request).aclStatus,
		"GET GETDELEGATIONTOKEN":            (*request).newToken,
		"GET GETSNAPSHOTTABLEDIRECTORYLIST": always(object{"SnapshottableDirectoryList": []any{}}),
		"GET GETALLSTORAGEPOLICY":           always(object{"BlockStoragePolicies": object{"BlockStoragePolicy": []any{}}}),
		"PUT CREATE":                        (*request).create,
		"PUT MKDIRS":                        (*request).mkdirs,
		"PUT CREATESYMLINK":                 (*request).symlink,
		"PUT RENAME":                        (*request).rename,
		"PUT SETREPLICATION":                (*request).setReplication,
		"PUT SETOWNER":                      (*request).setOwner,
		"PUT SETPERMISSION":                 (*request).setPermission,
		"PUT SETTIMES":                      (*request).setTimes,
		"PUT SETXATTR":                      (*request).setXattr,
		"PUT REMOVEXATTR":                   (*request).removeXattr,
		"PUT RENEWDELEGATIONTOKEN":          (*request).renewToken,
		"PUT CANCELDELEGATIONTOKEN":         (*request).cancelToken,
		"POST APPEND":                       (*request).append,
		"POST TRUNCATE":                     (*request).truncate,
		"DELETE DELETE":                     (*request).delete,
	}
	addACLChanges(ops)
	for lacking, list := range map[string][]string{
		"way to join files": {"POST CONCAT"},
		"quotas":            {"PUT SETQUOTA", "PUT SETQUOTABYSTORAGETYPE"},
		"storage policies":  {"GET GETSTORAGEPOLICY", "PUT SETSTORAGEPOLICY", "PUT SATISFYSTORAGEPOLICY", "POST UNSETSTORAGEPOLICY"},
		"erasure coding": {
			"GET GETECPOLICY", "GET GETECPOLICIES", "GET GETECCODECS", "PUT ENABLEECPOLICY", "PUT DISABLEECPOLICY", "PUT SETECPOLICY", "POST UNSETECPOLICY",
		},
		"snapshots": {
			"GET GETSNAPSHOTDIFF", "GET GETSNAPSHOTDIFFLISTING", "GET GETSNAPSHOTLIST", "PUT ALLOWSNAPSHOT", "PUT DISALLOWSNAPSHOT",
			"PUT CREATESNAPSHOT", "PUT RENAMESNAPSHOT", "DELETE DELETESNAPSHOT",
		},
	} {
		for _, op := range list {
			ops[op] = func(q *request, _ context.Context) error {
				return unsupported.saying("op=%s is not supported: dfs has no %s", q.op, lacking)
			}
		}
	}
	return ops
}

// always makes an operation that lists what dfs has none of, for clients that ask in passing.
func always(answer object) operation {
	return func(q *request, _ context.Context) error { return q.reply(answer) }
}

// Serve answers a request whose user is known.
func (d *Door) Serve(w http.ResponseWriter, r *http.Request, v *door.Visit) {
	setHeaders(w)
	q := &request{Visit: v, d: d, w: w, r: r}
	defer q.closeFile()
	if err := q.run(); err != nil {
		e := q.explain(err)
		if e.status == http.StatusInternalServerError {
			d.log.Warn("a WebHDFS request has failed", "op", q.op, "uid", v.User.UID, "error", err)
		}
		e.write(w)
	}
}

func (q *request) run() error {
	method := q.r.Method
	switch method {
	case http.MethodOptions:
		q.w.Header().Set("Allow", "OPTIONS,HEAD,DELETE,POST,GET,PUT")
		return q.done(nil)
	case http.MethodHead:
		method = http.MethodGet
	}
	if err := q.parse(); err != nil {
		return err
	}
	op, ok := q.d.ops[method+" "+q.op]
	switch {
	case q.op == "":
		return unsupported.saying("op=NULL is not supported")
	case !ok:
		return invalid("op", "%s is not a valid %s operation.", q.op, method)
	}
	ctx, cancel := door.Quick(q.r.Context())
	defer cancel()
	return op(q, ctx)
}

// Refuse answers a request that does not get in.
func (d *Door) Refuse(w http.ResponseWriter, r *http.Request, status int, why string) {
	setHeaders(w)
	k := kind{status, "java.lang.SecurityException"}
	switch {
	case status == http.StatusServiceUnavailable:
		k = retriable
	case status != http.StatusUnauthorized:
	case !isHadoop(r):
		w.Header().Set("WWW-Authenticate", `Basic realm="dfs"`)
	case r.URL.Query().Get("delegation") != "": // by this Hadoop knows that it needs another token
		k = invalidToken
	default: // of a 401 Hadoop shows the status line alone
		k = accessDenied
	}
	k.saying("%s", why).write(w)
}

func setHeaders(w http.ResponseWriter) {
	w.Header().Set("Cache-Control", "no-cache")
	w.Header().Set("X-Content-Type-Options", "nosniff")
}

// isHadoop knows Hadoop's own client, by a header that it sends with every request.
func isHadoop(r *http.Request) bool { return r.Header.Get("X-Hadoop-Accept-EZ") != "" }

// isRequests knows the library with which Python's clients ask.
func isRequests(r *http.Request) bool { return strings.HasPrefix(r.UserAgent(), "python-requests/") }
