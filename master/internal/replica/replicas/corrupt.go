package replicas

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/repairer"
)

// This file has an administrator's orders for chunks that have lost blocks.

// damagedFragment returns a corrupt fragment of a coded chunk that has enough fragments only if the
// corrupt ones count, and otherwise nil. A revert decodes what is left of such a chunk.
func damagedFragment(r *chunks.Record, all []Remnant) (damaged *Remnant) {
	if r.Coded == nil {
		return nil
	}
	intact, corrupt := 0, 0
	for _, m := range all {
		switch {
		case !m.available() || m.defect >= repairer.DefectStale:
		case m.defect == repairer.DefectCorrupt:
			damaged, corrupt = &m, corrupt+1
		default:
			intact++
		}
	}
	if need := r.Coded.Code.Data; intact >= need || intact+corrupt < need {
		return nil
	}
	return damaged
}

// giveUpBlocks is Revert for a chunk that has a damagedFragment.
func (rs *Replicas) giveUpBlocks(ctx context.Context, id dfs.ChunkID, all []Remnant, damaged *Remnant, plan bool) (*Remnant, string, error) {
	if refusal := rs.awaitedServer(slices.Concat(all, rs.remnants(id, &chunks.Record{}))); refusal != "" {
		return nil, refusal, nil
	}
	if plan {
		return damaged, "", nil
	}
	ctx, cancel := context.WithTimeout(ctx, decodeWait)
	defer cancel()
	rs.Log.Warn("an administrator has accepted the loss of blocks of a coded chunk", "chunk", id.String())
	return damaged, "", rs.Coder.Salvage(ctx, id, true)
}

// irreparable returns the configuration of a chunk of snapshots if some block is corrupt in all its
// replicas, and otherwise nil. It has them try to repair one another, which may need an activation,
// so the caller must not hold the chunk's lock.
func (rs *Replicas) irreparable(ctx context.Context, id dfs.ChunkID) []dfs.ServerID {
	r, err := rs.Records.Chunk(id)
	if err != nil || r.Inode != 0 || !r.Replicated() {
		return nil
	}
	for _, s := range r.Replicas {
		if !rs.Fleet.Alive(s) {
			continue
		}
		if state, _ := rs.Calls.Verify(ctx, s, id, true); state.GetIrreparable() { // an error proves nothing
			return r.Replicas
		}
	}
	return nil
}

// withoutCorrupt returns the remnants apart from the irreparable replicas and, if there are any,
// the strays that are known to be corrupt.
func (rs *Replicas) withoutCorrupt(id dfs.ChunkID, all []Remnant, irreparable []dfs.ServerID) []Remnant {
	return slices.DeleteFunc(slices.Clone(all), func(m Remnant) bool {
		return slices.Contains(irreparable, m.ID) || irreparable != nil && rs.Repairer.Defects.Of(id, m.ID)&repairer.DefectCorrupt != 0
	})
}
