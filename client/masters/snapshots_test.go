package masters

import (
	"errors"
	"testing"

	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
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
