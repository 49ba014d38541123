package fusefs

import "testing"

// TestPagesFilledWithoutGetattr covers reads that no GETATTR precedes: those under valid
// attributes, through a mapping, and by splice(2).
func TestPagesFilledWithoutGetattr(t *testing.T) {
	const inode, lease, mtime = 9, 5, 100
	p := newPages()
	p.opened(inode, lease)
	if p.opened(inode, lease) {
		t.Error("a second open keeps pages that the first may not have dropped yet")
	}
	p.filling(inode)
	if !p.opened(inode, lease) {
		t.Error("an open drops pages that another handle has just read")
	}
	if p.opened(inode, lease+1) || p.unchanged(inode, lease+1) {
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
		p := newPages()
		p.opened(inode, c.atOpen)
		p.filling(inode)
		if c.around {
			p.bypassed(inode)
		}
		a := Attr{Inode: inode, MtimeNS: mtime}
		if p.beforeRead(&a, false, lease); (a.MtimeNS != mtime) != c.dropped {
			t.Errorf("pages that were read %s: dropped is %v", name, !c.dropped)
		}
	}
}
