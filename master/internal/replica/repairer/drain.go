package repairer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairplan"
	"dfs/master/internal/replica/replicaenv"
	"dfs/master/internal/state/snapdiff"
	dfsv1 "dfs/proto/dfs/v1"
)

// Mover carries out an administrator's orders to drain a chunkserver or to rebalance. It only
// presents replicas to the planner as draining, and the Repairer then moves them.
type Mover struct {
	*replicaenv.Env
	repairer *Repairer
	balance  balance // guarded by repairer.mu
}

// Draining moves every replica off a chunkserver. The metadata records that a server is draining,
// and the repair planner does the rest. Replicas on the server remain sources for copies, and are
// dropped only when there are enough others.

// drainScanEvery is the scan interval while a server is draining. Repeated scans find chunks that
// were placed on it just before the drain began.
const drainScanEvery = 10 * time.Second

// Change is the action of a drain or rebalance request.
type Change uint8

const (
	// Begin starts moving replicas.
	Begin Change = iota
	// Plan is a dry run that only reports what would be moved.
	Plan
	// Cancel stops moving replicas.
	Cancel
)

// Drain moves every replica off a chunkserver and keeps new ones away, until the drain is cancelled
// or the server is forgotten. refusal explains why the drain was not started. Errors: ErrSafeMode,
// which is temporary; ErrNotExist for an unknown server.
func (mv *Mover) Drain(ctx context.Context, id dfs.ServerID, change Change) (plan *repairplan.Sketch, refusal string, err error) {
	s, ok := mv.Fleet.Lookup(id)
	if !ok {
		return nil, "", dfserr.Errorf(dfserr.ErrNotExist, "drain chunkserver %s", id)
	}
	if change == Cancel {
		return nil, "", mv.SetDraining(ctx, id, false)
	}
	if safe := mv.Fleet.SafeMode(); safe.On {
		return nil, "", dfserr.Errorf(dfserr.ErrSafeMode, "drain chunkserver %s: %s", id, safe)
	}
	switch {
	case s.State == cluster.Dead:
		return nil, "it is dead, and its chunks are already being re-replicated. Remove it with 'dfs admin forget'", nil
	case s.State != cluster.Live:
		return nil, "the master receives no heartbeats from it. Start it again, or wait until it is declared dead and its chunks are re-replicated", nil
	}
	if plan, err = mv.sketchDrain(ctx, id); err != nil {
		return nil, "", err
	}
	if refusal := mv.refuseDrain(plan, id); refusal != "" || change == Plan {
		return plan, refusal, nil
	}
	return plan, "", mv.SetDraining(ctx, id, true)
}

// SetDraining commits whether a server is draining, and updates the soft state to match.
func (mv *Mover) SetDraining(ctx context.Context, id dfs.ServerID, draining bool) error {
	err := mv.Records.Commit(ctx, &dfsv1.Command{Op: &dfsv1.Command_Drain{Drain: &dfsv1.DrainCommand{Server: uint64(id), Draining: draining}}})
	if err != nil {
		return err
	}
	mv.Fleet.SetDraining(id, draining)
	mv.repairer.mu.Lock()
	delete(mv.repairer.last.left, id)
	delete(mv.repairer.last.toCopy.drain, id)
	mv.repairer.mu.Unlock()
	mv.Log.Info("chunkserver drain state changed", "server", id.String(), "draining", draining)
	mv.repairer.Wake()
	return nil
}

// spaces describes the chunkservers to a sketch.
func (mv *Mover) spaces() []repairplan.Space {
	var list []repairplan.Space
	now := time.Now()
	for _, s := range mv.Fleet.Servers() {
		if s.Full(dfs.MinChunkSize) {
			s.Free = 0 // it gets nothing any more
		}
		list = append(list, repairplan.Space{
			Server: s.ID, Machine: s.Machine, Rack: s.Rack, Class: s.Class, Used: s.Used, Free: s.Free,
			Open: fleet.AliveNow(s, now) && s.Ready() && !s.Draining,
		})
	}
	return list
}

// sketchDrain works out where a server's replicas would go, together with those of servers that are
// already draining.
func (mv *Mover) sketchDrain(ctx context.Context, id dfs.ServerID) (*repairplan.Sketch, error) {
	spaces := mv.spaces()
	for i := range spaces {
		spaces[i].Open = spaces[i].Open && spaces[i].Server != id
	}
	sketch := repairplan.NewSketch(spaces)
	states := maps.Clone(mv.Fleet.States())
	leaving := states[id]
	leaving.Draining, leaving.Reported = true, true // its replicas count before its chunk report too
	states[id] = leaving
	err := mv.eachChunk(ctx, records.OnServers(slices.Collect(maps.Keys(drainingIn(states)))...), func(c *repairplan.Chunk) {
		if slices.ContainsFunc(c.Members, func(m repairplan.Replica) bool { return m.Health == repairplan.Draining }) {
			sketch.Replace(c)
		}
	}, states)
	return sketch, err
}

