package unsynced

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/chunks"
	"dfs/master/internal/replica/chunkconfigs"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairer"
	"dfs/master/internal/replica/replicaenv"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// awaitTimeout is how long a call waits for a recovery before its caller must ask again. A
	// primary that waited longer for its lease would be taken for failed.
	awaitTimeout = time.Second
	// bootSpread is how long a chunk with synced bytes waits for its last server after another has
	// returned.
	bootSpread = 20 * time.Second
	// recoveryInterval is how often the leader looks for files to examine.
	recoveryInterval = time.Second
	// recoverParallel is how many files it examines at a time. Their commands share commits.
	recoverParallel = 64
)

// A recovery is one examination of a file's marked chunks, with the acceptance of their losses.
type recovery struct {
	done chan struct{}
	err  error // valid once done is closed
}

// Await returns once a file agrees with what a power failure has left of it, or once it is clear
// that a loss stays an error. It returns ErrBusy while servers of the file are still expected.
func (t *Tracker) Await(ctx context.Context, id dfs.InodeID) error {
	if !t.Doubts(id) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()
	pause := rpc.Backoff{First: awaitTimeout / 50, Last: awaitTimeout / 2}
	for len(t.InDoubt(id)) > 0 && t.recoverNow(ctx, id) != nil {
		if pause.Wait(ctx) != nil {
			return dfserr.Errorf(dfserr.ErrLengthUnknown, "the master waits for the chunkservers of inode %d, to check whether they have lost its last writes", id)
		}
	}
	return nil
}

