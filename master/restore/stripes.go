package restore

import (
	"context"
	"maps"
	"slices"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/internal/state/rebuild"
	dfsv1 "dfs/proto/dfs/v1"
)

// A fragment's header names its chunk, but nothing leads from a chunk to a stripe that is newer
// than the backup. The inventory therefore asks about all fragments before it asks about replicas.

// maxWarnings is how often a restore logs each warning about single chunks.
const maxWarnings = 100

// stripeSurvey holds the stripes that differ from the backup.
type stripeSurvey struct {
	inventory *Inventory
	reports   map[dfs.ServerID]chunkList
	discarded map[dfs.ChunkID]bool // a copy of Inventory.discarded
	anyLost   bool                 // a server that the administrator has given up is indeed absent
	byChunk   map[dfs.ChunkID][]rebuild.FoundStripe

	round    []chunkHolders                 // not queried yet
	recorded map[dfs.ChunkID]*chunks.Record // the complete stripes of the backup among them

	coded, unreadable, doubtful int64 // counts of chunks
	nameless                    int64 // stripes without a readable header
}

// noteDiscarded records the stripes among the garbage in a report. A server drops its marks when a
// report has been accepted, so neither its next report nor its later answers have them.
func (inv *Inventory) noteDiscarded(ids []uint64) {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	for _, n := range ids {
		if id := dfs.ChunkID(n); id.IsStripe() {
			inv.discarded[id] = true
		}
	}
}

// surveyStripes queries the fragments of the backup's stripes and of newer ones.
func (inv *Inventory) surveyStripes(ctx context.Context, reports map[dfs.ServerID]chunkList) (*stripeSurvey, error) {
	s := &stripeSurvey{
		inventory: inv, reports: reports,
		byChunk: map[dfs.ChunkID][]rebuild.FoundStripe{}, recorded: map[dfs.ChunkID]*chunks.Record{},
	}
	s.anyLost = slices.ContainsFunc(inv.cfg.Without, func(id dfs.ServerID) bool { return !s.present(id) })
	inv.mu.Lock()
	s.discarded = maps.Clone(inv.discarded)
	inv.mu.Unlock()
	reported, err := newMerge(inv.cfg.Scratch, reports)
	if err != nil {
		return nil, err
	}
	if !reported.last.IsStripe() {
		reported.readers = nil // this saves a pass over the reports
	}
	add := func(h chunkHolders) error {
		if s.round = append(s.round, h); len(s.round) < roundChunks {
			return nil
		}
		return s.query(ctx)
	}
	// An older stripe that the backup lacks was garbage by then, and its chunk may have been
	// written before the backup.
	addIfNewer := func(h chunkHolders) error {
		if h.chunk < inv.nextChunk|dfs.StripeBit {
			return nil
		}
		return add(h)
	}
	err = rebuild.BackupChunks(inv.cfg.Backup, dfs.ChunkID.IsStripe, func(id dfs.ChunkID, rec *chunks.Record) error {
		h, err := reported.seek(id, addIfNewer)
		if err != nil {
			return err
		}
		if rec.Born {
			s.recorded[id] = rec
		}
		return add(h)
	})
	if err == nil {
		err = reported.upTo(reported.last, addIfNewer)
	}
	if err == nil {
		err = s.query(ctx)
	}
	return s, err
}

// present implements rebuild.Present.
func (s *stripeSurvey) present(id dfs.ServerID) bool {
	_, ok := s.reports[id]
	return ok
}

// query asks about the fragments of the queued stripes, and records the result.
func (s *stripeSurvey) query(ctx context.Context) error {
	states, err := s.inventory.ask(ctx, s.round)
	if err != nil {
		return err
	}
	for i, h := range s.round {
		found := rebuild.NewFoundStripe(h.chunk, states[i])
		found.Discarded = s.discarded[h.chunk]
		if rec := s.recorded[h.chunk]; rec != nil {
			if !found.Discarded && found.AsRecorded(rec.Replicas, s.present) {
				continue
			}
			found.Chunk = rec.Fragments.Chunk
		}
		if found.Chunk != 0 {
			s.byChunk[found.Chunk] = append(s.byChunk[found.Chunk], found)
		} else if len(h.servers) > 0 {
			s.warn(&s.nameless, "no fragment of a stripe has a readable header, so its chunk is unknown and may have older contents",
				"stripe", h.chunk.String())
		}
	}
	s.round = s.round[:0]
	clear(s.recorded)
	return nil
}

// choose is rebuild.Choose with the chunk's stripes, which it then forgets.
func (s *stripeSurvey) choose(id dfs.ChunkID, rec *chunks.Record, replicas []*dfsv1.ReplicaState) (rebuild.Found, bool) {
	f, ok := rebuild.Choose(rec, replicas, s.byChunk[id], s.present)
	delete(s.byChunk, id)
	if f.Stripe == nil {
		return f, ok
	}
	s.coded++
	where := []any{"chunk", id.String()}
	if rec != nil {
		where = append(where, "inode", uint64(rec.Inode), "offset", rec.Index<<rec.ChunkSizeLog2)
	}
	switch {
	case (&chunks.Coding{Servers: f.Replicas}).Withheld():
		s.warn(&s.unreadable, "a coded chunk lacks fragments or may have newer replicas, and stays unreadable; 'dfs admin fsck /' names its file", where...)
	case f.Stale:
		s.warn(&s.unreadable, "too few fragments of a coded chunk were found; 'dfs admin fsck /' names its file", where...)
	case s.anyLost && s.discarded[f.Stripe.ID]:
		s.warn(&s.doubtful, "chunk restored from a deleted stripe; it lacks any later writes that only the lost chunkservers had", where...)
	}
	return f, ok
}

// warn counts an event, and logs the first ones.
func (s *stripeSurvey) warn(count *int64, message string, args ...any) {
	if *count++; *count <= maxWarnings {
		s.inventory.cfg.Log.Warn(message, args...)
	}
}

// withoutReplicas returns the chunks that were created after the backup and have only stripes. The
// caller has passed all others to choose.
func (s *stripeSurvey) withoutReplicas() (list []rebuild.UnknownChunk) {
	for _, id := range slices.Sorted(maps.Keys(s.byChunk)) {
		if id < s.inventory.nextChunk {
			continue // it was deleted before the backup
		}
		if f, ok := s.choose(id, nil, nil); ok {
			list = append(list, rebuild.UnknownChunk{ID: id, Found: f})
		}
	}
	return list
}

// logTotals summarizes what the inventory found of coded chunks.
func (s *stripeSurvey) logTotals() {
	if s.coded+s.nameless > 0 {
		s.inventory.cfg.Log.Info("coded chunks found", "chunks", s.coded, "too_few_fragments", s.unreadable,
			"may_lack_writes", s.doubtful, "stripes_without_header", s.nameless)
	}
}
