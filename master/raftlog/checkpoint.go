package raftlog

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// localSnapshot implements raft.FSMSnapshot. It syncs the state, records its index, and writes a
// checkpoint if one is due.
type localSnapshot struct {
	fsm   *stateMachine
	index dfs.Index
}

// Persist runs concurrently with further applies.
func (l *localSnapshot) Persist(out raft.SnapshotSink) error {
	k, ok := out.(*sink)
	if !ok {
		return dfserr.Errorf(dfserr.ErrInvalid, "snapshot sink of type %T", out)
	}
	s := k.store
	if err := s.latch.err(); err != nil {
		return err
	}
	synced, err := s.state.SyncTo()
	if err == nil && synced < l.index {
		err = dfserr.Errorf(dfserr.ErrDiskFailed, "state is synced up to %d only", synced)
	}
	if err != nil {
		return s.latch.fail(fmt.Errorf("snapshot of index %d: %w", l.index, err))
	}
	k.local, k.rec.state = true, l.index
	return s.maybeCheckpoint(l.index)
}

// Release unpins the snapshot's state.
func (l *localSnapshot) Release() { l.fsm.cfg.State.Unpin(l.index) }

// checkpointDue reports whether the log has grown by the checkpoint interval and by the size of the
// last checkpoint. This keeps their combined size proportional to the state.
func (s *snapshotStore) checkpointDue() bool {
	s.mu.Lock()
	size, from, retryAt := s.ckptBytes, s.logBytes, s.retryAt
	s.mu.Unlock()
	return s.every >= 0 && !time.Now().Before(retryAt) && s.log.appended.Load()-from >= max(s.every, size)
}

// checkpointRetryDelay is how long a checkpoint is postponed for lack of free space.
const checkpointRetryDelay = time.Minute

// maybeCheckpoint writes a checkpoint as of index, which the caller has pinned, if one is due.
// Without enough free space it postpones the checkpoint, and the log is not shortened.
func (s *snapshotStore) maybeCheckpoint(index dfs.Index) error {
	if index == 0 || !s.checkpointDue() {
		return nil
	}
	s.mu.Lock()
	last := s.checkpoint
	s.mu.Unlock()
	size, err := s.writeCheckpoint(index)
	switch {
	case err == nil:
	case errors.Is(err, dfserr.ErrNoSpace):
		s.logger.Warn("cannot compact the raft log: not enough free space for a checkpoint", "error", err)
		s.mu.Lock()
		s.retryAt = time.Now().Add(checkpointRetryDelay)
		s.mu.Unlock()
		return nil
	case dfserr.Sentinel(err) == dfserr.ErrDiskFailed:
		return s.latch.fail(err)
	case s.ctx.Err() != nil:
		return nil // the node is closing
	default:
		return err
	}
	from := s.log.appended.Load() - s.log.sizeAfter(uint64(index))
	s.mu.Lock()
	s.checkpoint, s.ckptBytes, s.logBytes = index, size, from
	s.mu.Unlock()
	if last == 0 {
		return nil
	}
	return s.latch.fail(s.remove(fileName(ckptPrefix, uint64(last))))
}

// A checkpoint file is magic, index u64, length of the stream u64, CRC32C of the stream u32, CRC32C
// of the 28 bytes before, and the stream, which also verifies itself.
const (
	ckptMagic    = "dfsrckp1"
	ckptHeadSize = 8 + 8 + 8 + 4 + 4
)

func encodeCkptHead(index dfs.Index, size int64, sum uint32) []byte {
	b := binary.BigEndian.AppendUint64([]byte(ckptMagic), uint64(index))
	b = binary.BigEndian.AppendUint64(b, uint64(size))
	return vfs.WithCRC(binary.BigEndian.AppendUint32(b, sum))
}

func decodeCkptHead(b []byte, index dfs.Index) (size int64, sum uint32, err error) {
	body, err := vfs.CheckCRC(b)
	if err != nil {
		return 0, 0, err
	}
	if len(b) != ckptHeadSize || string(body[:8]) != ckptMagic {
		return 0, 0, dfserr.Errorf(dfserr.ErrFormat, "begins with %.8q", b)
	}
	size = int64(binary.BigEndian.Uint64(body[16:]))
	if got := binary.BigEndian.Uint64(body[8:]); got != uint64(index) || size < 0 {
		return 0, 0, dfserr.Errorf(dfserr.ErrCorrupt, "is of index %d with %d bytes", got, size)
	}
	return size, binary.BigEndian.Uint32(body[24:]), nil
}

