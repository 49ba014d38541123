package raftlog

import (
	"errors"
	"io"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// sink writes one snapshot. It belongs to one goroutine.
//
// A stream from the leader is not stored. State loads it beside the current state while it arrives.
// Close then writes an empty recv file and the record, and Raft has the state machine install what
// was staged. The recv file is removed before the leader gets an answer. If it exists at startup
// and the state is behind the record, the snapshot was never acknowledged, and is dropped.
type sink struct {
	store *snapshotStore
	rec   record
	local bool     // Persist has run
	in    *staging // nil until the first Write
	done  bool
}

// staging is a call of State.StageStream that reads from a pipe.
type staging struct {
	pipe  *io.PipeWriter
	ended chan struct{} // closed when the fields below are set

	index  dfs.Index
	staged io.ReadCloser
	err    error
}

// stage starts to load a stream.
func (s *snapshotStore) stage() *staging {
	r, w := io.Pipe()
	in := &staging{pipe: w, ended: make(chan struct{})}
	go func() {
		defer close(in.ended)
		if in.index, in.staged, in.err = s.state.StageStream(s.ctx, r); in.err != nil {
			s.logger.Warn("cannot load the leader's snapshot; this master keeps its old state, and the leader will retry", "error", in.err)
			_ = r.CloseWithError(in.err) // always nil
			return
		}
		_, _ = io.Copy(io.Discard, r) // the padding; only end can make this fail
	}()
	return in
}

// end ends the stream, and waits for the result.
func (in *staging) end() error {
	_ = in.pipe.Close() // always nil
	<-in.ended
	return in.err
}

// ID returns the name under which Open will find the snapshot.
func (k *sink) ID() string { return fileName(recordPrefix, k.rec.index) }

// Write passes on the next part of a stream from the leader.
func (k *sink) Write(p []byte) (int, error) {
	if err := k.store.latch.err(); err != nil {
		return 0, err
	}
	if k.in == nil {
		k.in = k.store.stage()
	}
	return k.in.pipe.Write(p)
}

// Cancel forgets the snapshot.
func (k *sink) Cancel() error {
	if k.done {
		return nil
	}
	k.done = true
	if k.in != nil && k.in.end() == nil {
		return k.in.staged.Close()
	}
	return nil
}

// Close makes the snapshot durable and the newest one.
func (k *sink) Close() error {
	if k.done {
		return nil
	}
	k.done = true
	if k.local {
		return k.finish()
	}
	if k.in == nil {
		return dfserr.Errorf(dfserr.ErrInvalid, "snapshot of index %d is empty", k.rec.index)
	}
	if err := k.in.end(); err != nil {
		return err
	}
	// The state's index is below Raft's if the last entries were not commands.
	k.rec.received, k.rec.state = true, k.in.index
	if err := k.finish(); err != nil {
		return errors.Join(err, k.in.staged.Close())
	}
	return k.store.swapStaged(k.in.staged).Close()
}

func (k *sink) finish() error {
	s := k.store
	if err := s.latch.err(); err != nil {
		return err
	}
	if uint64(k.rec.state) > k.rec.index {
		return dfserr.Errorf(dfserr.ErrCorrupt, "snapshot of index %d holds the state at index %d", k.rec.index, k.rec.state)
	}
	s.finishing.Lock()
	defer s.finishing.Unlock()
	if rec, _ := s.newest(); k.local && rec.index > k.rec.index {
		return dfserr.Errorf(dfserr.ErrUnavailable,
			"snapshot of index %d: a snapshot of index %d has arrived from the leader in the meantime", k.rec.index, rec.index)
	}
	return s.latch.fail(s.addRecord(k.rec))
}

// addRecord makes a record durable and the newest one. The caller holds finishing.
func (s *snapshotStore) addRecord(rec record) error {
	if rec.received {
		if err := writeDurable(s.fs, s.dir, fileName(receivedPrefix, rec.index), nil); err != nil {
			return err
		}
	}
	if err := writeDurable(s.fs, s.dir, fileName(recordPrefix, rec.index), rec.encode()); err != nil {
		return err
	}
	s.mu.Lock()
	s.records = slices.DeleteFunc(s.records, func(r record) bool { return r.index == rec.index })
	s.records = append(s.records, rec)
	s.mu.Unlock()
	if rec.received {
		return nil // keep the older record until this one is installed; see finishSnapshot
	}
	return s.finishSnapshot()
}

// swapStaged replaces the snapshot that waits to be installed. The caller must close the result.
func (s *snapshotStore) swapStaged(next io.ReadCloser) io.ReadCloser {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.staged
	s.staged = next
	if old == nil {
		return nothingStaged{}
	}
	return old
}

// nothingStaged is an empty stream, which no state machine accepts.
type nothingStaged struct{}

func (nothingStaged) Read([]byte) (int, error) { return 0, io.EOF }
func (nothingStaged) Close() error             { return nil }
