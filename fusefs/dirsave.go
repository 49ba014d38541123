package fusefs

import (
	"bytes"
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"bazil.org/fuse"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// cursorsVersion is the version of the encoding of a dirTable. A mount's next process may be of any
// later release, so all releases must keep reading it.
const cursorsVersion = 1

// maxCookie bounds the saved cookies, so that counting on from them cannot overflow.
const maxCookie = math.MaxInt64 - 1<<60

// save encodes the table for restore. No READDIR may be running. It changes nothing, so the table
// can still be used, but the result is valid only until then.
func (t *dirTable) save() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	var e cursorEncoder
	e.number(cursorsVersion)
	e.flag(t.crashed)
	e.number(uint64(len(t.handles)))
	for _, handle := range slices.Sorted(maps.Keys(t.handles)) {
		d := t.handles[handle]
		e.number(uint64(handle))
		if e.flag(d != nil); d != nil {
			e.handle(d)
		}
	}
	if e.flag(t.shared != nil); t.shared != nil {
		e.shared(t.shared)
	}
	return e.data
}

// restore fills a new table with what the mount's previous process has saved, and does not keep
// saved. With nil, which stands for a crash, the table treats every handle that it does not know as
// an inherited one (newInheritedDirHandle). It does the same if it returns an error (ErrFormat), so
// the mount may still serve.
func (t *dirTable) restore(saved []byte) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.crashed = true
	if len(saved) == 0 {
		return nil
	}
	d := cursorDecoder{data: saved}
	if version := d.number(math.MaxUint64); version != cursorsVersion {
		return dfserr.Errorf(dfserr.ErrFormat, "the saved directory cursors have version %d, and this release reads version %d", version, cursorsVersion)
	}
	crashed, handles := d.flag(), map[fuse.HandleID]*dirHandle{}
	for range d.items {
		handle := fuse.HandleID(d.number(math.MaxUint64))
		if handles[handle] = nil; d.flag() {
			handles[handle] = d.handle()
		}
	}
	var shared *sharedCursors
	if d.flag() {
		shared = d.shared()
	}
	if d.bad || len(d.data) > 0 {
		return dfserr.Errorf(dfserr.ErrFormat, "the saved directory cursors are damaged")
	}
	if (shared != nil) != (t.shared != nil) {
		return dfserr.Errorf(dfserr.ErrFormat, "the directory cursors were saved with another setting of the option export")
	}
	t.crashed, t.handles, t.shared = crashed, handles, shared
	return nil
}

// cursorEncoder writes the encoding of a dirTable.
type cursorEncoder struct{ data []byte }

func (e *cursorEncoder) number(n uint64) { e.data = binary.AppendUvarint(e.data, n) }
func (e *cursorEncoder) hash(h uint64)   { e.data = binary.LittleEndian.AppendUint64(e.data, h) }

func (e *cursorEncoder) flag(set bool) {
	if set {
		e.number(1)
	} else {
		e.number(0)
	}
}

func (e *cursorEncoder) name(name []byte) {
	e.number(uint64(len(name)))
	e.data = append(e.data, name...)
}

// page writes a page as an unloaded one.
func (e *cursorEncoder) page(p *dirPage) {
	e.number(uint64(p.base))
	e.number(uint64(p.top - p.base))
	e.name(p.after)
	e.name(p.last)
	e.flag(p.end)
	e.hash(p.sum)
	e.flag(len(p.hashes) > 0)
	if need := 8 * len(p.hashes); need > cap(e.data)-len(e.data) {
		e.data = slices.Grow(e.data, need+len(e.data)) // append would grow a large slice by only a quarter
	}
	for _, h := range p.hashes {
		e.hash(h)
	}
}

func (e *cursorEncoder) handle(d *dirHandle) {
	d.mu.Lock()
	defer d.mu.Unlock()
	e.hash(d.seed)
	e.number(uint64(d.origin))
	e.number(uint64(d.parent))
	e.number(uint64(len(d.pages)))
	place := make(map[*dirPage]uint64, len(d.pages)) // from 1, so that nil is 0
	for i, p := range d.pages {
		place[p] = uint64(i + 1)
		e.page(p)
	}
	e.number(place[d.start])
	for _, p := range d.pages {
		e.number(place[p.next])
	}
}

func (e *cursorEncoder) shared(c *sharedCursors) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e.hash(c.seed)
	e.number(uint64(c.recent.Len()))
	for at := c.recent.Front(); at != nil; at = at.Next() {
		p := at.Value.(*sharedPage)
		e.number(uint64(p.dir))
		e.page(&p.dirPage)
	}
}

// cursorDecoder reads what a cursorEncoder has written. After the first mistake in the data it
// returns zeros. Its allocations are proportional to the data that it has consumed.
type cursorDecoder struct {
	data []byte
	bad  bool
}

// require reports whether the data is still good, given one more condition.
func (d *cursorDecoder) require(ok bool) bool {
	d.bad = d.bad || !ok
	return !d.bad
}

func (d *cursorDecoder) number(most uint64) uint64 {
	n, size := binary.Uvarint(d.data)
	if !d.require(size > 0 && n <= most) {
		return 0
	}
	d.data = d.data[size:]
	return n
}

func (d *cursorDecoder) take(n uint64) (b []byte) {
	if d.require(n <= uint64(len(d.data))) {
		b, d.data = d.data[:n], d.data[n:]
	}
	return b
}

func (d *cursorDecoder) flag() bool   { return d.number(1) == 1 }
func (d *cursorDecoder) name() []byte { return bytes.Clone(d.take(d.number(math.MaxUint16))) }

func (d *cursorDecoder) hash() uint64 {
	if b := d.take(8); !d.bad {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

// items reads the length of a list, and yields once for each item while the data is good.
func (d *cursorDecoder) items(yield func() bool) {
	for n := d.number(math.MaxUint64); n > 0 && !d.bad; n-- {
		if !yield() {
			return
		}
	}
}

func (d *cursorDecoder) page() (p dirPage) {
	p.base = int64(d.number(maxCookie))
	n := d.number(pageEntries)
	p.top, p.after, p.last, p.end, p.sum = p.base+int64(n), d.name(), d.name(), d.flag(), d.hash()
	if d.flag() && d.require(8*n <= uint64(len(d.data))) {
		p.hashes = make([]uint64, n)
		for i := range p.hashes {
			p.hashes[i] = d.hash()
		}
	}
	return p
}

func (d *cursorDecoder) handle() *dirHandle {
	h := &dirHandle{seed: d.hash(), origin: int64(d.number(maxCookie)), parent: dfs.InodeID(d.number(math.MaxUint64))}
	top := h.origin
	d.require(top >= dots)
	for range d.items {
		p := d.page()
		d.require(p.base >= top)
		h.pages, top = append(h.pages, &p), p.top
	}
	// A link leads to a later page, so the links cannot form a cycle.
	link := func(from int) *dirPage {
		if to := int(d.number(uint64(len(h.pages)))); to != 0 && d.require(to > from) {
			return h.pages[to-1]
		}
		return nil
	}
	h.start = link(0)
	for i, p := range h.pages {
		p.next = link(i + 1)
	}
	return h
}

func (d *cursorDecoder) shared() *sharedCursors {
	c := newSharedCursors()
	c.seed = d.hash()
	for range d.items {
		p := &sharedPage{dfs.InodeID(d.number(math.MaxUint64)), d.page()}
		if d.require(len(p.hashes) > 0 && len(p.hashes) <= sharedPageEntries && c.pages[p.key()] == nil) {
			c.insertLocked(p) // no other goroutine knows c yet
		}
	}
	return c
}
