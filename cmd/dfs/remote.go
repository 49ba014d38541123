package main

import (
	"context"
	"io"
	"io/fs"
	"time"

	"dfs/client"
)

// remote is the shell's interface to a cluster. sdk.go implements it with package client, and
// fake_test.go with an in-memory file system. Paths are absolute and may contain any byte but NUL.
// Errors wrap the sentinels of internal/dfserr. All methods are safe for concurrent use.
type remote interface {
	namespace
	contents
	inspector
	keyring
	// URI is "dfs://host:port" of the cluster's first master, without a trailing slash.
	URI() string
	// Member returns the role and name in the client's certificate, or "" if the cluster uses no
	// certificates.
	Member() string
	// CountsAs returns the identity to which the cluster maps a user of this machine.
	CountsAs(who identity) identity
	// Close ends the session.
	Close() error
}

// namespace is the tree: names, attributes and links.
type namespace interface {
	// Below returns a context in which path refers to dir's inode, even after renames, and
	// symbolic links in that directory are not followed; see client.Below.
	Below(ctx context.Context, path string, dir *fileInfo) context.Context
	// Stat follows a final symbolic link, and Lstat does not. Neither waits long for an exact size;
	// see fileInfo.SizeIsBound.
	Stat(ctx context.Context, path string) (fileInfo, error)
	Lstat(ctx context.Context, path string) (fileInfo, error)
	// ReadDir calls each for every entry, with attributes, in byte order of name. It stops when
	// each returns an error.
	ReadDir(ctx context.Context, path string, each func(fileInfo) error) error
	Mkdir(ctx context.Context, path string, perm fs.FileMode) (fileInfo, error)
	// MkdirAll also creates missing parents, and succeeds if the directory exists.
	MkdirAll(ctx context.Context, path string, perm fs.FileMode) error
	// Remove removes one file, link or empty directory. RemoveAll removes a whole tree, on the
	// master.
	Remove(ctx context.Context, path string) error
	RemoveAll(ctx context.Context, path string) error
	// Rename moves old to new; without replace an existing new is ErrExist.
	Rename(ctx context.Context, old, new string, replace bool) error
	Link(ctx context.Context, old, new string) error
	Symlink(ctx context.Context, target, path string) error
	Chmod(ctx context.Context, path string, mode fs.FileMode) error
	SetACL(ctx context.Context, path string, entries []client.ACLEntry) error
	SetDefaultACL(ctx context.Context, path string, entries []client.ACLEntry) error
	// Chown leaves an id of -1 as it is and does not follow a last symbolic link.
	Chown(ctx context.Context, path string, uid, gid int) error
	// Chtimes leaves a zero time as it is.
	Chtimes(ctx context.Context, path string, atime, mtime time.Time) error
	Truncate(ctx context.Context, path string, length int64) error
	SetReplication(ctx context.Context, path string, n int) error
}

// contents is file data.
type contents interface {
	Open(ctx context.Context, path string) (reader, error)
	// Checksum returns the CRC-32C of the bytes.
	Checksum(ctx context.Context, path string) (uint32, error)
	// Create creates a regular file and opens it for writing. It fails with ErrExist if the name is
	// taken. large is a hint that the file will exceed dfs.InlineMax bytes.
	Create(ctx context.Context, path string, perm fs.FileMode, large bool) (writer, error)
	// OpenAppend opens an existing file so that every write goes to its end.
	OpenAppend(ctx context.Context, path string) (writer, error)
	// WriteSmall makes a whole file of at most dfs.InlineMax bytes in one atomic operation; it
	// fails with ErrExist if the name is taken.
	WriteSmall(ctx context.Context, path string, data []byte, perm fs.FileMode) error
}

// reader is an open file. Read uses the context of the Open call.
type reader interface {
	io.Reader
	io.ReaderAt
	Size(ctx context.Context) (int64, error)
	Close() error
}

// sparseReader is a reader that can list its file's data extents; see client.File.
type sparseReader interface {
	reader
	io.Seeker
	EachData(ctx context.Context, off, end int64, each func(from, to int64) error) error
}

// symlinkTimesSetter is a namespace that can set the times of a symbolic link itself. Chtimes
// follows the link.
type symlinkTimesSetter interface {
	Lchtimes(ctx context.Context, path string, atime, mtime time.Time) error
}

