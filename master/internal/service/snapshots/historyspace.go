package snapshots

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/state/retained"
)

// This file finds out whether history holds any of the space that is short. If it does not,
// deleting it would cost all users their history, and help no one.

const (
	// scarceBelow is the free space that the leader may want for a copy of a chunk (MayGrow).
	scarceBelow = 2 * dfs.DefaultChunkSize
	// maxAsked is how many chunks of live files the leader has measured. That may read their logs.
	maxAsked = 8
	keptPage = 1024
)

// deletionHelps reports whether history holds space on a master or a chunkserver that is short of
// it. In doubt it reports true, because no write must fail for that space.
func (s *Service) deletionHelps(ctx context.Context) bool {
	if s.masterIsFull() {
		return true
	}
	scarce := s.scarceServers()
	if len(scarce) == 0 {
		return false
	}
	changed, holds, err := s.keptOn(scarce)
	if holds || err != nil {
		return true
	}
	for id, r := range changed { // An append keeps no old bytes.
		if answer := s.replicas.Calls.Measure(ctx, id, &r); answer == nil || answer.GetTotalBytes() > 0 {
			return true
		}
	}
	return false
}

// scarceServers returns the chunkservers that are short of space. Failed disks give writers the
// same error, but are no reason to end history.
func (s *Service) scarceServers() map[dfs.ServerID]bool {
	scarce := map[dfs.ServerID]bool{}
	for id, server := range s.replicas.Fleet.States() {
		working := !s.replicas.Fleet.Dead(id) && !server.AllDisksFailed()
		if working && (tooFull(server.Used, server.Free) || server.Full(scarceBelow) || s.history.hasRefused(id)) {
			scarce[id] = true
		}
	}
	return scarce
}

// keptOn looks for the chunks on some servers of which history keeps a state. holds is true if one
// has left its file, or if there are too many to measure. changed has the others.
func (s *Service) keptOn(servers map[dfs.ServerID]bool) (changed map[dfs.ChunkID]chunks.Record, holds bool, err error) {
	v, err := s.View()
	if err != nil {
		return nil, false, err
	}
	defer v.Close()
	changed = map[dfs.ChunkID]chunks.Record{}
	err = eachKeptByHistory(v, func(id dfs.ChunkID, r chunks.Record) bool {
		switch {
		case r.Coded != nil: // Its fragments are on most servers of its class, and it has only one state.
			holds = r.Inode == 0
		case slices.ContainsFunc(r.Replicas, func(server dfs.ServerID) bool { return servers[server] }):
			changed[id] = r
			holds = r.Inode == 0 || len(changed) > maxAsked
		}
		return !holds
	})
	return changed, holds, err
}

// eachKeptByHistory visits the chunks that have changed since some history, until visit returns
// false. It may visit a chunk several times.
func eachKeptByHistory(v *fsm.View, visit func(dfs.ChunkID, chunks.Record) bool) error {
	lists, err := retained.Lists(v.Records())
	if err != nil {
		return err
	}
	history, err := v.History()
	if err != nil {
		return err
	}
	for _, list := range lists {
		if !slices.ContainsFunc(history, func(s fsm.Snapshot) bool { return s.Dir() == list.Dir() }) {
			continue
		}
		var cursor []byte
		for more := true; more; {
			page, err := retained.KeptChunks(v.Records(), list, cursor, keptPage)
			if err != nil {
				return err
			}
			for _, k := range page {
				r, exists, err := v.Chunk(k.Chunk)
				if err != nil {
					return err
				}
				if exists && hasHistoryIn(history, list, k) && !visit(k.Chunk, r) {
					return nil
				}
				cursor = k.Cursor
			}
			more = len(page) == keptPage
		}
	}
	return nil
}

// hasHistoryIn reports whether some history is among the snapshots that have a chunk of a list.
func hasHistoryIn(history []fsm.Snapshot, list fsm.Snapshot, k retained.KeptChunk) bool {
	return slices.ContainsFunc(history, func(s fsm.Snapshot) bool { return s.Dir() == list.Dir() && k.First <= s.Index && s.Index <= k.Last })
}
