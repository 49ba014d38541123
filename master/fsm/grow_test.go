package fsm

import (
	"errors"
	"testing"

	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	dfsv1 "dfs/proto/dfs/v1"
)

// An append-only file can be grown from level 11 on, and never truncated.
func TestGrowAppendOnly(t *testing.T) {
	for _, level := range []uint32{levelReads - 1, levelReads} {
		m := newOldMachine(t)
		m.must(levelCmd(level))
		inode := m.mkfile("/", "f")
		ref := &dfsv1.Ref{Inode: inode}
		m.must(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: ref, Flags: new(uint32(namespace.AppendOnly))}}})
		for _, grow := range []bool{false, true} {
			err := ResultError(m.apply(&dfsv1.Command{Header: asRoot(), Op: &dfsv1.Command_Truncate{
				Truncate: &dfsv1.TruncateRequest{Ref: ref, HandleInode: inode, Length: 100, Grow: grow},
			}}))
			if allowed := grow && level >= levelReads; allowed && err != nil || !allowed && !errors.Is(err, dfserr.ErrNotPermitted) {
				t.Errorf("level %d, grow %v: %v", level, grow, err)
			}
		}
	}
}