// Lchtimes implements symlinkTimesSetter. If the wrapped remote does not, the link keeps its
// creation time.
func (r explainingRemote) Lchtimes(ctx context.Context, path string, atime, mtime time.Time) error {
	k, ok := r.remote.(symlinkTimesSetter)
	if !ok {
		return nil
	}
	return r.explainOwnerOnly(ctx, k.Lchtimes(ctx, path, atime, mtime), "times", path)
}

// writer is a file open for writing. docs/durability.md states what a successful Close guarantees.
// CloseAs also renames the file, in the same step. Abandon closes it without regard to its
// contents. A writer that also implements skipper can make holes.
type writer interface {
	io.Writer
	Close() error
	CloseAs(path string, replace bool) error
	Abandon()
}

// syncer is a writer that can put its data on stable storage on every replica, which Close does not
// do.
type syncer interface{ Sync() error }

// inspector has the administrative operations.
type inspector interface {
	StatFS(ctx context.Context) (client.FSStats, error)
	Chunks(ctx context.Context, path string) ([]client.ChunkInfo, error)
	ClusterReport(ctx context.Context) (*client.ClusterReport, error)
	// ForgetServer returns the master's reason for a refusal, or "" if it forgot the chunkserver.
	ForgetServer(ctx context.Context, id client.ServerID) (refusal string, err error)
	MayForgetServer(ctx context.Context, id client.ServerID) (refusal string, err error)
	MakeToken(ctx context.Context, role, name string, life time.Duration, joins int) (string, error)
	MakeClientToken(ctx context.Context, name string, users client.Users, life time.Duration) (string, error)
	Tokens(ctx context.Context) ([]client.Token, error)
	RevokeToken(ctx context.Context, id string) (client.Token, error)
	Members(ctx context.Context) ([]client.Member, error)
	Expel(ctx context.Context, role, name string) error
	Settings(ctx context.Context) ([]client.Setting, error)
	ListMasters(ctx context.Context) ([]client.MasterInfo, error)
	RemoveMaster(ctx context.Context, name string) (refusal string, err error)
	ReplaceMaster(ctx context.Context, name string) (refusal string, err error)
	HandOver(ctx context.Context, name string) (refusal string, err error)
	// SetSettings changes cluster settings, or returns the master's reason for a refusal. An empty
	// value means the default.
	SetSettings(ctx context.Context, values map[string]string) (refusal string, err error)
	// DrainServer starts, previews or cancels a drain, or returns the reason for a refusal.
	DrainServer(ctx context.Context, id client.ServerID, action client.MoveAction) (plan client.MovePlan, refusal string, err error)
	// Rebalance evens out the chunkservers' usage. fullest and emptiest are current percentages.
	Rebalance(ctx context.Context, action client.MoveAction) (plan client.MovePlan, fullest, emptiest int, err error)
	// Revert accepts data loss and continues a file's chunks from their best surviving replicas.
	// The result omits chunks that need no revert.
	Revert(ctx context.Context, path string, plan bool) ([]reverted, error)
	// Fsck calls each for every problem under path and returns the totals.
	Fsck(ctx context.Context, path string, each func(finding) error) (client.FsckTotals, error)
}

// keyring manages the credentials for gateways. Package client defines the terms.
type keyring interface {
	MakeKey(ctx context.Context, o client.KeyOptions) (_ client.Key, secret string, _ error)
	MakeKeyToken(ctx context.Context, id string, life time.Duration) (_ client.Key, token string, _ error)
	MakeCode(ctx context.Context) (string, error)
	Keys(ctx context.Context, all bool) ([]client.Key, error)
	RemoveKey(ctx context.Context, id string) (client.Key, error)
	Gateways(ctx context.Context) ([]string, error)
}

// fileInfo is what the shell prints about one inode. Name is the last name of the path asked for.
type fileInfo struct {
	client.Attr
	Name string
	dir  client.Dir // the same inode, for Below
}

func (i *fileInfo) hasACL() bool { return i.ACL != "" || i.DefaultACL != "" }

// finding is one problem that fsck found. Problem is "missing", "under-replicated" or "corrupt".
type finding struct {
	Path    string `json:"path"`
	Chunk   string `json:"chunk"`
	Index   int64  `json:"index"`
	Problem string `json:"problem"`
	Live    int    `json:"live"`
	Want    int    `json:"want"`
	Length  int64  `json:"length"`

	Left       []remnant `json:"left,omitempty"`       // the surviving replicas of a chunk without a good one
	Revertible bool      `json:"revertible,omitempty"` // by 'dfs admin revert'
}
