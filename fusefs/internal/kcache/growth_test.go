package kcache

import (
	"testing"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// A length that rises during an append through the page cache exposes its misplaced bytes.
func TestOutgrownSparesCachedAppends(t *testing.T) {
	p, a, appender := NewPages(), &wire.Attr{Inode: 2, Mode: 0o644}, Handle{Inode: 2, Writes: true, Mapping: true}
	for _, h := range []Handle{{Inode: a.Inode}, appender} {
		p.Opened(a.Inode, 0)
		p.Count(h, 1)
	}
	p.OpenedWith(a, false)
	p.Filling(a.Inode)
	a.Length++
	expect := func(thread uint32, want bool) {
		t.Helper()
		if got := p.Outgrown(a, thread, func(dfs.InodeID) uint64 { return 0 }); got != want {
			t.Errorf("outgrown for thread %d: %v", thread, got)
		}
	}
	expect(8, true)
	p.MayAppend(a.Inode, 7)
	expect(7, true)
	expect(8, false)
	p.MayAppend(a.Inode, 8)
	expect(7, false)
	expect(8, false)
	p.Count(appender, -1)
	expect(8, true)
	p.MayAppend(a.Inode, 0)
	expect(0, false)
}
