package policy

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/coder"
	"dfs/master/internal/replica/repairplan"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// failingConversions bounds the concurrent conversions once that many have failed in a row.
	failingConversions = 4
	// workerPoll is how often a worker looks whether it may go on.
	workerPoll = 100 * time.Millisecond
	// After each further failure in a row, the workers pause for workerPoll longer, up to
	// maxFailurePause. A fault that hits all chunks then costs few commits.
	maxFailurePause = 10 * time.Second
	// warnEvery limits the warnings about failed conversions.
	warnEvery = time.Minute
)

// workers change the chunks that the walker has queued.
type workers struct {
	meta     metadata
	storage  storage
	log      hclog.Logger
	setbacks setbacks
	kept     sync.Map // a keptChunk for the id of each chunk of snapshots, from its queuing to its new code

	reclassing, converting *queue
	converted              rate

	mu       sync.Mutex
	failures int       // guarded by mu; conversions that have failed in a row
	warnedAt time.Time // guarded by mu
}

func newWorkers(meta metadata, s storage, log hclog.Logger) *workers {
	return &workers{meta: meta, storage: s, log: log, reclassing: newQueue(), converting: newQueue()}
}

// start passes the loop of each queue to run, which starts a goroutine.
func (w *workers) start(run func(func(context.Context))) {
	run(func(ctx context.Context) { w.reclassing.serve(ctx, func() int { return 1 }, w.reclass) })
	run(func(ctx context.Context) { w.converting.serve(ctx, w.maxConversions, w.convert) })
}

func (w *workers) maxConversions() int {
	most := w.storage.MaxConversions()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failures >= failingConversions {
		return min(most, failingConversions)
	}
	return most
}

func (w *workers) paused() bool { return w.storage.Paused() || w.meta.CheckSpace() != nil }

// await returns true once the workers are not paused and ready holds, or false if ctx ends first.
func (w *workers) await(ctx context.Context, ready func() bool) bool {
	for w.paused() || !ready() {
		if async.Sleep(ctx, workerPoll) != nil {
			return false
		}
	}
	return true
}

// decide returns the next step for a chunk by the present state. A chunk that cannot be read is
// left to the next pass.
func (w *workers) decide(id dfs.ChunkID) (*judge, *subject, action) {
	v, err := w.meta.View()
	if err != nil {
		return nil, nil, leave
	}
	defer v.Close()
	r, ok, err := v.Chunk(id)
	if ok && r.Coded != nil && w.storage.Unfit(codingOf(&r)) {
		return w.decideUnfit(id, &r)
	}
	if ok && r.Inode == 0 {
		return w.decideKept(v, id, &r)
	}
	if w.kept.Delete(id); err != nil || !ok {
		return nil, nil, leave
	}
	n, err := v.GetInode(r.Inode)
	if err != nil || n.Nlink == 0 {
		return nil, nil, leave
	}
	p, err := v.PolicyOf(r.Inode, &n)
	if err != nil {
		return nil, nil, leave
	}
	j, c := &judge{Policy: p, now: w.meta.Now(), storage: w.storage, setbacks: &w.setbacks}, &subject{id, &r, &n}
	if p.Dir == 0 && !j.tooWeak(&r) {
		return nil, nil, leave
	}
	_, step := j.decide(c)
	return j, c, step
}

// reclass gives a chunk its idle class, once repair has room for another relocation.
func (w *workers) reclass(ctx context.Context, id dfs.ChunkID) {
	if !w.await(ctx, w.storage.WantsRelocations) {
		return
	}
	j, c, step := w.decide(id)
	if step != reclass {
		return
	}
	cmd := &dfsv1.ClassCommand{Chunk: uint64(id), Class: j.GetIdleClass()}
	if _, err := w.meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Class{Class: cmd}}); err != nil {
		w.log.Debug("cannot change the class of a chunk", "chunk", id.String(), "error", err)
	}
	if c.record.Coded != nil {
		id = c.record.Coded.ID
	}
	w.storage.Changed(id)
}

// convert encodes or decodes a chunk. One that changes its code is encoded right after its decode,
// so that a tree never takes the space of replicas.
func (w *workers) convert(ctx context.Context, id dfs.ChunkID) {
	step, length := w.convertOnce(ctx, id)
	if step == decode {
		w.convertOnce(ctx, id)
	}
	w.converted.add(time.Now(), length)
}

// convertOnce returns the conversion that it has made, if any, and then the chunk's length.
func (w *workers) convertOnce(ctx context.Context, id dfs.ChunkID) (action, int64) {
	var j *judge
	var c *subject
	var step action
	var cost repairplan.Conversion // by the last decision, which is too expensive to repeat while it waits
	var end func()
	if !w.await(ctx, func() bool {
		if w.storage.Repairing() || !w.storage.MayConvert(cost) {
			return false
		}
		if j, c, step = w.decide(id); step != encode && step != decode {
			return true
		}
		cost = conversionOf(j, c, step)
		end = w.storage.BeginConversion(cost)
		return end != nil
	}) {
		return leave, 0
	}
	var err error
	switch step {
	case encode:
		if err = w.storage.Encode(ctx, id, c.length(), goalOf(j.Policy)); err == nil {
			w.kept.Delete(id)
		}
	case decode:
		err = w.storage.Decode(ctx, id, j.classToDecode(c))
	default:
		return leave, 0
	}
	end()
	why := reasonOf(err)
	w.setbacks.record(c, goalOf(j.Policy), why)
	if ctx.Err() != nil || async.Sleep(ctx, w.pauseAfter(id, why, err)) != nil || err != nil {
		return leave, 0
	}
	return step, c.length()
}

// conversionOf returns what an encode or a decode of a chunk costs.
func conversionOf(j *judge, c *subject, step action) repairplan.Conversion {
	bytes := c.length() * int64(c.record.Copies())
	if code := j.Code(); step == encode {
		bytes = c.length() * int64(code.Fragments()) / int64(code.Data)
	}
	return repairplan.Conversion{Servers: c.record.Members(), Bytes: bytes, Decodes: step == decode}
}

// reasonOf interprets the outcome of a conversion.
func reasonOf(err error) reason {
	var o coder.Obstacle
	switch {
	case err == nil, errors.Is(err, dfserr.ErrNotExist):
		return done
	case errors.As(err, &o):
		return obstacleReasons[o]
	case errors.Is(err, dfserr.ErrNoSpace):
		return noSpace
	}
	return failing
}

// pauseAfter returns how long a worker rests after a conversion, and logs a failure.
func (w *workers) pauseAfter(id dfs.ChunkID, why reason, err error) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil {
		w.failures = 0
	}
	if why != failing && why != noSpace {
		return 0
	}
	level := hclog.Debug
	if written := errors.Is(err, dfserr.ErrStaleVersion); !written && time.Since(w.warnedAt) >= warnEvery {
		level, w.warnedAt = hclog.Warn, time.Now()
	}
	w.log.Log(level, "cannot convert a chunk for its storage policy yet", "chunk", id.String(), "error", err)
	w.failures++
	return min(maxFailurePause, time.Duration(w.failures-1)*workerPoll)
}
