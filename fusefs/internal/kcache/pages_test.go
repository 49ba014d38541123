package kcache

import (
	"testing"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// TestPagesFilledWithoutGetattr covers reads that no GETATTR precedes: those under valid
// attributes, through a mapping, and by splice(2).
func TestPagesFilledWithoutGetattr(t *testing.T) {
	const inode, lease, mtime = 9, 5, 100
	p := NewPages()
	p.Opened(inode, lease)
	if p.Opened(inode, lease) {
		t.Error("a second open keeps pages that the first may not have dropped yet")
	}
	p.Filling(inode)
	if !p.Opened(inode, lease) {
		t.Error("an open drops pages that another handle has just read")
	}
	if p.Opened(inode, lease+1) || p.Unchanged(inode, lease+1) {
		t.Error("pages outlive the lease")
	}

	for name, c := range map[string]struct {
		atOpen          uint64
		around, dropped bool
	}{
		"under the same lease":      {atOpen: lease},
		"without a lease":           {dropped: true},
		"and then written directly": {atOpen: lease, around: true, dropped: true},
	} {
		p := NewPages()
		p.Opened(inode, c.atOpen)
		p.Filling(inode)
		if c.around {
			p.Bypassed(inode)
		}
		a := wire.Attr{Inode: inode, MtimeNS: mtime}
		if p.BeforeRead(&a, false, lease, 0); (a.MtimeNS != mtime) != c.dropped {
			t.Errorf("pages that were read %s: dropped is %v", name, !c.dropped)
		}
	}
}

// TestPages checks when the kernel gets a new mtime.
func TestPages(t *testing.T) {
	p := NewPages()
	truth := wire.Attr{Inode: 9, MtimeNS: 100, Version: 1}
	p.Opened(9, 0)
	p.RecordAttr(&truth, 0)
	ask := func(shared bool) int64 {
		a := truth
		p.BeforeRead(&a, shared, 0, 0)
		return a.MtimeNS
	}
	first := ask(false)
	if first != 100 || ask(false) != first {
		t.Error("unchanged attributes were told as changed")
	}
	truth.MtimeNS = 200 // own writes, not recorded: the version is the same
	if ask(false) != first {
		t.Error("the mount's own writes drop its pages")
	}
	one, two := ask(true), ask(true)
	if one == first || two == one {
		t.Error("pages are kept while others write")
	}
	three := ask(false)
	if three == two {
		t.Error("pages are kept after others have written")
	}
	if ask(false) != three {
		t.Error("pages are dropped though nobody writes any more")
	}
	truth.Version++
	if four := ask(false); four == three || ask(false) != four {
		t.Error("a new version must drop the pages once")
	}
	p.Closed(9)
	if len(p.files) != 0 {
		t.Error("a closed file is remembered without a lease")
	}
}

// TestPagesOwnVersions checks that a new attribute version under the same lease keeps the pages,
// unless a write has bypassed the page cache.
func TestPagesOwnVersions(t *testing.T) {
	p := NewPages()
	truth := wire.Attr{Inode: 9, MtimeNS: 100, Version: 1}
	p.Opened(9, 5)
	ask := func(lease uint64) int64 {
		truth.Version++
		truth.MtimeNS += 10
		a := truth
		p.BeforeRead(&a, false, lease, 0)
		return a.MtimeNS
	}
	first := ask(5)
	if ask(5) != first {
		t.Error("the mount's own changes drop its pages")
	}
	second := ask(6)
	if second == first || ask(6) != second {
		t.Error("a new lease must drop the pages once")
	}
	p.Bypassed(9)
	if ask(6) == second {
		t.Error("bytes went around the pages, which are kept")
	}
	p.Closed(9)
}

// TestPagesKept checks when pages outlive the last close.
func TestPagesKept(t *testing.T) {
	const inode = 9
	for name, c := range map[string]struct {
		before, after  uint64 // leases
		shared, unread bool
		around         bool
		keep           bool
	}{
		"the same lease":                {before: 5, after: 5, keep: true},
		"another lease":                 {before: 5, after: 6},
		"no lease any more":             {before: 5, after: 0},
		"no lease at all":               {},
		"a lease that came late":        {before: 0, after: 5},
		"others wrote":                  {before: 5, after: 5, shared: true},
		"nothing was read":              {before: 5, after: 5, unread: true},
		"written around the page cache": {before: 5, after: 5, around: true},
	} {
		p := NewPages()
		if p.Opened(inode, c.before) {
			t.Errorf("%s: pages are kept at the first open", name)
		}
		if !c.unread {
			p.BeforeRead(&wire.Attr{Inode: inode, Version: 1, MtimeNS: 100}, c.shared, c.before, 0)
		}
		if c.around {
			p.Bypassed(inode)
		}
		p.Closed(inode)
		if got := p.Opened(inode, c.after); got != c.keep {
			t.Errorf("%s: kept: %v", name, got)
		}
		// If the lease was lost meanwhile, the next read must drop the kept pages.
		a := wire.Attr{Inode: inode, Version: 1, MtimeNS: 100}
		p.BeforeRead(&a, false, c.after+1, 0)
		if c.keep && a.MtimeNS == 100 {
			t.Errorf("%s: pages outlive the lease", name)
		}
		p.Closed(inode)
	}
	p := NewPages()
	for i := range dfs.InodeID(idleFiles + 100) {
		p.Opened(i+1, 5)
		p.BeforeRead(&wire.Attr{Inode: i + 1}, false, 5, 0)
		p.Closed(i + 1)
	}
	if len(p.files) != idleFiles || p.idle != idleFiles {
		t.Errorf("%d files are remembered, %d idle", len(p.files), p.idle)
	}
}
