package invariant

import (
	"fmt"
	"slices"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
)

// Stripes checks that the records of chunks and of stripes name each other, and that the totals
// count them.
func Stripes(v schema.Records, totals chunks.Totals) error {
	owners := map[dfs.ChunkID]*chunks.Record{} // by stripe
	ownerIDs := map[dfs.ChunkID]dfs.ChunkID{}
	found := chunks.Totals{NextChunk: totals.NextChunk, Garbage: totals.Garbage}
	var fault error
	err := v.Chunks(0, func(id dfs.ChunkID, r *chunks.Record) bool { // all chunks come before the first stripe
		switch {
		case id.IsStripe():
			found.Stripes++
			fault = checkStripe(id, r, ownerIDs[id], owners[id])
			delete(owners, id)
			return fault == nil
		case r.Fragments != nil || (r.Coded == nil) == (len(r.Replicas) == 0) || r.Coded != nil && (r.Encoding != 0 || r.NeedsActivation):
			fault = fmt.Errorf("chunk %s is neither replicated nor coded: %+v", id, *r)
		case r.Coded != nil && len(r.Pins) > 0 && !r.Coded.HasState(r.Pins[0]) && !r.Lost(r.Pins[0]):
			fault = fmt.Errorf("coded chunk %s lacks the state of its pin %d", id, r.Pins[0])
		case r.Coded != nil:
			found.AddCoded(&r.Coded.Stripe, 1)
			owners[r.Coded.ID], ownerIDs[r.Coded.ID] = new(*r), id
		case r.Encoding != 0:
			owners[r.Encoding], ownerIDs[r.Encoding] = new(*r), id
		}
		found.Chunks++
		return fault == nil
	})
	switch {
	case err != nil:
		return err
	case fault != nil:
		return fault
	case len(owners) > 0:
		return fmt.Errorf("%d chunks name a stripe that has no record", len(owners))
	case found != totals:
		return fmt.Errorf("the totals of chunks are %+v, but the records have %+v", totals, found)
	}
	return nil
}

// checkStripe compares the record of a stripe with that of the chunk that names it.
func checkStripe(id dfs.ChunkID, s *chunks.Record, chunk dfs.ChunkID, owner *chunks.Record) error {
	switch {
	case owner == nil || s.Fragments == nil || s.Fragments.Chunk != chunk:
		return fmt.Errorf("stripe %s does not belong to its chunk: %+v", id, s.Fragments)
	case s.Born != (owner.Coded != nil):
		return fmt.Errorf("stripe %s and its chunk %s differ in whether it is complete", id, chunk)
	case s.Born && (!slices.Equal(s.Replicas, owner.Coded.Servers) || s.Fragments.Data != owner.Coded.Code.Data || s.Class != owner.Class):
		return fmt.Errorf("stripe %s is %+v, but its chunk %s has %+v", id, *s, chunk, *owner.Coded)
	}
	return nil
}
