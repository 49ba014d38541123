package kcache

import (
	"testing"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// TestPagesFilledWithoutGetattr covers reads that no GETATTR precedes: those under valid
// attributes, through a mapping, and by splice(2).
func TestPagesFilledWithoutGetattr(t *testing.T) {
	r := newFileRig(t, 5)
	if r.open() {
		t.Error("a second open keeps pages that the first may not have dropped yet")
	}
	if r.fill(); !r.open() {
		t.Error("an open drops pages that another handle has just read")
	}
	r.want("under the same lease", ForRead, "")
	if r.lease++; r.open() {
		t.Error("pages outlive the lease")
	}

	r = newFileRig(t, 0)
	r.fill()
	r.lease = 5
	r.want("for pages that were read without a lease", ForRead, "drop from 0")
}

// TestPages checks when a read drops the pages.
func TestPages(t *testing.T) {
	r := newFileRig(t, 0)
	read := func(when, steps string) {
		t.Helper()
		r.want(when, ForRead, steps)
		r.fill()
	}
	read("at first", "")
	read("with unchanged attributes", "")
	r.truth.MtimeNS = 200 // own writes, not recorded: the version is the same
	read("after the mount's own writes", "")
	a := r.truth
	if r.BeforeRead(&a); a.MtimeNS != 100 {
		t.Error("the time of the mount's own writes makes the kernel drop its pages")
	}
	r.shared = true
	read("while others write", "drop from 0")
	read("while they still do", "drop from 0")
	r.shared = false
	read("after others have written", "drop from 0")
	read("after the last writer", "")
	r.truth.Version++
	read("with a new version", "drop from 0")
	read("with that version again", "")
	if r.close(); len(r.files) != 0 {
		t.Error("a closed file is remembered without a lease")
	}
}

func TestPagesOwnVersions(t *testing.T) {
	r := newFileRig(t, 5)
	r.fill()
	r.truth.Version++
	r.want("for a new version under the same lease", ForRead, "")
	r.lease++
	r.want("for a catch-up after a change of the leader", ForCatchUp, "")
	r.want("under a new lease", ForRead, "drop from 0")
	r.fill()
	r.want("under that lease again", ForRead, "")
}

// TestPagesKept checks when pages outlive the last close.
func TestPagesKept(t *testing.T) {
	for name, c := range map[string]struct {
		before, after         uint64 // leases
		shared, unread, stale bool
		keep                  bool
	}{
		"the same lease":         {before: 5, after: 5, keep: true},
		"another lease":          {before: 5, after: 6},
		"no lease any more":      {before: 5, after: 0},
		"no lease at all":        {},
		"a lease that came late": {before: 0, after: 5},
		"others wrote":           {before: 5, after: 5, shared: true},
		"nothing was read":       {before: 5, after: 5, unread: true},
		"a write has failed":     {before: 5, after: 5, stale: true},
	} {
		r := newFileRig(t, c.before)
		if r.shared = c.shared; !c.unread {
			r.want(name, ForRead, "")
			r.fill()
		}
		if c.stale {
			r.Distrust(rigInode, WholeFile())
		}
		r.close()
		if r.lease = c.after; r.open() != c.keep {
			t.Errorf("%s: kept: %v", name, !c.keep)
		}
		if r.lease++; c.keep {
			r.want("after the loss of the lease", ForRead, "drop from 0")
		}
	}
	p := NewPages()
	for i := range dfs.InodeID(idleFiles + 100) {
		h, a := Handle{Inode: i + 1}, &wire.Attr{Inode: i + 1}
		p.Opened(h, a, 5)
		p.BeforeRead(a)
		p.Closed(h)
	}
	if len(p.files) != idleFiles || p.idle != idleFiles {
		t.Errorf("%d files are remembered, %d idle", len(p.files), p.idle)
	}
}

// TestStablePages checks when reads need no GETATTR.
func TestStablePages(t *testing.T) {
	r := newFileRig(t, 5)
	check := func(what string, lease uint64, atime, want bool) {
		t.Helper()
		if got := r.Stable(rigInode, lease, atime); got != want {
			t.Errorf("%s: %v", what, got)
		}
	}
	check("open, and not read", 5, false, true)
	check("reads are to be noted, but no handle does that", 5, true, true)
	noting := Handle{Inode: rigInode, Atime: true}
	r.Opened(noting, &r.truth, 5)
	check("reads are to be noted", 5, true, false)
	r.Closed(noting)
	check("another lease", 6, false, false)
	r.lease = 6
	r.want("a read", ForRead, "")
	check("read since", 6, false, true)
	check("no more under the first", 5, false, false)
	r.Distrust(rigInode, WholeFile())
	check("with stale pages", 6, false, false)
	r.shared = true
	r.want("a read", ForRead, "drop from 0")
	check("shared", 6, false, false)
	r.close()
	check("closed", 6, true, true)
	r.lease = 0
	r.open()
	check("opened without a lease", 6, false, false)
}
