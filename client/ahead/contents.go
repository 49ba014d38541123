package ahead

import (
	"container/list"
	"io"
	"sync"

	"dfs/internal/dfs"
)

const (
	// contentMax is the largest file whose bytes are kept once it has been made.
	contentMax = 128 * dfs.KiB
	// contentsMax bounds the bytes kept in all, with contentCost for each file.
	contentsMax = 32 * dfs.MiB
	contentCost = 256
)

// Contents keeps the bytes of small files that this client has just made, for those who read them
// next: compilers, git, unpackers; and of those that were read ahead (Neighbours). They are good as
// long as nobody else can have changed the file, which its lease tells, and this client has not
// either.
type Contents struct {
	leases Leases

	mu     sync.Mutex
	files  map[dfs.InodeID]*content // guarded by mu
	recent list.List                // guarded by mu: of *content, most recently used first
	bytes  int64                    // guarded by mu
}

// content is what one file holds; Contents.mu guards it.
type content struct {
	inode   dfs.InodeID
	creator   any    // writes it, from the beginning on; nil: it is closed, or was read
	lease   uint64 // as of when it was made
	dataVersion uint64 // that was read; 0: it was made
	data    []byte
	at      *list.Element
}

// Leases tell whether a file is as it was. Both numbers are 0 when that is not known.
type Leases interface {
	// Serial stays the same while nobody else can have changed an inode.
	Serial(dfs.InodeID) uint64
	// DataVersion stays the same while nobody at all can have.
	DataVersion(dfs.InodeID) uint64
}

// NewContents returns an empty one.
func NewContents(leases Leases) *Contents {
	return &Contents{leases: leases, files: map[dfs.InodeID]*content{}}
}

// Made begins with a file that was made just now, through a handle that is open for writing.
func (t *Contents) Made(inode dfs.InodeID, handle any) {
	if lease := t.leases.Serial(inode); lease != 0 {
		t.add(&content{inode: inode, creator: handle, lease: lease})
	}
}

// put takes the bytes of an edition of a file.
func (t *Contents) put(inode dfs.InodeID, dataVersion uint64, data []byte) {
	t.add(&content{inode: inode, dataVersion: dataVersion, data: data})
}

func (t *Contents) add(e *content) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.files[e.inode]; old != nil {
		t.dropLocked(old)
	}
	e.at = t.recent.PushFront(e)
	t.files[e.inode] = e
	t.growLocked(contentCost + int64(len(e.data)))
}

// has reports whether bytes of a file are kept, good or not.
func (t *Contents) has(inode dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.files[inode] != nil
}

// valid reports whether the bytes are still those of the file.
func (t *Contents) valid(e *content) bool {
	if e.dataVersion != 0 {
		return e.dataVersion == t.leases.DataVersion(e.inode)
	}
	return e.lease == t.leases.Serial(e.inode)
}

// growLocked counts bytes, and forgets what was not used for longest when there are too many.
func (t *Contents) growLocked(n int64) {
	for t.bytes += n; t.bytes > contentsMax; {
		t.dropLocked(t.recent.Back().Value.(*content))
	}
}

// Drop forgets what a file holds: it is about to change, or has changed.
func (t *Contents) Drop(inode dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.files[inode]; e != nil {
		t.dropLocked(e)
	}
}

func (t *Contents) dropLocked(e *content) {
	delete(t.files, e.inode)
	t.recent.Remove(e.at)
	t.bytes -= contentCost + int64(len(e.data))
}

// Writing says that a handle is about to write: only what is written through the first one, one
// piece after the other, is followed.
func (t *Contents) Writing(inode dfs.InodeID, handle any, off int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.files[inode]; e != nil && (e.creator != handle || off != int64(len(e.data))) {
		t.dropLocked(e)
	}
}

// Wrote says that p was written, as far as this client's programs can tell.
func (t *Contents) Wrote(inode dfs.InodeID, handle any, off int64, p []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.files[inode]
	if e == nil {
		return
	}
	if e.creator != handle || off != int64(len(e.data)) || off+int64(len(p)) > contentMax {
		t.dropLocked(e)
		return
	}
	e.data = append(e.data, p...)
	t.growLocked(int64(len(p)))
}

// Closed ends the making of a file: everything that was written through the handle has landed, if
// ok.
func (t *Contents) Closed(inode dfs.InodeID, handle any, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.files[inode]; e != nil && e.creator == handle {
		if e.creator = nil; !ok {
			t.dropLocked(e)
		}
	}
}

// Read copies what a file holds from off on; ok is false when that is not known. io.EOF goes with a
// short count.
func (t *Contents) Read(inode dfs.InodeID, p []byte, off int64) (n int, err error, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.files[inode]
	if e == nil || !t.valid(e) {
		return 0, nil, false
	}
	t.recent.MoveToFront(e.at)
	if off < int64(len(e.data)) {
		n = copy(p, e.data[off:])
	}
	if n < len(p) {
		err = io.EOF
	}
	return n, err, true
}
