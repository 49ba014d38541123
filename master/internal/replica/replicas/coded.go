package replicas

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/replica/coder"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/replica/repairer"
)

// This file has what writers and administrators need of erasure-coded chunks.

// decodeWait bounds how long one call of a writer waits for a decode.
const decodeWait = 5 * time.Second

// MakeWritable decodes a chunk if it is coded, into the class in which its file's policy puts new
// data. It returns ErrBusy if that takes long, and the writer
// then calls again. A chunk that no file has any more is no error.
func (rs *Replicas) MakeWritable(ctx context.Context, id dfs.ChunkID) error {
	r, err := rs.Records.Owned(id)
	if err == nil && r.Coded != nil {
		wait := decodeWait
		if deadline, ok := ctx.Deadline(); ok {
			wait = min(wait, time.Until(deadline)/2)
		}
		ctx, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		err = rs.Coder.Decode(ctx, id, rs.classToWrite(&r))
	}
	if records.IsGone(err) {
		return nil
	}
	return err
}

// classToWrite returns the class for the replicas of a chunk that is about to be written. Data
// without a policy stays in its class, as it does if the policy cannot be read.
func (rs *Replicas) classToWrite(r *chunks.Record) string {
	v, err := rs.Meta.View()
	if err != nil {
		return r.Class
	}
	defer v.Close()
	if n, err := v.GetInode(r.Inode); err == nil {
		if p, err := v.PolicyOf(r.Inode, &n); err == nil && p.Dir != 0 {
			return p.GetClass()
		}
	}
	return r.Class
}

// fragmentRemnants returns the servers of a coded chunk's fragments, and those of its stripe's
// strays.
func (rs *Replicas) fragmentRemnants(id dfs.ChunkID, r *chunks.Record) []Remnant {
	stripe := r.StripeRecord(id, 0)
	return rs.remnants(r.Coded.ID, &stripe)
}

// mayBeRead reports whether enough of a coded chunk's remnants are available that it can be read,
// at least in part, or will be after repair.
func mayBeRead(r *chunks.Record, all []Remnant) bool {
	if r.Coded.Withheld() {
		return false
	}
	n := 0
	for _, m := range all {
		if m.available() && m.defect < repairer.DefectMissing {
			n++
		}
	}
	return n >= r.Coded.Code.Data
}

// revertToStray is Revert for a chunk with too few fragments. It takes the best stray replica,
// unless that is older than the stripe.
func (rs *Replicas) revertToStray(ctx context.Context, id dfs.ChunkID, r *chunks.Record, plan bool) (taken *Remnant, refusal string, err error) {
	strays := rs.remnants(id, &chunks.Record{})
	if refusal := rs.awaitedServer(append(rs.remnants(id, r), strays...)); refusal != "" {
		return nil, refusal, nil
	}
	best, end, refusal := rs.bestOf(ctx, id, strays)
	if !coder.Covers(end, &r.Coded.Stripe) {
		if fragments := rs.withheldFragments(id, r); len(fragments) > 0 && refusal == "" {
			return rs.revertToStripe(ctx, r, fragments, plan)
		}
		return nil, cmp.Or(refusal, tooFewFragments(id, r)), nil
	}
	if !plan {
		err = rs.Coder.Revert(ctx, id, best.ID)
	}
	return best, "", err
}

// withheldFragments returns the available fragments of a stripe that a restore has withheld.
func (rs *Replicas) withheldFragments(id dfs.ChunkID, r *chunks.Record) []Remnant {
	if r.Coded == nil || !r.Coded.Withheld() {
		return nil
	}
	return slices.DeleteFunc(rs.remnants(id, r), func(m Remnant) bool { return !m.available() })
}

// revertToStripe makes a chunk continue with those fragments.
func (rs *Replicas) revertToStripe(ctx context.Context, r *chunks.Record, fragments []Remnant, plan bool) (taken *Remnant, refusal string, err error) {
	var servers []dfs.ServerID
	for _, m := range fragments {
		servers = append(servers, m.ID)
	}
	if !plan {
		err = rs.Coder.AcceptStripe(ctx, r.Coded.ID, servers)
	}
	return &fragments[0], "", err
}

// tooFewFragments explains why a revert cannot help a coded chunk that cannot be read.
func tooFewFragments(id dfs.ChunkID, r *chunks.Record) string {
	return fmt.Sprintf("chunk %s has the code %s, and fewer than %d of its fragments are available. No chunkserver has an equal replica from before it was coded. "+
		"Start the chunkservers that 'dfs admin fsck' names for this file, or replace the file", id, r.Coded.Code, r.Coded.Code.Data)
}