// eachChunk calls fn for every chunk in the scope, as the planner would see it with the servers in
// the given states. fn runs under Repairer.mu and must not block.
func (mv *Mover) eachChunk(ctx context.Context, in records.Scope, fn func(c *repairplan.Chunk), states fleet.States) error {
	return mv.Records.Walk(ctx, in, func(v *fsm.View, id dfs.ChunkID, r *chunks.Record, _ fleet.States) {
		mv.repairer.mu.Lock()
		defer mv.repairer.mu.Unlock()
		c := mv.repairer.chunkLocked(id, r, bytesOf(v, r), states)
		fn(&c)
	}, func() {})
}

// refuseDrain returns the reason why a server cannot be drained, or "" if it can.
func (mv *Mover) refuseDrain(plan *repairplan.Sketch, id dfs.ServerID) string {
	others := 0
	for _, s := range mv.spaces() {
		if s.Open && s.Server != id {
			others++
		}
	}
	need := max(plan.Want, dfs.DefaultReplication)
	if plan.Chunk.IsStripe() {
		need = dfs.DefaultReplication
	}
	switch {
	case plan.Lack == repairplan.LackServers && plan.Chunk.IsStripe():
		return fmt.Sprintf("too few other chunkservers accept fragments: there are %d, and the code of %s needs %d. "+
			"Start another chunkserver first, or choose a narrower code with 'dfs policy set'. "+
			"Data in a trash follows the policy above it once no policy has its code or a wider one", others, mv.fileOf(plan.Chunk), plan.Want)
	case plan.Lack == repairplan.LackRacks && plan.Chunk.IsStripe():
		return fmt.Sprintf("one rack would get too many fragments of %s. Start another chunkserver in this one's rack first", mv.fileOf(plan.Chunk))
	case plan.Lack == repairplan.LackServers && others >= dfs.DefaultReplication:
		return fmt.Sprintf("too few other chunkservers accept replicas: there are %d, and %d are needed for %s. "+
			"Start another chunkserver first, or lower the file's replication with 'dfs setrep'", others, need, mv.fileOf(plan.Chunk))
	case plan.Lack == repairplan.LackServers, others < need:
		return fmt.Sprintf("too few other chunkservers accept replicas: there are %d, and %d are needed. Start another chunkserver first",
			others, need)
	case plan.Lack == repairplan.LackRacks:
		return "replicas that span two racks would end up in one. Start another chunkserver in a second rack first"
	case plan.Lack == repairplan.LackMachines:
		return fmt.Sprintf("%s would no longer survive the loss of one machine. Start another chunkserver on this one's machine, or on a new one, first",
			mv.fileOf(plan.Chunk))
	case plan.Lack == repairplan.LackSpace:
		return "the other chunkservers do not have enough free space for its replicas. Add a chunkserver or a disk, or remove files"
	}
	return ""
}

// fileOf names the file of a chunk for an administrator.
func (mv *Mover) fileOf(id dfs.ChunkID) string {
	v, err := mv.Meta.View()
	if err != nil {
		return "chunk " + id.String()
	}
	defer v.Close()
	r, _, _ := v.Chunk(id) // after an error, the id has to do
	if r.Fragments != nil {
		id = r.Fragments.Chunk
		r, _, _ = v.Chunk(id)
	}
	if path, ok, _ := snapdiff.FilePath(v.Records(), permission.Root(), dfs.RootInode, r.Inode, 0); ok {
		return fmt.Sprintf("%q", "/"+string(path))
	}
	for _, pin := range slices.Backward(r.Pins) {
		if s, err := v.Snapshot(pin); err == nil {
			dir, _ := v.DirPath(s.Dir())
			return fmt.Sprintf("chunk %s in the snapshot %q of %q", id, s.GetName(), dir)
		}
	}
	return fmt.Sprintf("chunk %s of a removed file", id)
}

// chunksLeft counts, for each draining server, the chunks that still have a replica on it.
type chunksLeft map[dfs.ServerID]int64

// drainingIn returns a zero count for each draining server.
func drainingIn(states map[dfs.ServerID]cluster.Server) chunksLeft {
	left := chunksLeft{}
	for id, s := range states {
		if s.Draining {
			left[id] = 0
		}
	}
	return left
}

func (l chunksLeft) count(replicas []dfs.ServerID) {
	if len(l) == 0 {
		return
	}
	for _, id := range replicas {
		if _, ok := l[id]; ok {
			l[id]++
		}
	}
}

// ChunksLeft returns the number of chunks with a replica on a draining server as of the last scan,
// or -1 if no scan has finished since the drain began.
func (mv *Mover) ChunksLeft(id dfs.ServerID) int64 {
	mv.repairer.mu.Lock()
	defer mv.repairer.mu.Unlock()
	if n, ok := mv.repairer.last.left[id]; ok {
		return n
	}
	return -1
}
