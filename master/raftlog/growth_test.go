package raftlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// newestOnly is a state whose snapshots hold only the newest entry, so they stay small.
type newestOnly struct{ *listState }

func (s newestOnly) WriteStream(_ context.Context, index dfs.Index, w io.Writer) error {
	list := s.upTo(index)
	_, err := io.WriteString(w, list[len(list)-1].data)
	return err
}

// sizes returns how many bytes the files of a disk take, in the log and in all.
func sizes(t *testing.T, fsys vfs.FS) (log, all int64) {
	t.Helper()
	for _, name := range listFiles(t, fsys, ".") {
		info, err := fsys.Stat(name)
		if err != nil {
			continue // removed meanwhile
		}
		all += info.Size()
		if strings.HasPrefix(name, "log/") {
			log += info.Size()
		}
	}
	return log, all
}

// eventually polls until the node's background loops make ok true.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for began := time.Now(); !ok(); time.Sleep(time.Millisecond) {
		if time.Since(began) > groupTimeout {
			t.Fatalf("never: %s", what)
		}
	}
}

// TestLogStaysInProportion proposes a few large entries. Their size, not their number, triggers the
// truncation of the log.
func TestLogStaysInProportion(t *testing.T) {
	fsys, state := vfstest.NewMem(), newListState()
	cfg := config(fsys, state, newPipes().host("a"))
	cfg.State = newestOnly{state}
	cfg.SnapshotInterval, cfg.CheckpointBytes, cfg.SegmentBytes = time.Millisecond, 4<<20, 1<<20
	n := open(t, cfg)
	defer n.Close()
	entry := strings.Repeat("x", 512<<10)
	for i := range 60 {
		propose(t, n, fmt.Sprint(i, entry))
		eventually(t, "the log is short", func() bool {
			log, _ := sizes(t, fsys)
			return log < 7<<20
		})
	}
	if _, all := sizes(t, fsys); all > 9<<20 {
		t.Fatalf("%d bytes on the disk", all)
	}
}

// TestCheckpointOutgrown: a checkpoint comes only when the log has grown as large as the last one.
func TestCheckpointOutgrown(t *testing.T) {
	fsys, state := vfstest.NewMem(), newListState()
	cfg := config(fsys, state, newPipes().host("a"))
	cfg.CheckpointBytes = 10 << 10
	n := open(t, cfg)
	defer n.Close()
	var at []int64
	last := dfs.Index(0)
	for i := range 200 { // the state holds all entries, so each checkpoint is as large as the log from the beginning
		propose(t, n, fmt.Sprint(i, strings.Repeat("x", 1000)))
		must(t, n.Snapshot(t.Context()))
		if now := n.snaps.checkpointOnDisk(); now != last {
			last = now
			at = append(at, n.snaps.ckptBytes>>10)
		}
	}
	if len(at) < 4 || len(at) > 6 {
		t.Fatalf("checkpoints of %d KiB", at)
	}
}

// TestCheckpointWithoutSpace checks that a lack of free space before or during a checkpoint
// postpones it. The node keeps running, and writes the checkpoint after a restart.
func TestCheckpointWithoutSpace(t *testing.T) {
	for _, where := range []string{"before", "create", "write", "sync"} {
		t.Run(where, func(t *testing.T) {
			disk, state := vfstest.NewInject(vfstest.NewMem()), newListState()
			cfg := config(disk, state, newPipes().host("a"))
			tune(&cfg)
			full := true
			cfg.CheckSpace = func(int64) error {
				if full && where == "before" {
					return dfserr.Errorf(dfserr.ErrNoSpace, "full")
				}
				return nil
			}
			disk.SetFaults(func(op vfstest.Op) *vfstest.Fault {
				if strings.Contains(op.Name, ckptPrefix) && string(op.Kind) == where {
					return &vfstest.Fault{Err: vfstest.NoSpace, Short: true}
				}
				return nil
			})
			n := open(t, cfg)
			for i := range 40 {
				propose(t, n, fmt.Sprint(i, strings.Repeat("x", 50)))
			}
			must(t, n.Snapshot(t.Context()))
			if n.Err() != nil || n.snaps.checkpointOnDisk() != 0 {
				t.Fatalf("failed: %v, checkpoint of %d", n.Err(), n.snaps.checkpointOnDisk())
			}
			if first, _ := n.log.FirstIndex(); first != 1 {
				t.Fatalf("the log begins at %d without a checkpoint", first)
			}
			for _, name := range listFiles(t, disk, "snap") {
				if strings.Contains(name, ckptPrefix) {
					t.Errorf("left %s", name)
				}
			}
			must(t, n.Close())
			full = false
			disk.SetFaults(nil)
			n = open(t, cfg)
			defer n.Close()
			propose(t, n, "more")
			must(t, n.Snapshot(t.Context()))
			if first, _ := n.log.FirstIndex(); first == 1 || n.snaps.checkpointOnDisk() == 0 {
				t.Fatalf("the log begins at %d, the checkpoint is of %d", first, n.snaps.checkpointOnDisk())
			}
		})
	}
}

// slowState never finishes writing its snapshot.
type slowState struct {
	*listState
	begun chan struct{}
}

func (s slowState) WriteStream(ctx context.Context, _ dfs.Index, _ io.Writer) error {
	close(s.begun)
	<-ctx.Done()
	return ctx.Err()
}

