package masters

import (
	"errors"
	"testing"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
	"dfs/internal/statefile/saved"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// A number that the client has given out leads to the same inode, or to none.
func TestSnapshotNumbersAreNeverReused(t *testing.T) {
	s := newSnapshots(boottime.New(nil))
	const inode = 1<<50 + 7 // as after the restore of a master
	idle, busy := dfs.InodeID(s.number(inode, 1, 0)), dfs.InodeID(s.number(inode, 2, 0))
	for snapshot := range uint64(3 * slotsKept) {
		if n := dfs.InodeID(s.number(inode, 3+snapshot, 0)); n == idle || n == busy || !InSnapshot(n) {
			t.Fatalf("snapshot %d got the number %x", 3+snapshot, n)
		}
		if live, v, err := s.origin(busy); live != inode || v.snapshot != 2 || err != nil {
			t.Fatalf("a number in use leads to inode %d in %+v: %v", live, v, err)
		}
	}
	if _, _, err := s.origin(idle); !errors.Is(err, dfserr.ErrStaleInode) || len(s.slots) > 2*slotsKept+1 {
		t.Errorf("an idle number gives %v, and %d slots are left", err, len(s.slots))
	}
}

func TestShortNumbersStayDistinct(t *testing.T) {
	const inode = 1<<50 + 7
	s := newSnapshots(boottime.New(nil))
	first := dfs.InodeID(s.number(inode, 1, 0))
	s.made += shortSlots - 1 // as if the first had stayed in use for that long
	s.byView[view{snapshot: 1, high: inode >> 32}].usedAt = s.made
	second := dfs.InodeID(s.number(inode, 2, 0))
	if a, b := ShortNumber(first), ShortNumber(second); a == b || min(a, b) < dfs.InodeLimit || max(a, b) >= 1<<53 || ShortNumber(inode) != inode {
		t.Errorf("two snapshots give the numbers %#x and %#x", a, b)
	}
}

// The kernel still has the numbers of a mount of release 0.8.0, whose slots may be any.
func TestShortNumbersAfterATakeover(t *testing.T) {
	suite.Need(t, suite.Native)
	state, err := statefile.Create()
	if err != nil {
		t.Fatal(err)
	}
	const base = lastSlot / 3
	slots := []uint64{base, base + 1, base + shortSlots}
	state.Table(statefile.Counters).Single().Set(saved.LatestSlot, base+shortSlots)
	for i, number := range slots {
		state.Table(statefile.Slots).Add(number, uint64(i+1), 0, 0)
	}
	s := newSnapshots(boottime.New(nil))
	s.Restore(state)
	short := map[dfs.InodeID]bool{ShortNumber(dfs.InodeID(s.number(7, 9, 0))): true}
	for i, number := range slots {
		inode := dfs.InodeID(snapshotBit | number<<32 | 7)
		live, v, err := s.origin(inode)
		if errors.Is(err, dfserr.ErrStaleInode) {
			continue
		}
		if n := ShortNumber(inode); live != 7 || v.snapshot != uint64(i+1) || n >= 1<<53 || short[n] {
			t.Errorf("%#x leads to inode %d in %+v, and is shown as %#x", inode, live, v, n)
		}
		short[ShortNumber(inode)] = true
	}
	if len(short) != 3 {
		t.Errorf("%d inodes are left, want all but one of the two that clash", len(short))
	}
}

func TestTranslationIsFreeWithoutSnapshots(t *testing.T) {
	s := newSnapshots(boottime.New(nil))
	req, reply := &dfsv1.GetAttrRequest{Ref: &dfsv1.Ref{Inode: 5}, Lease: true}, &dfsv1.AttrReply{Attr: &dfsv1.Attr{Inode: 5}}
	allocs := testing.AllocsPerRun(10, func() {
		call, _ := s.translate(t.Context(), req)
		call.answered(reply)
	})
	if allocs != 0 || reply.GetLeased() || reply.GetAttr().GetInode() != 5 {
		t.Errorf("%v allocations, and the reply is %v", allocs, reply)
	}
}

// cpio finds hard links by the low 32 bits of their numbers, or by 18 in its format odc.
func TestShortNumbersDifferInTheirLowBits(t *testing.T) {
	for _, c := range []struct{ bits, snapshots, inodes uint64 }{{32, 100, 1000}, {18, 1000, 1}} {
		s := newSnapshots(boottime.New(nil))
		s.made = shortSlots / 8
		seen := map[dfs.InodeID]bool{}
		for snapshot := range c.snapshots { // 0 is the live tree
			for inode := range c.inodes {
				n := ShortNumber(dfs.InodeID(s.number(inode+1, snapshot, 0)))
				if seen[n%(1<<c.bits)] {
					t.Fatalf("inode %d of snapshot %d has the number %#x, whose low %d bits are taken", inode+1, snapshot, n, c.bits)
				}
				seen[n%(1<<c.bits)] = true
			}
		}
	}
}
