package ahead

import (
	"io"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/lru"
)

const (
	// contentMax is the size of the largest new file whose bytes are cached.
	contentMax = 128 * dfs.KiB
	// contentsMax bounds the total bytes cached. Each file counts contentCost in addition.
	contentsMax = 32 * dfs.MiB
	contentCost = 256
)

// Contents caches the bytes of small files that this client has just created, because compilers,
// git and unpackers read them next. It also holds the files that Neighbours has prefetched. An
// entry is valid while its lease shows that no other session can have changed the file, and this
// client has not changed it either.
type Contents struct {
	leases Leases

	mu    sync.Mutex
	files lru.Map[dfs.InodeID, *content] // guarded by mu
	bytes int64                          // guarded by mu
}

// content is the cached bytes of one file. Contents.mu guards it.
type content struct {
	inode       dfs.InodeID
	creator     any    // the handle that writes it sequentially; nil if closed or prefetched
	lease       uint64 // lease number at creation
	dataVersion uint64 // of prefetched bytes; 0 for a created file
	data        []byte
}

// Leases validates cached bytes. Both methods return 0 if they cannot tell.
type Leases interface {
	// Serial stays the same while no other session can have changed the inode.
	Serial(dfs.InodeID) uint64
	// DataVersion stays the same while no session, this one included, can have changed its bytes.
	DataVersion(dfs.InodeID) uint64
}

// NewContents returns an empty cache.
func NewContents(leases Leases) *Contents {
	return &Contents{leases: leases}
}

// Made starts tracking a file that was just created through a write handle.
func (c *Contents) Made(inode dfs.InodeID, handle any) {
	if lease := c.leases.Serial(inode); lease != 0 {
		c.add(&content{inode: inode, creator: handle, lease: lease})
	}
}

// put caches a file's bytes as of a data version.
func (c *Contents) put(inode dfs.InodeID, dataVersion uint64, data []byte) {
	c.add(&content{inode: inode, dataVersion: dataVersion, data: data})
}

func (c *Contents) add(e *content) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.files.Peek(e.inode); old != nil {
		c.dropLocked(old)
	}
	c.files.Put(e.inode, e)
	c.growLocked(contentCost + int64(len(e.data)))
}

// has reports whether a file has an entry, valid or not.
func (c *Contents) has(inode dfs.InodeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.files.Peek(inode) != nil
}

// valid reports whether an entry still matches the file.
func (c *Contents) valid(e *content) bool {
	if e.dataVersion != 0 {
		return e.dataVersion == c.leases.DataVersion(e.inode)
	}
	return e.lease == c.leases.Serial(e.inode)
}

// growLocked accounts for n more bytes, and evicts the least recently used entries beyond the
// limit.
func (c *Contents) growLocked(n int64) {
	for c.bytes += n; c.bytes > contentsMax; {
		c.dropLocked(c.files.Oldest())
	}
}

// Drop invalidates a file that has changed or is about to.
func (c *Contents) Drop(inode dfs.InodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.files.Peek(inode); e != nil {
		c.dropLocked(e)
	}
}

// Unlinked drops a file that is losing its last name. It keeps a new and empty one, which its
// program is about to use as a temporary file.
func (c *Contents) Unlinked(inode dfs.InodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.files.Peek(inode); e != nil && (e.creator == nil || len(e.data) > 0) {
		c.dropLocked(e)
	}
}

func (c *Contents) dropLocked(e *content) {
	c.files.Delete(e.inode)
	c.bytes -= contentCost + int64(len(e.data))
}

// Writing announces a write. It drops the entry unless the creating handle writes at its end.
func (c *Contents) Writing(inode dfs.InodeID, handle any, off int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.files.Peek(inode); e != nil && (e.creator != handle || off != int64(len(e.data))) {
		c.dropLocked(e)
	}
}

// Wrote adds p to the entry after the write has returned to the application.
func (c *Contents) Wrote(inode dfs.InodeID, handle any, off int64, p []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.files.Peek(inode)
	if e == nil {
		return
	}
	if e.creator != handle || off != int64(len(e.data)) || off+int64(len(p)) > contentMax {
		c.dropLocked(e)
		return
	}
	e.data = append(e.data, p...)
	c.growLocked(int64(len(p)))
}

// Closed records the close of a handle. If it created the file, the entry stays only if ok says
// that all its writes were replicated.
func (c *Contents) Closed(inode dfs.InodeID, handle any, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.files.Peek(inode); e != nil && e.creator == handle {
		if e.creator = nil; !ok {
			c.dropLocked(e)
		}
	}
}

// Read copies cached bytes from off on. ok is false on a cache miss. A short count comes with
// io.EOF.
func (c *Contents) Read(inode dfs.InodeID, p []byte, off int64) (n int, err error, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.files.Peek(inode)
	if e == nil || !c.valid(e) {
		return 0, nil, false
	}
	c.files.Use(inode)
	if off < int64(len(e.data)) {
		n = copy(p, e.data[off:])
	}
	if n < len(p) {
		err = io.EOF
	}
	return n, err, true
}
