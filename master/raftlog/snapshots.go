package raftlog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// snapshotStore implements raft.SnapshotStore. Directory snap contains
//
//	rec-<index>    a snapshot's record: Raft's metadata, and which index of the state it stands for
//	recv-<index>   marks a snapshot from the leader until the state has it; see sink. It is empty,
//	               except that earlier releases stored the stream in it.
//	ckpt-<index>   the newest checkpoint: the state's stream as of that index
//
// and *.tmp files that are being written. A local snapshot is only a record; for a follower it is
// streamed from State, where its index is pinned. The store is safe for concurrent use.
type snapshotStore struct {
	fs         vfs.FS
	dir        string
	state      State
	latch      *latch
	logger     hclog.Logger
	every      int64 // bytes of log between checkpoints, negative for none
	checkSpace func(bytes int64) error
	log        *logCache

	ctx  context.Context // cancels streams that are being sent
	stop context.CancelFunc
	wg   sync.WaitGroup // the streaming goroutines

	finishing sync.Mutex // held while a snapshot is made the newest; acquired before mu

	mu         sync.Mutex
	records    []record      // ascending. Guarded by mu.
	staged     io.ReadCloser // the newest record's state until it is installed, or nil. Guarded by mu.
	pinned     dfs.Index     // pinned in state, 0 for none. Guarded by mu.
	checkpoint dfs.Index     // newest, 0 for none. Guarded by mu.
	ckptBytes  int64         // its size. Guarded by mu.
	logBytes   int64         // log.appended at the checkpoint's index; negative if that precedes the opening of the log. Guarded by mu.
	retryAt    time.Time     // earliest time of the next checkpoint. Guarded by mu.
}

// record is the metadata of one snapshot.
type record struct {
	index, term uint64 // Raft's index and term
	state       dfs.Index
	conf        []byte // raft.EncodeConfiguration
	confIndex   uint64
	received    bool  // it came from the leader
	size        int64 // size of the stream in recv-<index>
}

const (
	recordFileMagic = "dfsrsnp1"
	recordPrefix    = "rec-"
	receivedPrefix  = "recv-"
	ckptPrefix      = "ckpt-"
	tmpSuffix       = ".tmp"
	maxRecordFile   = 1 << 20
)

func fileName(prefix string, index uint64) string { return fmt.Sprintf("%s%020d", prefix, index) }

// parseName undoes fileName.
func parseName(name, prefix string) (uint64, bool) {
	digits, ok := strings.CutPrefix(name, prefix)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, err == nil && fileName(prefix, n) == name
}

// encode writes magic, index, term, state index, configuration index, size, received u8,
// configuration length u32, configuration, CRC32C.
func (r record) encode() []byte {
	b := []byte(recordFileMagic)
	for _, v := range []uint64{r.index, r.term, uint64(r.state), r.confIndex, uint64(r.size)} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	received := byte(0)
	if r.received {
		received = 1
	}
	return vfs.WithCRC(appendBytes(append(b, received), r.conf))
}

func decodeRecord(b []byte) (record, error) {
	b, err := vfs.CheckCRC(b)
	if err != nil {
		return record{}, err
	}
	const head = len(recordFileMagic) + 5*8 + 1
	if len(b) < head || string(b[:8]) != recordFileMagic {
		return record{}, dfserr.Errorf(dfserr.ErrFormat, "begins with %.8q", b)
	}
	u := func(i int) uint64 { return binary.BigEndian.Uint64(b[8+8*i:]) }
	r := record{index: u(0), term: u(1), state: dfs.Index(u(2)), confIndex: u(3), size: int64(u(4)), received: b[48] == 1}
	conf, rest, err := cutBytes(b[head:])
	if err != nil {
		return record{}, err
	}
	if len(rest) > 0 || r.index == 0 || uint64(r.state) > r.index || r.size < 0 || b[48] > 1 {
		return record{}, dfserr.Errorf(dfserr.ErrCorrupt, "snapshot record of index %d, state %d, size %d", r.index, r.state, r.size)
	}
	r.conf = slices.Clone(conf)
	return r, nil
}

