package webhdfs

import (
	"context"
	"io/fs"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/hadoop"
	"dfs/internal/permission"
)

// fileStatus is the protocol's FileStatus.
type fileStatus struct {
	AccessTime       int64  `json:"accessTime"`
	ACLBit           bool   `json:"aclBit,omitempty"`
	BlockSize        int64  `json:"blockSize"`
	ChildrenNum      int64  `json:"childrenNum"`
	FileID           uint64 `json:"fileId"`
	Group            string `json:"group"`
	Length           int64  `json:"length"`
	ModificationTime int64  `json:"modificationTime"`
	Owner            string `json:"owner"`
	PathSuffix       string `json:"pathSuffix"`
	Permission       string `json:"permission"`
	Replication      int    `json:"replication"`
	StoragePolicy    int    `json:"storagePolicy"`
	Symlink          string `json:"symlink,omitempty"`
	Type             string `json:"type"`
}

// statusOf describes an inode under a name. A device, pipe or socket appears as an empty file.
func (q *request) statusOf(name string, a *client.Attr) fileStatus {
	s := fileStatus{
		AccessTime: a.Atime.UnixMilli(), ModificationTime: a.Mtime.UnixMilli(), ACLBit: a.ACL != "" || a.DefaultACL != "",
		FileID: uint64(q.FS.Inodes().LiveInode(a.Inode)), Owner: q.d.names.User(a.UID), Group: q.d.names.Group(a.GID),
		PathSuffix: q.listedName(name), Permission: octal(a.Mode), Type: "FILE",
	}
	switch a.Mode.Type() {
	case fs.ModeDir:
		s.Type, s.ChildrenNum = "DIRECTORY", -1 // Hadoop's value for "unknown"
	case fs.ModeSymlink:
		s.Type, s.Symlink = "SYMLINK", q.listedName(a.Target)
	case 0:
		s.Length, s.BlockSize, s.Replication = a.Size, a.ChunkSize, a.Replication
	}
	return s
}

// octal formats the mode bits that HDFS knows, which exclude setuid and setgid.
func octal(m fs.FileMode) string { return strconv.FormatUint(uint64(client.StatMode(m)&0o1777), 8) }

// stat returns the attributes of the request's path, following symbolic links.
func (q *request) stat(ctx context.Context) (*client.Attr, error) {
	info, err := q.FS.Stat(ctx, q.path)
	if err != nil {
		return nil, q.notFoundError(err)
	}
	return &info.Attr, nil
}

// peek is like stat, for operations that need no exact length and thus no chunkserver.
func (q *request) peek(ctx context.Context) (*client.Attr, error) {
	info, err := q.FS.Peek(ctx, q.path, false)
	if err != nil {
		return nil, q.notFoundError(err)
	}
	return &info.Attr, nil
}

// peekFile is like peek, but requires a regular file.
func (q *request) peekFile(ctx context.Context) (*client.Attr, error) {
	a, err := q.peek(ctx)
	if err == nil && !a.Mode.IsRegular() {
		return nil, client.ErrIsDir
	}
	return a, err
}

// exact returns the attributes of a directory entry with its exact length. The protocol cannot
// express a lower bound, and clients read no further than the listed length.
func (q *request) exact(ctx context.Context, path string, entry *client.FileInfo) (*client.Attr, error) {
	if !entry.Attr.SizeIsBound {
		return &entry.Attr, nil
	}
	switch info, err := q.FS.Lstat(ctx, path); {
	case err == nil:
		return &info.Attr, nil
	case absent(err): // removed meanwhile
		return &entry.Attr, nil
	}
	return nil, retriable.errorf("The length of %s is unknown: the file is being written, and its chunkservers are not responding. Try again.", path)
}

func (q *request) fileStatus(ctx context.Context) error {
	a, err := q.stat(ctx)
	if err != nil {
		return err
	}
	return q.reply(object{"FileStatus": q.statusOf("", a)})
}

