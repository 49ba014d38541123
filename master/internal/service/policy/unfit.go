package policy

import (
	"context"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
)

// A code is unfit if one machine or rack can destroy its stripes, wherever their fragments are. An
// earlier release can have used one, and machines and racks can change. Such chunks are decoded
// whatever their policy is, and also if they have none.

// unfitPauseFactor is how much longer the search for such chunks rests than it works.
const unfitPauseFactor = 100

// coding is how a chunk is coded, with the number of replicas that it would otherwise have.
type coding struct {
	code     dfs.Code
	class    string
	replicas int
}

func codingOf(r *chunks.Record) coding { return coding{r.Coded.Code, r.Class, r.Copies()} }

// findUnfit queues the chunks with an unfit code, for as long as repair counts misplaced chunks.
func (s *Service) findUnfit(ctx context.Context) {
	for pause := serversPoll; async.Sleep(ctx, pause) == nil; {
		status := s.replicas.Repairer.Status()
		if pause = serversPoll; status.SharedMachine+status.OneRack == 0 || !s.hasCodedChunks() {
			continue
		}
		began, unfit := time.Now(), map[coding]bool{}
		err := s.replicas.Records.Walk(ctx, records.AllChunks(), func(v *fsm.View, _ dfs.ChunkID, stripe *chunks.Record, _ fleet.States) {
			if stripe.Fragments == nil {
				return
			}
			r, _, _ := v.Chunk(stripe.Fragments.Chunk) // a state that cannot be read stops the master
			if r.Coded == nil {
				return
			}
			c := codingOf(&r)
			if _, known := unfit[c]; !known {
				unfit[c] = s.walker.work.storage.Unfit(c)
			}
			if unfit[c] {
				s.walker.work.converting.add(dfs.RootInode, stripe.Fragments.Chunk)
			}
		}, func() {})
		if err != nil {
			s.Log.Debug("cannot search for chunks with an unfit code", "error", err)
		}
		pause = max(pause, async.Rest(unfitPauseFactor, time.Since(began), async.MaxPass(status.Chunks)))
	}
}

func (s *Service) hasCodedChunks() bool {
	v, err := s.View()
	if err != nil {
		return false
	}
	defer v.Close()
	totals, _ := v.ChunkTotals()
	return totals.CodedChunks > 0
}

// decideUnfit is decide for a chunk with an unfit code. Only snapshots may have its file.
func (w *workers) decideUnfit(id dfs.ChunkID, r *chunks.Record) (*judge, *subject, action) {
	j := &judge{now: w.meta.Now(), storage: w.storage, setbacks: &w.setbacks}
	c := &subject{id, r, &namespace.Inode{Mode: namespace.TypeRegular, ChunkSizeLog2: r.ChunkSizeLog2, Length: r.Start() + r.Coded.Length}}
	_, step := j.decodeIfPossible(c)
	return j, c, step
}