// meta returns the record as Raft sees it.
func (r record) meta() *raft.SnapshotMeta {
	return &raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, ID: fileName(recordPrefix, r.index), Index: r.index, Term: r.term,
		Configuration: raft.DecodeConfiguration(r.conf), ConfigurationIndex: r.confIndex, Size: r.size,
	}
}

// openSnapshots reads dir/snap and removes what was never finished.
func openSnapshots(ctx context.Context, cfg Config, l *latch, log *logCache) (*snapshotStore, error) {
	s := &snapshotStore{
		fs: cfg.FS, dir: path.Join(cfg.Dir, "snap"), state: cfg.State, latch: l, logger: cfg.Logger, every: cfg.CheckpointBytes, checkSpace: cfg.CheckSpace, log: log,
	}
	s.ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx))
	if err := mkdirDurable(s.fs, s.dir); err != nil {
		return nil, err
	}
	if err := RemoveUnfinished(s.fs, cfg.Dir); err != nil {
		return nil, err
	}
	entries, err := s.fs.ReadDir(s.dir)
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrDiskFailed, "raft snapshots: %v", err)
	}
	for _, e := range entries {
		name := e.Name()
		if n, ok := parseName(name, recordPrefix); ok {
			if err := s.load(name, n); err != nil {
				return nil, err
			}
		} else if n, ok := parseName(name, ckptPrefix); ok {
			info, err := e.Info()
			if err != nil {
				return nil, dfserr.Errorf(dfserr.ErrDiskFailed, "raft snapshots: %v", err)
			}
			s.checkpoint, s.ckptBytes = dfs.Index(n), info.Size()
		} else if _, ok := parseName(name, receivedPrefix); !ok {
			return nil, dfserr.Errorf(dfserr.ErrFormat, "raft snapshots: unknown file %q", path.Join(s.dir, name))
		}
	}
	slices.SortFunc(s.records, func(a, b record) int {
		if a.index < b.index {
			return -1
		}
		return 1
	})
	s.logBytes = -log.sizeAfter(uint64(s.checkpoint))
	return s, nil
}

// RemoveUnfinished removes the unfinished files that a crash or a full disk has left in the
// directory of a Node that is not open. Open does the same; call this first to measure the free
// space.
func RemoveUnfinished(fsys vfs.FS, dir string) error {
	dir = path.Join(dir, "snap")
	entries, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return dfserr.Errorf(dfserr.ErrDiskFailed, "raft snapshots: %v", err)
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	for _, name := range unfinished(names) {
		if err := fsys.Remove(path.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return dfserr.Errorf(dfserr.ErrDiskFailed, "raft snapshots: %v", err)
		}
	}
	return nil
}

// Discard removes the log in a directory, and its snapshots. It must not be open.
func Discard(fsys vfs.FS, dir string) error {
	entries, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return dfserr.Errorf(dfserr.ErrDiskFailed, "raft log: %v", err)
	}
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		if e.IsDir() {
			err = Discard(fsys, name)
		} else {
			err = fsys.Remove(name)
		}
		if err != nil {
			return dfserr.Errorf(dfserr.ErrDiskFailed, "raft log: %v", err)
		}
	}
	if err := fsys.Remove(dir); err != nil {
		return dfserr.Errorf(dfserr.ErrDiskFailed, "raft log: %v", err)
	}
	return fsys.SyncDir(path.Dir(dir))
}

// unfinished returns the names of useless files: temporary files, streams without a record, and
// superseded checkpoints.
func unfinished(names []string) (out []string) {
	newest := uint64(0)
	for _, name := range names {
		n, _ := parseName(name, ckptPrefix)
		newest = max(newest, n)
	}
	for _, name := range names {
		n, received := parseName(name, receivedPrefix)
		c, ckpt := parseName(name, ckptPrefix)
		if strings.HasSuffix(name, tmpSuffix) || received && !slices.Contains(names, fileName(recordPrefix, n)) || ckpt && c < newest {
			out = append(out, name)
		}
	}
	return out
}

