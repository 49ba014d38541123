package chunkio

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/fdpass"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// deletedChunk is one whose log has been deleted.
const deletedChunk = 99

// logsOf returns an IO and a server on this host whose logs are all there and empty, but for that
// of deletedChunk.
func logsOf(t *testing.T) (*IO, *server) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "s")
	passer, err := fdpass.Listen(path, func(chunk dfs.ChunkID, _ uint64) (*os.File, error) {
		switch chunk {
		case 0:
			return nil, dfserr.ErrNotExist
		case deletedChunk:
			f, err := os.CreateTemp(t.TempDir(), "")
			if err == nil {
				err = os.Remove(f.Name())
			}
			return f, err
		}
		return os.Open(os.DevNull)
	})
	if err != nil {
		t.Fatal(err)
	}
	x := New(Config{Local: true})
	t.Cleanup(func() {
		x.Close()
		if n := x.logs.open(); n != 0 {
			t.Errorf("%d logs are open after Close", n)
		}
		if err := passer.Close(); err != nil {
			t.Error(err)
		}
	})
	s := x.server(7)
	process := passer.Process()
	s.socket.learn(&dfsv1.ReadPlanReply{Process: process[:], Socket: path})
	return x, s
}

func TestLogs(t *testing.T) {
	suite.Need(t, suite.Native)
	x, s := logsOf(t)
	ctx := context.Background()
	get := func(log uint64) *os.File {
		t.Helper()
		f, err := x.logs.get(ctx, logKey{7, 1, log}, s)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	// Many at once get one descriptor.
	var wg sync.WaitGroup
	for range 16 {
		wg.Go(func() { get(1) })
	}
	wg.Wait()
	if n := x.LocalReads(); n.Opened != 1 || n.Open != 1 {
		t.Fatalf("%+v", n)
	}
	// The number is bounded, and those unused for longest go.
	first := get(1)
	for log := uint64(2); log < maxLogs+10; log++ {
		get(log)
		get(1)
	}
	if n := x.logs.open(); n != maxLogs {
		t.Fatalf("%d are open", n)
	}
	if f := get(1); f != first {
		t.Fatal("the one in use was closed")
	}
	// An idle log is closed, and reopened when it is needed.
	if x.logs.closeUnused(time.Now()) {
		t.Fatalf("%d are left", x.logs.open())
	}
	if _, err := first.Stat(); !errors.Is(err, os.ErrClosed) {
		t.Fatalf("an idle one: %v", err)
	}
	before := x.LocalReads().Opened
	get(1)
	x.logs.drop(logKey{7, 1, 1})
	get(1)
	if n := x.LocalReads(); n.Opened != before+2 || n.Open != 1 {
		t.Fatalf("%+v", n)
	}
	if _, err := x.logs.get(ctx, logKey{7, deletedChunk, 1}, s); err != nil {
		t.Fatal(err)
	}
	x.logs.closeUnused(time.Now().Add(-logIdle))
	if x.logs.open() != 1 {
		t.Fatalf("%d are open: want the one in use, and not the one that was deleted, which takes space", x.logs.open())
	}
}

// TestLogsFail: a failure of a server's socket suspends local reads for a while, but a missing log
// does not.
func TestLogsFail(t *testing.T) {
	x, s := logsOf(t)
	if _, err := x.logs.get(context.Background(), logKey{7, 0, 1}, s); !errors.Is(err, dfserr.ErrNotExist) || !s.socket.usable(time.Now()) {
		t.Errorf("no such log: %v", err)
	}
	s.socket.learn(&dfsv1.ReadPlanReply{Process: make([]byte, 16), Socket: s.socket.path})
	if _, err := x.logs.get(context.Background(), logKey{7, 1, 1}, s); !errors.Is(err, dfserr.ErrWrongCluster) || s.socket.usable(time.Now()) {
		t.Errorf("another process: %v", err)
	}
	if !s.socket.usable(time.Now().Add(remoteBackoff)) {
		t.Error("it is not asked again")
	}
	if x.logs.open() != 0 {
		t.Errorf("%d are open", x.logs.open())
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := x.logs.get(ctx, logKey{7, 1, 2}, s); err == nil {
		t.Error("got a log without time")
	}
}

// Plans that do not match the request are rejected before they are used.
func TestPlanValid(t *testing.T) {
	extent := func(off, n, at int64, before, after uint32) *dfsv1.PlannedExtent {
		return &dfsv1.PlannedExtent{Offset: off, Length: n, LogOffset: at, Before: before, After: after}
	}
	base := func() *plan {
		return &plan{
			off: 100, len: 9000, chunkLength: 20_000, crcs: make([]uint32, 3),
			extents: []*dfsv1.PlannedExtent{extent(100, 8000, 64, 100, 92), extent(9000, 100, 9000, 808, 0)},
		}
	}
	p := base()
	if !p.valid(9000) {
		t.Fatal("a good plan is refused")
	}
	for name, spoil := range map[string]func(*plan){
		"longer than asked":  func(p *plan) { p.len = 9001 },
		"negative":           func(p *plan) { p.len = -1 },
		"nothing":            func(p *plan) { p.len, p.extents, p.crcs = 0, nil, nil },
		"too few checksums":  func(p *plan) { p.crcs = p.crcs[:2] },
		"too many":           func(p *plan) { p.crcs = append(p.crcs, 1) },
		"before the range":   func(p *plan) { p.extents[0].Offset, p.extents[0].Before = 99, 99 },
		"behind it":          func(p *plan) { p.extents[1].Length = 101 },
		"overlap":            func(p *plan) { p.extents[1].Offset = 8099 },
		"empty extent":       func(p *plan) { p.extents[1].Length = 0 },
		"endless extent":     func(p *plan) { p.extents[1].Length = 1 << 62; p.extents[1].Offset = 1 << 62 },
		"negative place":     func(p *plan) { p.extents[1].LogOffset = -1 },
		"before the block":   func(p *plan) { p.extents[0].Before = 101 },
		"behind the block":   func(p *plan) { p.extents[0].After = 93 },
		"before it by a lot": func(p *plan) { p.extents[0].Before = 1 << 31 },
	} {
		p := base()
		spoil(p)
		if p.valid(9000) {
			t.Errorf("%s is accepted", name)
		}
	}
}
