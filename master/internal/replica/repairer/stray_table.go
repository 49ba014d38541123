package repairer

import (
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/repairplan"
)

// maxStrays bounds a strayTable. A later chunk report finds the strays beyond this limit.
const maxStrays = 65_536

// strayTable is what repair knows of the fenced replicas outside configurations. Repairer.mu guards
// it.
type strayTable struct {
	byChunk    map[dfs.ChunkID][]repairplan.Stray
	count      int                            // of the strays in byChunk
	overflowed map[dfs.ServerID]struct{}      // servers with strays that exceeded maxStrays
	pinsSent   map[strayKey]dfs.Version       // the version whose pins a stray was last sent
	freed      map[dfs.ServerID]*fleet.Growth // bytes of strays recently chosen for deletion
	rejoined   map[strayKey]time.Time         // when strays last joined chunks without a good replica
}

func newStrayTable() strayTable {
	return strayTable{
		byChunk:    map[dfs.ChunkID][]repairplan.Stray{},
		overflowed: map[dfs.ServerID]struct{}{},
		pinsSent:   map[strayKey]dfs.Version{},
		freed:      map[dfs.ServerID]*fleet.Growth{},
		rejoined:   map[strayKey]time.Time{},
	}
}

// add records a stray, in the place of an earlier one of its chunk and server.
func (t *strayTable) add(id dfs.ChunkID, stray repairplan.Stray) {
	t.forget(id, stray.Server)
	if t.count >= maxStrays {
		t.overflowed[stray.Server] = struct{}{}
		return
	}
	t.byChunk[id] = append(t.byChunk[id], stray)
	t.count++
}

func (t *strayTable) forget(id dfs.ChunkID, server dfs.ServerID) {
	list := t.byChunk[id]
	at := slices.IndexFunc(list, func(s repairplan.Stray) bool { return s.Server == server })
	if at < 0 {
		return
	}
	t.count--
	delete(t.pinsSent, strayKey{id, server})
	if len(list) == 1 {
		delete(t.byChunk, id)
		return
	}
	t.byChunk[id] = slices.Delete(list, at, at+1)
}
