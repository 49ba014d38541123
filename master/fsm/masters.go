package fsm

import (
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// cachedMasters keeps the result of the last scan of the masters' records. They seldom change, and
// the leader needs them for each close of a small file.
type cachedMasters struct {
	changedAt atomic.Uint64 // the index of the latest change, which is set before views can see it
	last      atomic.Pointer[mastersAt]
}

type mastersAt struct {
	index   dfs.Index
	records map[uint64]*dfsv1.MasterRecord
}

// Masters returns the records of all current and removed masters, by id.
func (v *View) Masters() (map[uint64]*dfsv1.MasterRecord, error) {
	if v.cache != nil {
		if last := v.cache.masters.last.Load(); last != nil && dfs.Index(v.cache.masters.changedAt.Load()) <= min(last.index, v.at) {
			return cloneMasters(last.records), nil
		}
	}
	all := map[uint64]*dfsv1.MasterRecord{}
	err := v.scanIDs(schema.KeyMasters, 0, func(id uint64, value any) bool {
		all[id] = value.(*dfsv1.MasterRecord)
		return true
	})
	if v.cache != nil && err == nil {
		v.cache.masters.last.Store(&mastersAt{v.at, cloneMasters(all)})
	}
	return all, err
}

func cloneMasters(records map[uint64]*dfsv1.MasterRecord) map[uint64]*dfsv1.MasterRecord {
	all := make(map[uint64]*dfsv1.MasterRecord, len(records))
	for id, r := range records {
		all[id] = proto.CloneOf(r)
	}
	return all
}