func (s *snapshotStore) load(name string, index uint64) error {
	b, err := readSmall(s.fs, path.Join(s.dir, name), maxRecordFile)
	if err != nil {
		return err
	}
	r, err := decodeRecord(b)
	if err == nil && r.index != index {
		err = dfserr.Errorf(dfserr.ErrCorrupt, "record is of index %d", r.index)
	}
	if err == nil {
		err = checkConfiguration(r.conf)
	}
	if err != nil {
		return fmt.Errorf("raft snapshot record %s: %w", path.Join(s.dir, name), err)
	}
	s.records = append(s.records, r)
	return nil
}

// checkConfiguration returns an error for input on which raft.DecodeConfiguration panics.
func checkConfiguration(b []byte) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = dfserr.Errorf(dfserr.ErrCorrupt, "configuration of %d bytes: %v", len(b), p)
		}
	}()
	_ = raft.DecodeConfiguration(b)
	return nil
}

// remove deletes a file in the directory. A crash may bring it back; Open deletes it again.
func (s *snapshotStore) remove(name string) error {
	if err := s.fs.Remove(path.Join(s.dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return dfserr.Errorf(dfserr.ErrDiskFailed, "raft snapshots: %v", err)
	}
	return nil
}

// newest returns the newest record.
func (s *snapshotStore) newest() (record, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.records) == 0 {
		return record{}, false
	}
	return s.records[len(s.records)-1], true
}

// checkpointIndex returns the index of the newest checkpoint, or 0 if there is none. The log must
// keep all later entries. If checkpoints are disabled, it returns the maximum index.
func (s *snapshotStore) checkpointIndex() uint64 {
	if s.every < 0 {
		return ^uint64(0)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return uint64(s.checkpoint)
}

// unpinned reports whether the newest record's state cannot be streamed, because its history was
// discarded across a restart.
func (s *snapshotStore) unpinned() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.records) > 0 && s.pinned == 0
}

// List returns the newest snapshot, or none.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	r, ok := s.newest()
	if !ok {
		return nil, nil
	}
	return []*raft.SnapshotMeta{r.meta()}, nil
}

// Create starts a snapshot. If Raft writes to the sink, it loads a stream from the leader.
// Otherwise it becomes a record of the local state.
func (s *snapshotStore) Create(
	_ raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if err := s.latch.err(); err != nil {
		return nil, err
	}
	return &sink{store: s, rec: record{index: index, term: term, conf: raft.EncodeConfiguration(conf), confIndex: confIndex}}, nil
}

// loaded records the state index that the newest snapshot produced. It is below Raft's index if the
// last entries were not commands, such as a membership change.
func (s *snapshotStore) loaded(state dfs.Index) error {
	s.mu.Lock()
	r := &s.records[len(s.records)-1]
	same := r.state == state
	r.state = state
	b, name := r.encode(), fileName(recordPrefix, r.index)
	s.mu.Unlock()
	if same {
		return nil
	}
	return writeDurable(s.fs, s.dir, name, b)
}

// finishSnapshot runs once the state includes the newest record's index. It pins that index and
// removes the superseded files.
func (s *snapshotStore) finishSnapshot() error {
	s.mu.Lock()
	if len(s.records) == 0 {
		s.mu.Unlock()
		return nil
	}
	newest := s.records[len(s.records)-1]
	old := s.records[:len(s.records)-1]
	s.records = []record{newest}
	unpin := s.pinned
	s.pinned = 0
	s.mu.Unlock()
	if err := s.state.Pin(newest.state); err != nil {
		// History below the state's floor cannot be streamed; a follower that needs it waits for
		// the next snapshot.
		s.logger.Warn("cannot pin the state of the newest snapshot", "index", newest.state, "error", err)
	} else {
		s.mu.Lock()
		s.pinned = newest.state
		s.mu.Unlock()
	}
	if unpin != 0 {
		s.state.Unpin(unpin)
	}
	for _, r := range old {
		if err := errors.Join(s.remove(fileName(recordPrefix, r.index)), s.remove(fileName(receivedPrefix, r.index))); err != nil {
			return err
		}
	}
	if !newest.received {
		return nil
	}
	if err := s.remove(fileName(receivedPrefix, newest.index)); err != nil {
		return err
	}
	if err := s.fs.SyncDir(s.dir); err != nil { // an acknowledged snapshot must never be dropped
		return dfserr.Errorf(dfserr.ErrDiskFailed, "raft snapshots: %v", err)
	}
	return nil
}

