package masters

import (
	"testing"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// cached is a cache that has nothing but permits.
type cached struct {
	Cache
	permits map[dfs.InodeID]uint64
}

func (c cached) Permit(inode dfs.InodeID) uint64            { return c.permits[inode] }
func (c cached) Permitted(inode dfs.InodeID, permit uint64) { c.permits[inode] = permit }

// TestPermitOfCachedFile: a file created by write-back stays usable while it is cached, however
// many other permits have arrived since.
func TestPermitOfCachedFile(t *testing.T) {
	const made, permit = dfs.InodeID(5), 77
	m := New(Config{})
	m.Attach(nil, cached{permits: map[dfs.InodeID]uint64{}})
	p := m.Permits
	create := &dfsv1.NameChange{Inode: uint64(made), Change: &dfsv1.NameChange_Create{Create: &dfsv1.CreateRequest{}}}
	p.learn(&dfsv1.ChangeNamesRequest{Changes: []*dfsv1.NameChange{create}}, &dfsv1.ChangeNamesReply{Permits: []uint64{permit}})
	for i := range uint64(2 * latestPermits) {
		p.learn(nil, &dfsv1.AttrReply{Attr: &dfsv1.Attr{Inode: 1000 + i, Permit: 1}})
	}
	if got := p.of(made); got != permit {
		t.Errorf("permit %d, want %d", got, permit)
	}
}