func TestCloseEndsACheckpoint(t *testing.T) {
	state := slowState{newListState(), make(chan struct{})}
	cfg := config(vfstest.NewMem(), state.listState, newPipes().host("a"))
	tune(&cfg)
	cfg.State, cfg.CheckpointBytes, cfg.SnapshotInterval = state, 1, time.Millisecond
	n := open(t, cfg)
	propose(t, n, "x")
	<-state.begun
	closed := make(chan error, 1)
	go func() { closed <- n.Close() }()
	select {
	case err := <-closed:
		must(t, err)
	case <-time.After(groupTimeout):
		t.Fatal("waits for the checkpoint")
	}
}

// TestSnapshotDuringReplay requests a snapshot while the state from the previous process is ahead
// of Raft's replay. If it were recorded under Raft's index, the next start would mistake it for
// lost data.
func TestSnapshotDuringReplay(t *testing.T) {
	state := newListState()
	cfg := config(vfstest.NewMem(), state, newPipes().host("a"))
	n := open(t, cfg)
	for i := range 9 {
		propose(t, n, fmt.Sprint(i))
	}
	must(t, n.Close())
	m := &stateMachine{cfg: cfg, latch: n.latch}
	entries := make([]*raft.Log, 0, 9)
	for _, a := range state.list {
		entries = append(entries, &raft.Log{Index: uint64(a.index), Type: raft.LogCommand})
	}
	for i := range entries {
		if _, err := m.Snapshot(); !errors.Is(err, dfserr.ErrUnavailable) {
			t.Fatalf("a snapshot after %d of %d entries: %v", i, len(entries), err)
		}
		m.ApplyBatch(entries[i : i+1])
	}
	s, err := m.Snapshot()
	must(t, err)
	s.Release()
	// And a node that has a snapshot and nothing to replay gives one at once.
	n = open(t, cfg)
	defer n.Close()
	must(t, n.Snapshot(t.Context()))
	if rec, ok := n.snaps.newest(); !ok || rec.state != state.Applied() {
		t.Fatalf("recorded state %d, it is at %d", rec.state, state.Applied())
	}
}

func TestNewestEntriesInMemory(t *testing.T) {
	segments, err := openLog(vfstest.NewMem(), "", 64<<20, newLatch(testLogger()), testLogger())
	must(t, err)
	c := &logCache{segmentLog: segments}
	defer c.close()
	conf := func(ids ...raft.ServerID) []byte {
		var out raft.Configuration
		for _, id := range ids {
			out.Servers = append(out.Servers, raft.Server{ID: id})
		}
		return raft.EncodeConfiguration(out)
	}
	next := uint64(0)
	add := func(kind raft.LogType, data []byte) {
		next++
		must(t, c.StoreLog(&raft.Log{Index: next, Type: kind, Data: data}))
	}
	big := make([]byte, 1<<20)
	add(raft.LogConfiguration, conf("a"))
	add(raft.LogCommand, big)
	if len(c.newest) != 0 {
		t.Fatalf("a lone voter keeps %d entries", len(c.newest))
	}
	add(raft.LogConfiguration, conf("a", "b"))
	for i := range 30 {
		big[0] = byte(i)
		add(raft.LogCommand, slices.Clone(big))
	}
	if c.bytes > logCacheBytes || len(c.newest) != 7 {
		t.Fatalf("keeps %d entries with %d bytes", len(c.newest), c.bytes)
	}
	for i := range uint64(30) {
		var l raft.Log
		must(t, c.GetLog(next-i, &l))
		if l.Index != next-i || l.Data[0] != byte(29-i) {
			t.Fatalf("entry %d is %d with %d", next-i, l.Index, l.Data[0])
		}
	}
	must(t, c.DeleteRange(next-2, next))
	next -= 3
	add(raft.LogCommand, []byte("instead"))
	var l raft.Log
	must(t, c.GetLog(next, &l))
	if string(l.Data) != "instead" {
		t.Fatalf("entry %d is %.10q", next, l.Data)
	}
	add(raft.LogConfiguration, conf("a"))
	if len(c.newest) != 0 {
		t.Fatal("keeps entries for followers that have gone")
	}
	must(t, c.DeleteRange(next, next))
	if c.singleServer.Load() {
		t.Fatal("the configuration was taken back, and followers are not served")
	}
}

func TestUnfinished(t *testing.T) {
	name := fileName
	got := unfinished([]string{
		name(ckptPrefix, 5), name(ckptPrefix, 9), name(ckptPrefix, 12) + tmpSuffix, name(receivedPrefix, 3), name(receivedPrefix, 7),
		name(recordPrefix, 7), name(recordPrefix, 8) + tmpSuffix, "something else",
	})
	want := []string{name(ckptPrefix, 5), name(ckptPrefix, 12) + tmpSuffix, name(receivedPrefix, 3), name(recordPrefix, 8) + tmpSuffix}
	if !slices.Equal(got, want) {
		t.Fatalf("%q, want %q", got, want)
	}
}

// TestSnapshotWhileClosing checks that Snapshot may be called concurrently with Close.
func TestSnapshotWhileClosing(t *testing.T) {
	for range 20 {
		n := open(t, config(vfstest.NewMem(), newListState(), newPipes().host("a")))
		propose(t, n, "entry")
		var asking sync.WaitGroup
		for range 4 {
			asking.Go(func() {
				for {
					if err := n.Snapshot(context.Background()); errors.Is(err, dfserr.ErrUnavailable) {
						return
					} else if err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		must(t, n.Close())
		asking.Wait()
	}
}