// dropReceived removes the newest record, whose state was not installed.
func (s *snapshotStore) dropReceived() error {
	s.mu.Lock()
	n := len(s.records)
	if n == 0 || !s.records[n-1].received {
		s.mu.Unlock()
		return nil
	}
	r := s.records[n-1]
	s.records = s.records[:n-1]
	s.mu.Unlock()
	err := errors.Join(s.remove(fileName(recordPrefix, r.index)), s.remove(fileName(receivedPrefix, r.index)))
	if err == nil {
		if err = s.fs.SyncDir(s.dir); err != nil {
			err = dfserr.Errorf(dfserr.ErrDiskFailed, "raft snapshots: %v", err)
		}
	}
	return s.latch.fail(err)
}

// Open returns the snapshot's stream: the received file if it still exists, and otherwise a stream
// from the state.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	r, ok := s.newest()
	if !ok || fileName(recordPrefix, r.index) != id {
		return nil, nil, dfserr.Errorf(dfserr.ErrNotExist, "snapshot %q", id)
	}
	if r.received {
		in, err := s.openReceived(r)
		if err == nil {
			return r.meta(), in, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return nil, nil, err
		}
	}
	return s.stream(r)
}

// openReceived returns the stream of a snapshot from the leader, or fs.ErrNotExist if the file was
// removed after its installation.
func (s *snapshotStore) openReceived(r record) (io.ReadCloser, error) {
	f, err := s.fs.OpenFile(path.Join(s.dir, fileName(receivedPrefix, r.index)), os.O_RDONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrDiskFailed, "open snapshot: %v", err)
	}
	return &fileReader{f: f, size: r.size}, nil
}

// stream streams the state as of a record. Raft announces the size first, so the stream is
// padded with zeros to the size that State predicts.
func (s *snapshotStore) stream(r record) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if uint64(r.state) != r.index && r.state == 0 {
		return nil, nil, dfserr.Errorf(dfserr.ErrNotExist, "snapshot of index %d has no state", r.index)
	}
	var err error
	if r.size, err = s.state.StreamSize(s.ctx, r.state); err != nil {
		return nil, nil, fmt.Errorf("measure snapshot of index %d: %w", r.index, err)
	}
	pr, pw := io.Pipe()
	s.wg.Go(func() {
		var sent counter
		err := s.state.WriteStream(s.ctx, r.state, io.MultiWriter(pw, &sent))
		if err == nil && sent.n < r.size {
			_, err = pw.Write(make([]byte, r.size-sent.n))
		}
		_ = pw.CloseWithError(err) // always nil
	})
	return r.meta(), pr, nil
}

// close ends streams and waits for them.
func (s *snapshotStore) close() {
	s.stop()
	s.wg.Wait()
	if err := s.swapStaged(nil).Close(); err != nil {
		s.logger.Warn("cannot remove a snapshot from the leader until the next start", "error", err)
	}
	s.mu.Lock()
	unpin := s.pinned
	s.pinned = 0
	s.mu.Unlock()
	if unpin != 0 {
		s.state.Unpin(unpin)
	}
}

// counter counts what is written to it.
type counter struct{ n int64 }

func (c *counter) Write(p []byte) (int, error) {
	c.n += int64(len(p))
	return len(p), nil
}

// fileReader reads a file front to back. It belongs to one goroutine.
type fileReader struct {
	f         vfs.File
	off, size int64
}

func (r *fileReader) Read(p []byte) (int, error) {
	if r.off >= r.size {
		return 0, io.EOF
	}
	n, err := r.f.ReadAt(p[:min(int64(len(p)), r.size-r.off)], r.off)
	r.off += int64(n)
	if errors.Is(err, io.EOF) {
		err = nil
		if n == 0 {
			err = io.ErrUnexpectedEOF
		}
	}
	return n, err
}

func (r *fileReader) Close() error { return r.f.Close() }