// AwaitBelow is Await for all files below a directory.
func (t *Tracker) AwaitBelow(ctx context.Context, dir dfs.InodeID) error {
	for _, id := range t.marked() {
		if !t.Doubts(id) {
			continue
		}
		v, err := t.Meta.View()
		if err != nil {
			return err
		}
		below, err := v.IsBelow(id, dir)
		if v.Close(); below {
			err = t.Await(ctx, id)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// InDoubt returns the marked chunks of a file of which no server is known to have kept its power.
func (t *Tracker) InDoubt(id dfs.InodeID) (ids []dfs.ChunkID) {
	if !t.Doubts(id) {
		return nil
	}
	mark := t.MarkOf(id)
	for _, c := range mark.GetChunks() {
		r, _ := t.Records.Chunk(dfs.ChunkID(c.GetChunk()))
		members, _ := t.membersOf(mark, &r) // after an error there are none, and the recovery reports it
		if !slices.ContainsFunc(members, member.keptPower) {
			ids = append(ids, dfs.ChunkID(c.GetChunk()))
		}
	}
	return ids
}

// Stranded reports whether only a dead server may have all writes of a chunk that is in doubt.
func (t *Tracker) Stranded(id dfs.ChunkID, r *chunks.Record) bool {
	return slices.ContainsFunc(r.Replicas, t.Fleet.Dead) && slices.Contains(t.InDoubt(r.Inode), id) && t.knownShort(id)
}

// MayHaveLost reports whether a writer counts unsynced writes in a chunk with a server that is back
// from a power failure. Only that writer can tell, because others may have reused their numbers.
func (t *Tracker) MayHaveLost(id dfs.InodeID, counts []*dfsv1.HoleCount) bool {
	t.mu.Lock()
	mark, doubtedUpTo := t.marks[id], t.doubtedUpTo
	t.mu.Unlock()
	return mark.UnsyncedFile != nil && mark.GetSince() <= uint64(doubtedUpTo) && slices.ContainsFunc(counts, func(c *dfsv1.HoleCount) bool {
		if c.GetSyncedSeq() >= c.GetSeq() {
			return false
		}
		r, _ := t.Records.Chunk(dfs.ChunkID(c.GetChunk()))
		members, _ := t.membersOf(mark, &r) // none after an error
		return slices.ContainsFunc(members, func(m member) bool { return m.alive && m.powerFailed })
	})
}

// startRecovery returns the recovery of a file that is in progress, or starts one.
func (t *Tracker) startRecovery(id dfs.InodeID) *recovery {
	t.mu.Lock()
	r, running := t.recoveries[id]
	if !running {
		r = &recovery{done: make(chan struct{})}
		t.recoveries[id] = r
	}
	t.mu.Unlock()
	if !running {
		t.Go(func(ctx context.Context) {
			if r.err = t.recoverFile(ctx, id); r.err != nil {
				t.Log.Debug("cannot recover a file yet", "inode", uint64(id), "error", r.err)
			}
			t.mu.Lock()
			defer t.mu.Unlock()
			delete(t.recoveries, id)
			close(r.done)
		})
	}
	return r
}

// recoveryLoop examines the files that have outlived the processes of their servers, so that they
// recover without being used. It examines a file again only after its mark or those processes have
// changed.
func (t *Tracker) recoveryLoop(ctx context.Context) {
	var examined map[dfs.InodeID]situation
	for range replicaenv.Ticks(ctx, recoveryInterval) {
		var g errgroup.Group
		g.SetLimit(recoverParallel)
		var mu sync.Mutex // guards next
		next := map[dfs.InodeID]situation{}
		for _, id := range t.marked() {
			now, due := t.situationOf(id)
			if !due {
				continue
			}
			g.Go(func() error {
				if now == examined[id] || t.recoverNow(ctx, id) == nil {
					mu.Lock()
					defer mu.Unlock()
					next[id] = now
				}
				return nil
			})
		}
		_ = g.Wait() // the functions return no errors
		examined = next
	}
}

// recoverNow waits for a recovery of a file, which goes on if ctx ends.
func (t *Tracker) recoverNow(ctx context.Context, id dfs.InodeID) error {
	r := t.startRecovery(id)
	async.BeforeWait(ctx)
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A situation is all on which the outcome of a file's recovery depends.
type situation struct {
	mark      *dfsv1.UnsyncedFile
	processes uint64 // the sum of the incarnations of its live servers
}

// situationOf returns a file's situation. due means that a marked chunk has no server that has been
// registered all the time, and that none of the file's servers is still expected.
func (t *Tracker) situationOf(id dfs.InodeID) (s situation, due bool) {
	s.mark = t.MarkOf(id).UnsyncedFile
	witness := func(server dfs.ServerID) bool { return t.Fleet.RegisteredBefore(server, dfs.Index(s.mark.GetSince())) }
	for _, c := range s.mark.GetChunks() {
		r, err := t.Records.Chunk(dfs.ChunkID(c.GetChunk()))
		if err != nil || slices.ContainsFunc(r.Replicas, witness) {
			continue
		}
		for _, server := range r.Replicas {
			if known, _ := t.Fleet.Lookup(server); t.Fleet.Alive(server) {
				s.processes, due = s.processes+known.Incarnation, true
			} else if !t.Fleet.Dead(server) {
				return s, false
			}
		}
	}
	return s, due
}

// recoverFile examines a file's marked chunks in the order of their creation. An earlier loss may
// cut off the later chunks.
func (t *Tracker) recoverFile(ctx context.Context, id dfs.InodeID) error {
	for _, c := range t.MarkOf(id).GetChunks() {
		chunk := dfs.ChunkID(c.GetChunk())
		found, err := t.recoverChunk(ctx, id, chunk)
		if err == nil && (found == absent || found == damaged) && !t.knownShort(chunk) {
			err = t.repairer.CheckRequired(ctx, chunk) // health then reports the chunk, and its reads fail
		}
		if err != nil && !records.IsGone(err) {
			return err
		}
	}
	return nil
}

// knownShort reports whether repair knows that no live server has a whole replica of a chunk.
func (t *Tracker) knownShort(id dfs.ChunkID) bool {
	r, err := t.Records.Chunk(id)
	return err == nil && !slices.ContainsFunc(r.Replicas, func(s dfs.ServerID) bool {
		return t.Fleet.Alive(s) && t.repairer.Defects.StateOf(id, s, &r) < repairer.DefectStale
	})
}

// recoverChunk examines a marked chunk, and accepts what a power failure has taken.
func (t *Tracker) recoverChunk(ctx context.Context, file dfs.InodeID, id dfs.ChunkID) (outcome, error) {
	unlock, err := t.Locks.Lock(ctx, id)
	if err != nil {
		return awaited, err
	}
	defer unlock()
	found, members, r, err := t.examine(ctx, file, id)
	if err == nil && found == lostToPower && (members[0].log != nil || !r.Born) { // a writer that has survived may be adding to the logs
		if _, err = t.configs.Freeze(ctx, id, r); err == nil {
			found, members, r, err = t.examine(ctx, file, id)
		}
	}
	switch {
	case err != nil:
	case found == awaited:
		err = dfserr.Errorf(dfserr.ErrLengthUnknown, "the master is waiting for the chunkservers of chunk %s", id)
	case found == damaged && !t.MarkOf(file).Chunk(id).GetDamaged(): // a later power failure must not excuse the loss
		err = t.commit(ctx, &dfsv1.SyncedCommand_File{
			Inode: uint64(file), Chunks: []*dfsv1.SyncedCommand_Chunk{{Chunk: uint64(id), Version: uint64(r.Version), Damaged: true}},
		})
	case found == lostToPower:
		a := Acceptance{Log: members[0].log, Why: chunkconfigs.PowerFailure}
		for _, m := range members {
			a.Replicas = append(a.Replicas, m.server)
		}
		err = t.Accept(ctx, id, r, a)
	}
	return found, err
}

// examine judges a chunk by its logs. It returns the members with which the chunk would continue,
// longest log first, and its record. The caller holds the chunk's lock.
func (t *Tracker) examine(ctx context.Context, file dfs.InodeID, id dfs.ChunkID) (found outcome, members []member, r chunks.Record, err error) {
	v, err := t.Meta.View()
	if err != nil {
		return awaited, nil, r, err
	}
	mark, markErr := v.MarkOf(file)
	r, _, err = v.Chunk(id)
	v.Close()
	c := mark.Chunk(id)
	if err = cmp.Or(err, markErr); err != nil || c == nil || !mark.Covers(&r) {
		return intact, nil, r, err
	}
	if members, err = t.membersOf(mark, &r); err != nil {
		return awaited, nil, r, err
	}
	t.askLogs(ctx, c, &r, members)
	if found = judge(c, &r, members); found == intact {
		return intact, nil, r, nil
	}
	if now, err := t.membersOf(mark, &r); err != nil || !slices.EqualFunc(members, now, sameHistory) {
		return awaited, nil, r, err // a log may be from a process that has registered meanwhile
	}
	if left := withoutAbsent(c, &r, members); left != nil && t.stillBooting() {
		found = awaited
	} else if left != nil {
		found, members = lostToPower, left
	}
	slices.SortStableFunc(members, longestFirst)
	return found, members, r, nil
}

// stillBooting reports whether further machines are likely to return from a power failure.
func (t *Tracker) stillBooting() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.doubtedAt) < bootSpread
}

func sameHistory(a, b member) bool {
	return a.alive == b.alive && a.returnedAt == b.returnedAt && a.disksChanged == b.disksChanged
}

// An Acceptance says how a chunk continues after a loss.
type Acceptance struct {
	Replicas   []dfs.ServerID      // the first has Log
	Log        *dfsv1.ReplicaState // nil if no log is left
	RevertedTo *uint64             // as in chunkconfigs.Loss
	Why        string
}

// Accept makes a chunk continue with what is left of it, and cuts its file where appended bytes are
// lost. The caller holds the chunk's lock.
func (t *Tracker) Accept(ctx context.Context, id dfs.ChunkID, r chunks.Record, a Acceptance) error {
	loss := &chunkconfigs.Loss{
		RevertedTo: a.RevertedTo,
		Survivor:   &dfsv1.SurvivingLog{Exists: a.Log != nil, Seq: a.Log.GetSeq(), Length: a.Log.GetLength()},
	}
	if uint64(r.TruncateVersion) > a.Log.GetCutVersion() {
		loss.Survivor.Length = min(a.Log.GetLength(), r.TruncateLength)
	}
	gone, err := t.cut(ctx, id, &r, loss.Survivor.GetLength())
	if err == nil && !gone {
		_, err = t.configs.ReconfigureLosing(ctx, id, r, a.Replicas, a.Why, loss)
	}
	if err != nil {
		return err
	}
	for i, s := range a.Replicas {
		if i == 0 || a.Log == nil || gone { // no replica has more than this one now
			t.repairer.Defects.Update(id, s, 0, repairer.DefectUnsynced|repairer.DefectStale|repairer.DefectMissing)
		}
	}
	t.repairer.Changed(id)
	t.logLoss(id, r.Inode, a)
	return nil
}

// cut deletes the chunks that a chunk's loss makes worthless, and reports whether that includes the
// chunk itself.
func (t *Tracker) cut(ctx context.Context, id dfs.ChunkID, r *chunks.Record, length int64) (gone bool, err error) {
	v, err := t.Meta.View()
	if err != nil {
		return false, err
	}
	n, _, err := v.Inode(r.Inode)
	if v.Close(); err != nil || t.MarkOf(r.Inode).ChunksAfterLoss(&n, id, r, length) >= n.Chunks {
		return false, err
	}
	cmd := &dfsv1.CutFileCommand{Chunk: uint64(id), ExpectVersion: uint64(r.Version), Length: length}
	if err := t.files.Cut(ctx, &dfsv1.Command{Op: &dfsv1.Command_CutFile{CutFile: cmd}}); err != nil {
		return false, err
	}
	if _, err = t.Records.Owned(id); records.IsGone(err) {
		return true, nil
	}
	return false, err
}