// writeCheckpoint streams the state as of index into a file that supersedes older checkpoints once
// it is durable, and returns its size. After ErrDiskFailed the node must not write any more. After
// any other error the partial file has been removed.
func (s *snapshotStore) writeCheckpoint(index dfs.Index) (size int64, err error) {
	s.mu.Lock()
	expected := s.ckptBytes
	s.mu.Unlock()
	if err := s.checkSpace(expected + checkpointStep); err != nil {
		return 0, err
	}
	name := fileName(ckptPrefix, uint64(index))
	tmp := path.Join(s.dir, name+tmpSuffix)
	f, err := s.fs.OpenFile(tmp, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return 0, checkpointError(err)
	}
	w := &fileWriter{f: f, off: ckptHeadSize, step: func(took time.Duration) error {
		rest := time.NewTimer(took)
		defer rest.Stop()
		select {
		case <-rest.C:
			return s.checkSpace(2 * checkpointStep)
		case <-s.ctx.Done():
			return s.ctx.Err()
		}
	}}
	buf := bufio.NewWriterSize(w, 256<<10)
	err = s.state.WriteStream(s.ctx, index, buf)
	if err == nil {
		err = buf.Flush()
	}
	if err == nil {
		_, werr := f.WriteAt(encodeCkptHead(index, w.off-ckptHeadSize, w.sum), 0)
		w.keepError(werr)
		if w.err == nil {
			w.keepError(f.Sync())
		}
	}
	w.keepError(f.Close())
	if w.err == nil && err == nil {
		w.keepError(s.fs.Rename(tmp, path.Join(s.dir, name)))
		if w.err == nil {
			w.keepError(s.fs.SyncDir(s.dir))
		}
	}
	if w.err != nil {
		err = checkpointError(w.err)
	}
	if err != nil {
		if dfserr.Sentinel(err) != dfserr.ErrDiskFailed {
			if failed := s.remove(name + tmpSuffix); failed != nil {
				err = failed
			}
		}
		return 0, fmt.Errorf("checkpoint of index %d: %w", index, err)
	}
	s.logger.Info("wrote a checkpoint", "index", index, "bytes", w.off)
	return w.off, nil
}

// checkpointError wraps a disk error in ErrNoSpace or ErrDiskFailed.
func checkpointError(err error) error {
	if vfs.IsNoSpace(err) {
		return dfserr.Errorf(dfserr.ErrNoSpace, "checkpoint: %v", err)
	}
	return dfserr.Errorf(dfserr.ErrDiskFailed, "checkpoint: %v", err)
}

// checkpointStep is how much of a checkpoint is written at a time. Each step is synced before the
// next, so that a log append never waits behind more than one step, and is followed by a pause as
// long as it took.
const checkpointStep = 4 << 20

// fileWriter writes a file sequentially in steps, computes its checksum, and keeps the first disk
// error.
type fileWriter struct {
	f       vfs.File
	off     int64
	sum     uint32
	err     error
	step    func(took time.Duration) error // called between steps; an error aborts the write
	pending int64                          // written since the last step
	began   time.Time                      // start of the current step
}

func (w *fileWriter) keepError(err error) {
	if w.err == nil {
		w.err = err
	}
}

func (w *fileWriter) Write(p []byte) (int, error) {
	if w.began.IsZero() {
		w.began = time.Now()
	}
	n, err := w.f.WriteAt(p, w.off)
	w.keepError(err)
	w.off += int64(n)
	w.sum = dfs.UpdateCRC(w.sum, p[:n])
	if w.pending += int64(n); err != nil || w.pending < checkpointStep {
		return n, err
	}
	if err := w.f.Sync(); err != nil {
		w.keepError(err)
		return n, err
	}
	err = w.step(time.Since(w.began))
	w.pending, w.began = 0, time.Now()
	return n, err
}

// openCheckpoint verifies the newest checkpoint and returns its stream.
func (s *snapshotStore) openCheckpoint(ctx context.Context) (dfs.Index, io.ReadCloser, error) {
	index := s.checkpointOnDisk()
	name := path.Join(s.dir, fileName(ckptPrefix, uint64(index)))
	f, err := s.fs.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return 0, nil, dfserr.Errorf(dfserr.ErrDiskFailed, "checkpoint: %v", err)
	}
	head := make([]byte, ckptHeadSize)
	if _, err = f.ReadAt(head, 0); err != nil && !errors.Is(err, io.EOF) {
		return 0, nil, errors.Join(dfserr.Errorf(dfserr.ErrDiskFailed, "checkpoint: %v", err), f.Close())
	}
	size, sum, err := decodeCkptHead(head, index)
	if err == nil {
		h := dfs.NewCRC()
		_, err = io.Copy(h, &ctxReader{ctx, &fileReader{f: f, off: ckptHeadSize, size: ckptHeadSize + size}})
		if err == nil && h.Sum32() != sum {
			err = dfserr.Errorf(dfserr.ErrCorrupt, "stream has CRC %08x, but the stored value is %08x", h.Sum32(), sum)
		}
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = dfserr.Errorf(dfserr.ErrCorrupt, "shorter than the %d bytes it announces", size)
		}
	}
	if err != nil {
		return 0, nil, errors.Join(fmt.Errorf("checkpoint %s: %w", name, err), f.Close())
	}
	return index, &fileReader{f: f, off: ckptHeadSize, size: ckptHeadSize + size}, nil
}

// ctxReader stops reading when ctx ends.
type ctxReader struct {
	ctx context.Context
	r   io.Reader
}

func (c *ctxReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}

// readCloser is a Reader with the Closer of what it reads.
type readCloser struct {
	io.Reader
	io.Closer
}

// checkpointOnDisk returns the index of the newest checkpoint, or 0 if there is none, even if
// checkpoints are disabled.
func (s *snapshotStore) checkpointOnDisk() dfs.Index {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.checkpoint
}
