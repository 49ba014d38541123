package vfstest

import (
	"bytes"
	"io/fs"
	"time"
)

// image is the contents of a file: pages that were never written are nil and read as zero.
type image struct {
	size  int64
	pages []*[pageSize]byte
}

// zeroPage stands for every allocated page to which only zeros were written, so that tests can
// write gigabytes in little memory. It is never modified.
var zeroPage [pageSize]byte

// readAt copies what the image holds at off into p.
func (m *image) readAt(p []byte, off int64) int {
	if off >= m.size {
		return 0
	}
	p = p[:min(int64(len(p)), m.size-off)]
	for done := 0; done < len(p); {
		at := off + int64(done)
		dst := p[done:min(len(p), done+int(pageSize-at%pageSize))]
		if page := m.page(at); page != nil {
			copy(dst, page[at%pageSize:])
		} else {
			clear(dst)
		}
		done += len(dst)
	}
	return len(p)
}

// page returns the page that holds offset off, nil when there is none.
func (m *image) page(off int64) *[pageSize]byte {
	if i := off / pageSize; i < int64(len(m.pages)) {
		return m.pages[i]
	}
	return nil
}

// writeAt writes p at off. It calls alloc before each new page, and stops if that returns false.
func (m *image) writeAt(p []byte, off int64, alloc func() bool) int {
	for done := 0; done < len(p); {
		at := off + int64(done)
		for int64(len(m.pages)) <= at/pageSize {
			m.pages = append(m.pages, nil)
		}
		if m.pages[at/pageSize] == nil {
			if !alloc() {
				return done
			}
			m.pages[at/pageSize] = &zeroPage
		}
		src := p[done:min(len(p), done+int(pageSize-at%pageSize))]
		if m.page(at) == &zeroPage && !bytes.Equal(src, zeroPage[:len(src)]) {
			m.pages[at/pageSize] = new([pageSize]byte)
		}
		if page := m.page(at); page != &zeroPage {
			copy(page[at%pageSize:], src)
		}
		done += len(src)
		m.size = max(m.size, off+int64(done))
	}
	return len(p)
}

// truncate sets the size and returns how many pages that freed.
func (m *image) truncate(size int64) (freed int64) {
	if size < m.size {
		keep := (size + pageSize - 1) / pageSize
		for i := keep; i < int64(len(m.pages)); i++ {
			if m.pages[i] != nil {
				m.pages[i] = nil
				freed++
			}
		}
		m.pages = m.pages[:min(keep, int64(len(m.pages)))]
		if page := m.page(size); page != nil && page != &zeroPage {
			clear(page[size%pageSize:])
		}
	}
	m.size = size
	return freed
}

// punch zeroes the allocated part of [off, end), and returns how many pages that freed.
func (m *image) punch(off, end int64) (freed int64) {
	for end = min(end, int64(len(m.pages))*pageSize); off < end; {
		next := min(end, (off/pageSize+1)*pageSize)
		switch page := m.page(off); {
		case page == nil:
		case next-off == pageSize:
			m.pages[off/pageSize] = nil
			freed++
		case page != &zeroPage:
			clear(page[off%pageSize:][:next-off])
		}
		off = next
	}
	return freed
}

// allocated counts the image's pages.
func (m *image) allocated() (n int64) {
	for _, p := range m.pages {
		if p != nil {
			n++
		}
	}
	return n
}

func always() bool { return true }

// writeLocked writes to a file, as far as the capacity allows.
func (t *tree) writeLocked(n *node, name string, p []byte, off int64) (int, error) {
	done := n.img.writeAt(p, off, func() bool {
		if t.capacity > 0 && t.used+pageSize > t.capacity {
			return false
		}
		t.used += pageSize
		return true
	})
	n.mtime = time.Now()
	if t.track && done > 0 {
		n.recordWrite(p[:done], off)
	}
	if done < len(p) {
		return done, pathErr("write", name, NoSpace)
	}
	return done, nil
}

func (t *tree) truncateLocked(n *node, size int64) {
	if size == n.img.size {
		return
	}
	t.used -= n.img.truncate(size) * pageSize
	n.mtime = time.Now()
	if t.track {
		n.pending = append(n.pending, change{size: size, off: -1})
	}
}

func (t *tree) punchLocked(n *node, off, length int64) {
	end := min(off+length, n.img.size)
	if off >= end {
		return
	}
	t.used -= n.img.punch(off, end) * pageSize
	n.mtime = time.Now()
	if t.track { // a crash undoes it sector by sector, as it does a write
		n.recordWrite(make([]byte, end-off), off)
	}
}

// syncLocked makes the contents durable.
func (t *tree) syncLocked(n *node) {
	for _, c := range n.pending {
		n.durable.apply(c)
	}
	n.pending = nil
}

// setEntryLocked links n into dir under the name base.
func (t *tree) setEntryLocked(dir *node, base string, n *node) {
	t.recordLocked(dirChange{dir: dir, set: base, node: n})
	old := dir.entries[base]
	dir.entries[base] = n
	n.links++
	t.unlinkLocked(old)
}

// dropEntryLocked removes a name from dir.
func (t *tree) dropEntryLocked(dir *node, base string) {
	t.recordLocked(dirChange{dir: dir, drop: base, node: dir.entries[base]})
	old := dir.entries[base]
	delete(dir.entries, base)
	t.unlinkLocked(old)
}

func (t *tree) renameLocked(fromDir *node, fromBase string, toDir *node, toBase string, n *node) {
	if fromDir == toDir {
		t.recordLocked(dirChange{dir: fromDir, set: toBase, drop: fromBase, node: n})
	} else {
		t.nextOp++
		op := t.nextOp
		t.recordLocked(dirChange{dir: toDir, set: toBase, node: n, op: op})
		t.recordLocked(dirChange{dir: fromDir, drop: fromBase, node: n, op: op})
	}
	old := toDir.entries[toBase]
	toDir.entries[toBase] = n
	delete(fromDir.entries, fromBase)
	t.unlinkLocked(old)
}

// recordLocked remembers a change to a directory until SyncDir.
func (t *tree) recordLocked(c dirChange) {
	if !t.track {
		return
	}
	if c.op == 0 {
		t.nextOp++
		c.op = t.nextOp
	}
	c.dir.pendingDir = append(c.dir.pendingDir, c)
}

// unlinkLocked drops one link to n, which may be nil.
func (t *tree) unlinkLocked(n *node) {
	if n != nil {
		n.links--
		t.releaseLocked(n)
	}
}

// releaseLocked frees the space of a file that has no links and is not open. The durable image
// keeps what a power failure could bring back, and does not count as used.
func (t *tree) releaseLocked(n *node) {
	if n.links > 0 || n.opens > 0 || n.mode.IsDir() {
		return
	}
	t.used -= n.img.allocated() * pageSize
	n.img = image{size: n.img.size}
}

func (t *tree) syncDirLocked(dir *node) {
	for _, c := range dir.pendingDir {
		c.applyTo(dir.durableEntries)
	}
	dir.pendingDir = nil
}

// info is the fs.FileInfo of a node.
type info struct {
	name  string
	size  int64
	mode  fs.FileMode
	mtime time.Time
}

func (n *node) info(name string) fs.FileInfo {
	return info{name: name, size: n.img.size, mode: n.mode, mtime: n.mtime}
}

func (i info) Name() string       { return i.name }
func (i info) Size() int64        { return i.size }
func (i info) Mode() fs.FileMode  { return i.mode }
func (i info) ModTime() time.Time { return i.mtime }
func (i info) IsDir() bool        { return i.mode.IsDir() }
func (i info) Sys() any           { return nil }
