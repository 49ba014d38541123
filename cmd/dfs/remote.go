package main

import (
	"context"
	"io"
	"io/fs"
	"time"

	"dfs/client"
)

// remote is everything the shell asks of a cluster. sdk.go implements it with package client;
// fake_test.go with a file system in memory. Paths are absolute and may hold any bytes but NUL.
// Failures wrap the sentinels of internal/dfserr. All methods are safe for concurrent use.
type remote interface {
	namespace
	contents
	inspector
	keyring
	// URI is "dfs://host:port" of the cluster's first master, without a trailing slash.
	URI() string
	// Member is the role and name of the certificate that is shown; "": the cluster takes none.
	Member() string
	// CountsAs returns as whom somebody counts who asks from here.
	CountsAs(who identity) identity
	// Close ends the session.
	Close() error
}

// namespace is the tree: names, attributes and links.
type namespace interface {
	// Below returns a context under which path is the directory that was described, whatever its
	// names lead to by now, and no link in it is followed; see client.Below.
	Below(ctx context.Context, path string, dir *fileInfo) context.Context
	// Stat follows a last symbolic link, Lstat does not. Neither waits long for an exact size:
	// fileInfo.SizeIsBound.
	Stat(ctx context.Context, path string) (fileInfo, error)
	Lstat(ctx context.Context, path string) (fileInfo, error)
	// ReadDir calls each for every entry in byte order of name, with attributes; an error of each
	// ends it.
	ReadDir(ctx context.Context, path string, each func(fileInfo) error) error
	Mkdir(ctx context.Context, path string, perm fs.FileMode) (fileInfo, error)
	// MkdirAll makes missing parents too and is content with an existing directory.
	MkdirAll(ctx context.Context, path string, perm fs.FileMode) error
	// Remove takes away one name: a file, a link or an empty directory. RemoveAll takes a whole
	// tree, on the server.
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
	// Create makes a regular file and opens it for writing; it fails with ErrExist if the name is
	// taken. large says that more than dfs.InlineMax bytes are coming.
	Create(ctx context.Context, path string, perm fs.FileMode, large bool) (writer, error)
	// OpenAppend opens an existing file so that every write goes to its end.
	OpenAppend(ctx context.Context, path string) (writer, error)
	// WriteSmall makes a whole file of at most dfs.InlineMax bytes in one atomic operation; it
	// fails with ErrExist if the name is taken.
	WriteSmall(ctx context.Context, path string, data []byte, perm fs.FileMode) error
}

// reader is an open file. Read works through ctx of the Open call.
type reader interface {
	io.Reader
	io.ReaderAt
	Size(ctx context.Context) (int64, error)
	Close() error
}

// sparseReader is a reader that can tell where its file has no holes; see client.File.
type sparseReader interface {
	reader
	io.Seeker
	EachData(ctx context.Context, off, end int64, each func(from, to int64) error) error
}

// symlinkTimesSetter is a namespace that can date a symbolic link itself: Chtimes follows it.
type symlinkTimesSetter interface {
	Lchtimes(ctx context.Context, path string, atime, mtime time.Time) error
}

// Lchtimes implements linkKeeper. Where the cluster does not, a link keeps the time at which it was
// made.
func (r explainingRemote) Lchtimes(ctx context.Context, path string, atime, mtime time.Time) error {
	k, ok := r.remote.(symlinkTimesSetter)
	if !ok {
		return nil
	}
	return r.explainOwnerOnly(ctx, k.Lchtimes(ctx, path, atime, mtime), "times", path)
}

// writer is a file open for writing. After a successful Close the data is where docs/durability.md
// says; CloseAs gives the file another name in the same step, as Rename would; Abandon gives up
// without caring for the content. One that is a skipper, too, makes holes.
type writer interface {
	io.Writer
	Close() error
	CloseAs(path string, replace bool) error
	Abandon()
}

// syncer is a writer that can put everything it took on stable storage, on every replica. A Close
// does not.
type syncer interface{ Sync() error }

// inspector is what administration looks at.
type inspector interface {
	StatFS(ctx context.Context) (client.FSStats, error)
	Chunks(ctx context.Context, path string) ([]client.ChunkInfo, error)
	ClusterReport(ctx context.Context) (*client.ClusterReport, error)
	// ForgetServer returns why the master does not forget a chunkserver; empty: it has.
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
	// SetSettings changes settings of the cluster; refusal says what is wrong. An empty value means
	// the default.
	SetSettings(ctx context.Context, values map[string]string) (refusal string, err error)
	// DrainServer has a chunkserver emptied; refusal says why not.
	DrainServer(ctx context.Context, id client.ServerID, action client.MoveAction) (plan client.MovePlan, refusal string, err error)
	// Rebalance makes chunkservers equally full; fullest and emptiest are as of now, in percent.
	Rebalance(ctx context.Context, action client.MoveAction) (plan client.MovePlan, fullest, emptiest int, err error)
	// Revert has a file's chunks go on with the best that is left of them; those that need no such
	// order are left out.
	Revert(ctx context.Context, path string, plan bool) ([]reverted, error)
	// Fsck calls each for every problem under path and returns the totals.
	Fsck(ctx context.Context, path string, each func(finding) error) (client.FsckTotals, error)
}

// keyring is how programs and browsers get in at gateways; package client has the words.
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
	dir  client.Dir // the same, for Below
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

	Left       []remnant `json:"left,omitempty"`       // of a chunk without a good replica
	Revertible bool      `json:"revertible,omitempty"` // by 'dfs admin revert'
}
