package rebuild

import (
	"bytes"
	"maps"
	"slices"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file writes the records of coded chunks and of their stripes. All chunks sort before the
// first stripe, so a pass has decided on every chunk when it reaches the stripes.

// stripeChanges is what one pass has to do to the records of stripes. It holds nothing for a stripe
// that stays as the backup has it.
type stripeChanges struct {
	changed map[dfs.ChunkID]*chunks.Record // for the backup's stripes: the new record, or nil to drop it
	added   map[dfs.ChunkID]*chunks.Record // the others, until they are queued
	totals  chunks.Totals                  // of the new state; only the fields for stripes are set
}

// newStripeChanges returns the changes with which a pass begins: the stripes of unknown chunks.
func (r *Restoration) newStripeChanges() stripeChanges {
	s := stripeChanges{changed: map[dfs.ChunkID]*chunks.Record{}, added: map[dfs.ChunkID]*chunks.Record{}}
	for _, c := range r.Unknown {
		if c.Stripe != nil {
			var rec chunks.Record
			r.confirm(&rec, c.Found)
			s.note(c.ID, &chunks.Record{}, &rec, r.perRack)
		}
	}
	return s
}

// note compares a chunk's record in the backup with its new one, which is nil if it is dropped.
func (s *stripeChanges) note(id dfs.ChunkID, before, after *chunks.Record, perRack func([]dfs.ServerID) int) {
	known := before.Encoding
	if before.Coded != nil {
		known = before.Coded.ID
	}
	if known != 0 {
		s.changed[known] = nil
	}
	if after == nil || after.Coded == nil {
		return
	}
	c := after.Coded
	s.totals.Stripes++
	s.totals.AddCoded(&c.Stripe, 1)
	switch {
	case c.ID != known:
		s.added[c.ID] = new(after.StripeRecord(id, perRack(c.Servers)))
		s.added[c.ID].Birth = dfs.Index(c.Last.Version) // any later mutation counts as newer than the stripe
	case before.Coded == nil || !slices.Equal(c.Servers, before.Coded.Servers) || after.Class != before.Class:
		s.changed[known] = new(after.StripeRecord(id, 0))
	default:
		delete(s.changed, known)
	}
}

// confirmStripe makes a record that of a chunk with the stripe that was found.
func (r *Restoration) confirmStripe(rec *chunks.Record, f Found) {
	rec.Version, rec.Coded = dfs.Version(r.Index), &chunks.Coding{Stripe: *f.Stripe, Servers: f.Replicas}
	rec.Replicas, rec.Joining, rec.NeedsActivation = nil, nil, false
	// A chunk is coded only once its replicas have stored the seed and applied the truncation.
	rec.Born, rec.Seed, rec.TruncateVersion, rec.TruncateLength = true, nil, 0, 0
	rec.RequireNothing()
	// The restore may bring back snapshots that were deleted before the chunk was coded.
	if len(rec.Pins) > 0 && !f.Stripe.HasState(rec.Pins[0]) {
		rec.Lose(0, dfs.Index(f.Stripe.Newest)+1)
	}
}

// perRack returns the limit for racks of a stripe that the backup does not know. No header has it,
// so the stripe keeps the spread that it has now.
func (r *Restoration) perRack(servers []dfs.ServerID) int {
	if r.racks == 0 {
		r.racks = len(slices.Compact(slices.Sorted(maps.Values(r.Racks))))
	}
	if r.racks < 2 {
		return 0
	}
	limit, counts := (len(servers)+r.racks-1)/r.racks, map[string]int{}
	for _, id := range servers {
		if rack, ok := r.Racks[id]; ok {
			counts[rack]++
			limit = max(limit, counts[rack])
		}
	}
	return limit
}

// queueStripes queues the records of new stripes once the pass has reached a key after all chunks.
func (r *restorer) queueStripes(key []byte) error {
	var buf [16]byte
	if len(r.stripes.added) == 0 || bytes.Compare(key, schema.AppendChunkKey(buf[:0], dfs.StripeBit)) < 0 {
		return nil
	}
	queue := slices.Clone(r.extra) // other passes share it
	for id, rec := range r.stripes.added {
		value, err := schema.EncodeSince(rec, r.since)
		if err != nil {
			return err
		}
		queue = append(queue, pair{schema.AppendChunkKey(nil, id), value})
	}
	sortPairs(queue)
	r.extra, r.stripes.added = queue, nil
	return nil
}

// stripe adjusts the record of a stripe, and reports whether its chunk still names it.
func (r *restorer) stripe(id dfs.ChunkID, rec *chunks.Record) bool {
	now, changed := r.stripes.changed[id]
	if now != nil {
		now.Fragments.PerRack = rec.Fragments.PerRack
		now.Birth = rec.Birth // a rescue recognizes newer replicas by it
		*rec = *now
	}
	rec.Version = dfs.Version(r.Index)
	return !changed || now != nil
}

// count replaces the totals for stripes.
func (s *stripeChanges) count(t *chunks.Totals) {
	t.Stripes, t.CodedChunks, t.CodedBytes, t.FragmentBytes = s.totals.Stripes, s.totals.CodedChunks, s.totals.CodedBytes, s.totals.FragmentBytes
}

// raiseLevel raises the apply level if the new state has stripes or classes, so that no earlier
// release opens it. The first leader would do that too late.
//
// A LevelCommand also begins the server index and the count of names, as every restore does, and
// the review of replication factors.
func (r *restorer) raiseLevel(c *dfsv1.ClusterRecord) {
	if (r.stripes.totals.Stripes > 0 || r.anyClass) && c.GetLevel() < dfs.LevelPolicies {
		r.reviewDue = c.GetLevel() < schema.LevelPinFactors
		c.Level = dfs.LevelPolicies
	}
}

// beginReview has the leader review the replication factors of pins, if raiseLevel calls for that.
// The key of the totals sorts after that of the cluster.
func (r *restorer) beginReview(t *dfsv1.SnapshotTotals) {
	if r.reviewDue && t.GetSnapshots() > 0 {
		t.ReviewAfter = []byte{schema.KindFile, '/'}
	}
}