func (q *request) linkStatus(ctx context.Context) error {
	info, err := q.FS.Lstat(ctx, q.path)
	if err != nil {
		return q.notFoundError(err)
	}
	return q.reply(object{"FileStatus": q.statusOf("", &info.Attr)})
}

func (q *request) linkTarget(ctx context.Context) error {
	info, err := q.FS.Peek(ctx, q.path, true)
	switch {
	case err != nil:
		return q.notFoundError(err)
	case info.Type() != fs.ModeSymlink:
		return refused.errorf("Path %s is not a symbolic link", q.path)
	}
	return q.reply(object{"Path": q.listedName(info.Attr.Target)})
}

func (q *request) checkAccess(ctx context.Context) error {
	action := strings.ToLower(q.required("fsaction"))
	var want permission.Access
	for i := range 3 {
		switch {
		case len(action) != 3 || action[i] != "rwx"[i] && action[i] != '-':
			q.refuse(invalid("fsaction", "%q is not of the form rwx, with a dash for each permission that is not requested", action))
		case action[i] != '-':
			want |= 4 >> i
		}
	}
	if q.paramErr != nil {
		return q.paramErr
	}
	a, err := q.peek(ctx)
	switch {
	case err != nil:
		return err
	case want&permission.Write != 0 && q.aboveKey():
		return client.ErrOutside
	}
	return q.done(q.may(a, want))
}

// aboveKey reports whether the path is an ancestor of the key's directory. The key may only
// traverse such a directory.
func (q *request) aboveKey() bool {
	return q.confined() && strings.HasPrefix(q.Path, strings.TrimSuffix(q.path, "/")+"/")
}

// cannotChange reports whether changes are forbidden regardless of the user's permissions.
func (q *request) cannotChange(a *client.Attr) bool {
	return q.ReadOnly || q.FS.ReadOnly() || client.InSnapshot(a.Inode) || a.Flags&client.Immutable != 0
}

// may returns ErrPermission unless the user has the wanted access. It applies the same check as the
// master.
func (q *request) may(a *client.Attr, want permission.Access) error {
	if want&permission.Write != 0 && q.cannotChange(a) {
		return client.ErrPermission
	}
	return a.CheckAccess(q.FS.CountsAs(q.User), want)
}

// home returns the user's home directory by the HDFS convention, or the key's directory if the home
// lies outside it.
func (q *request) home() string {
	home := "/user/" + q.userName()
	if q.confined() && !strings.HasPrefix(home, q.Path+"/") {
		home = q.Path
	}
	return encodeName(home)
}

func (q *request) homeDirectory(context.Context) error { return q.reply(object{"Path": q.home()}) }

func (q *request) space(ctx context.Context) error {
	s, err := q.FS.StatFS(ctx)
	if err != nil {
		return err
	}
	return q.reply(object{"FsStatus": object{"capacity": s.Capacity, "used": s.Used, "remaining": s.Free}})
}

// serverDefaults reports the default replication, the chunk size and the trash interval. The other
// values make a client behave as it does with HDFS.
func (q *request) serverDefaults(ctx context.Context) error {
	interval, err := q.FS.Admin().TrashInterval(ctx)
	if err != nil {
		return err
	}
	trashMinutes := int64((interval + time.Minute - 1) / time.Minute) // rounded up, because 0 turns the trash off
	const crc32c, hot = 2, 7
	return q.reply(object{"FsServerDefaults": object{
		"replication": dfs.DefaultReplication, "blockSize": dfs.DefaultChunkSize, "checksumType": crc32c, "bytesPerChecksum": hadoop.BytesPerCRC,
		"writePacketSize": 64 << 10, "fileBufferSize": 4 << 10, "trashInterval": trashMinutes, "encryptDataTransfer": false, "keyProviderUri": "",
		"defaultStoragePolicyId": hot,
	}})
}
