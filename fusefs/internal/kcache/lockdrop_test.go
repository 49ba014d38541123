package kcache

import "testing"

// The drop for a second shared lock cut short the read of the first lock's holder.
func TestLocksShareADrop(t *testing.T) {
	const inode = 2
	p := NewPages()
	p.Opened(inode, 0)
	expect := func(when string, length int64, want bool) {
		t.Helper()
		dropped := false
		if p.DropForLock(inode, length, func() { dropped = true }); dropped != want {
			t.Errorf("dropped %s: %v", when, dropped)
		}
	}
	expect("for the first lock", 0, true)
	expect("for the second lock", 0, false)
	expect("at a new length", 100, true)
	p.Caching(inode)
	expect("after a READ", 100, true)
	p.DropForLock(inode, 200, func() { p.Caching(inode) })
	expect("after a READ during a drop", 200, true)
}
