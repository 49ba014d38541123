package replicas

import (
	"context"
	"fmt"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairer"
	dfsv1 "dfs/proto/dfs/v1"
)

// GiveUp is an administrator's order to delete a chunk that only snapshots need, and of which no
// replica can be read in full or repaired. awaited are the chunkservers that may still have one,
// because they are dead or lack a disk. With plan it deletes nothing. refusal explains why the
// chunk stays, and what to do. A chunk that has been given up already is no error.
func (rs *Replicas) GiveUp(ctx context.Context, id dfs.ChunkID, plan bool) (awaited []Remnant, refusal string, err error) {
	if rs.Fleet.SafeMode().On {
		return nil, JustStarted, nil
	}
	irreparable := rs.irreparable(ctx, id)
	unlock, err := rs.Locks.Lock(ctx, id)
	if err != nil {
		return nil, "", err
	}
	defer unlock()
	r, err := rs.Records.Chunk(id)
	if records.IsGone(err) {
		return nil, "", rs.checkGivenUp(id)
	}
	if err != nil {
		return nil, "", err
	}
	if r.Fragments != nil {
		return nil, fmt.Sprintf("that is the id of a stripe, whose chunk is %s", r.Fragments.Chunk), nil
	}
	all := rs.remnants(id, &r)
	if r.Coded != nil && mayBeRead(&r, all) {
		return nil, "enough of its fragments are available. 'dfs admin fsck /' says what to do", nil
	}
	awaited = slices.DeleteFunc(slices.Clone(all), func(m Remnant) bool {
		return m.State != cluster.Dead && !rs.Fleet.MayHideLogs(m.ID, r.LogsSince())
	})
	// The leader remembers only some strays, so every chunkserver is asked.
	for _, s := range rs.Fleet.Servers() {
		if !slices.ContainsFunc(all, func(m Remnant) bool { return m.ID == s.ID }) {
			all = append(all, Remnant{s, repairer.DefectStale})
		}
	}
	if refusal := rs.awaitedServer(all); refusal != "" {
		return nil, refusal, nil
	}
	switch best, _, refusal := rs.bestOf(ctx, id, rs.withoutCorrupt(id, all, irreparable)); {
	case refusal != "":
		return nil, refusal, nil
	case best != nil && r.Coded == nil:
		return nil, fmt.Sprintf("chunkserver %s at %s has a replica that can be read, at least in part. 'dfs admin fsck /' says what to do",
			best.ID, best.Addr), nil
	case r.Inode != 0:
		return nil, "a file still has it. Replace or remove that file first, also from the trash. " +
			"If it has been removed, close it everywhere and try again in a minute", nil
	}
	if refusal := rs.returnedServer(all); refusal != "" || plan {
		return awaited, refusal, nil
	}
	cmd := &dfsv1.GiveUpCommand{Chunk: uint64(id), ExpectVersion: uint64(r.Version)}
	if err := rs.Records.Commit(ctx, &dfsv1.Command{Op: &dfsv1.Command_GiveUp{GiveUp: cmd}}); err != nil {
		return nil, "", err
	}
	rs.Log.Warn("an administrator has given up a chunk of snapshots", "chunk", id.String())
	rs.Repairer.Changed(id)
	return awaited, "", nil
}

// checkGivenUp returns ErrNotExist unless a chunk has been given up.
func (rs *Replicas) checkGivenUp(id dfs.ChunkID) error {
	v, err := rs.Meta.View()
	if err != nil {
		return err
	}
	defer v.Close()
	if done, err := v.GivenUp(id); done || err != nil {
		return err
	}
	return dfserr.Errorf(dfserr.ErrNotExist, "no file or snapshot has chunk %s", id)
}
