package fusefs

import (
	"cmp"
	"math"
	"slices"

	"bazil.org/fuse"

	"dfs/internal/dfs"
	"dfs/internal/statefile"
)

// A listing continues after a crash, because each page is in the state file from before the kernel
// gets its cookies until it drops its hashes. The links between pages are not: a successor fetches
// what follows a page again, and gives that new cookies.

// pageOwner is the cursor that has issued a page.
type pageOwner struct {
	handle fuse.HandleID // 0 for the shared cursors
	seed   uint64
	origin int64
	inode  dfs.InodeID // the directory of a shared page, and otherwise its parent
}

func (p *dirPage) save(table *statefile.Table, o pageOwner) {
	var e cursorEncoder
	e.number(uint64(o.handle))
	e.hash(o.seed)
	e.number(uint64(o.origin))
	e.number(uint64(o.inode))
	e.page(p)
	p.saved = table.AddBlob(e.data)
}

func (d *dirHandle) saveLocked(p *dirPage) {
	p.save(d.saved, pageOwner{d.id, d.seed, d.origin, d.parent})
}

func (c *sharedCursors) save(p *sharedPage) { p.save(c.saved, pageOwner{seed: c.seed, inode: p.dir}) }

func (p *dirPage) unsave(table *statefile.Table) {
	table.RemoveBlob(p.saved)
	p.saved = nil
}

// savePagesIn keeps the pages in a table from now on. After a crash it continues from those that
// are there. Otherwise it replaces them with what restore has read, because a worker of release
// 0.5.0 leaves them outdated. No other goroutine may know t yet.
func (t *dirTable) savePagesIn(table *statefile.Table, crashed bool) {
	if t.saved = table; t.shared != nil {
		t.shared.saved = table
	}
	for blob, data := range table.Blobs {
		if !crashed || !t.recoverPage(blob, data) {
			table.RemoveBlob(blob)
		}
	}
	for handle, d := range t.handles {
		if d == nil {
			continue
		}
		d.id, d.saved = handle, table
		if crashed {
			slices.SortFunc(d.pages, func(a, b *dirPage) int { return cmp.Or(cmp.Compare(a.base, b.base), cmp.Compare(a.top, b.top)) })
			continue
		}
		for _, p := range d.pages[max(0, len(d.pages)-hashedPages):] {
			d.saveLocked(p)
		}
	}
	if t.shared != nil && !crashed {
		for _, e := range t.shared.pages {
			t.shared.save(e.Value.(*sharedPage))
		}
	}
}

// recoverPage adds a saved page to its cursor, and reports whether it is valid.
func (t *dirTable) recoverPage(blob statefile.Blob, data []byte) bool {
	d := cursorDecoder{data: data}
	o := pageOwner{fuse.HandleID(d.number(math.MaxUint64)), d.hash(), int64(d.number(maxCookie)), dfs.InodeID(d.number(math.MaxUint64))}
	p := d.page()
	switch p.saved = blob; {
	case d.bad:
		return false
	case t.shared != nil:
		t.shared.seed = o.seed
		t.shared.insertLocked(&sharedPage{o.inode, p})
	default:
		h := cmp.Or(t.handles[o.handle], &dirHandle{seed: o.seed, origin: o.origin, parent: o.inode, recovered: true})
		t.handles[o.handle], h.pages = h, append(h.pages, &p)
	}
	return true
}
