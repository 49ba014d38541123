package chunkserver

import (
	"bytes"
	"errors"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/fdpass"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
	dfsv1 "dfs/proto/dfs/v1"
)

// onRealDisks gives each node a directory for its disk.
func onRealDisks(t *testing.T) func(*Config) {
	dir := t.TempDir()
	return func(c *Config) {
		path := filepath.Join(dir, c.Disks[0].Name)
		if err := vfs.MkdirAll(rootOf(t, dir), c.Disks[0].Name, 0o755); err != nil {
			t.Fatal(err)
		}
		c.Disks[0].FS = rootOf(t, path)
	}
}

func rootOf(t *testing.T, dir string) *vfs.Disk {
	t.Helper()
	d, err := vfs.OS(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d
}

// planned reads by a plan of a node, as a client on its host does.
func planned(nd *node, v uint64, off, n int64) ([]byte, *dfsv1.ReadPlanReply, error) {
	s := nd.srv()
	p, err := s.plan(s.ctx, &dfsv1.ReadPlanRequest{Chunk: testChunk, Version: v, Offset: off, Length: n})
	if err != nil {
		return nil, nil, err
	}
	f, err := s.openLog(testChunk, p.GetLog())
	if err != nil {
		return nil, nil, err
	}
	defer f.Close()
	out := make([]byte, p.GetLength())
	crcs := p.GetCrcs()
	for _, e := range p.GetExtents() {
		b := make([]byte, int64(e.GetBefore())+e.GetLength()+int64(e.GetAfter()))
		if _, err := f.ReadAt(b, e.GetLogOffset()); err != nil {
			return nil, nil, err
		}
		for _, crc := range dfs.BlockCRCs(e.GetOffset()-int64(e.GetBefore()), b) {
			if crcs[0] != crc {
				return nil, nil, dfserr.Errorf(dfserr.ErrCorrupt, "extent %v", e)
			}
			crcs = crcs[1:]
		}
		copy(out[e.GetOffset()-off:], b[e.GetBefore():][:e.GetLength()])
	}
	return out, p, nil
}

// TestDirtyPlans is TestDirtyReads for plans: a replica plans only what is committed by then.
func TestDirtyPlans(t *testing.T) {
	inBubble(t, 3, onRealDisks(t), func(w *world) {
		must := func(nd *node, v uint64, want []byte) {
			t.Helper()
			if got, _, err := planned(nd, v, 0, int64(len(want))); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s plans %.20q, %v, want %.20q", nd.host, got, err, want)
			}
		}
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.retry(0, text(1, 1000), 9, 1)
		for _, nd := range w.nodes {
			must(nd, v, text(1, 1000))
		}
		wr := w.writer(w.nodes[0])
		w.net.SetDelay("cs1", "cs3", 200*time.Millisecond)
		start := time.Now()
		ch := wr.send(writeHeader(testChunk, v, 0, text(2, 1500), 9, 2), text(2, 1500))
		synctest.Wait()
		must(w.nodes[2], v, text(1, 1000)) // not there yet
		if took := time.Since(start); took >= 200*time.Millisecond {
			t.Fatalf("the plan of clean bytes took %v", took)
		}
		var wg sync.WaitGroup
		for _, nd := range w.nodes[:2] {
			wg.Go(func() {
				must(nd, v, text(2, 1500))
				if took := time.Since(start); took < 200*time.Millisecond {
					t.Errorf("%s planned bytes after %v, before they were committed", nd.host, took)
				}
			})
		}
		wg.Wait()
		if _, err := answer(ch); err != nil {
			t.Fatal(err)
		}
		// A range in front of an uncommitted write is planned at once, and ends where the committed
		// chunk does.
		w.net.SetDelay("cs1", "cs3", time.Second)
		ch = wr.send(writeHeader(testChunk, v, 5000, text(3, 10), 9, 3), text(3, 10))
		synctest.Wait()
		start = time.Now()
		got, p, err := planned(w.nodes[0], v, 0, 1500)
		if err != nil || !bytes.Equal(got, text(2, 1500)) || p.GetChunkLength() != 1500 || time.Since(start) > 100*time.Millisecond {
			t.Fatalf("plan beside a write: %d bytes, %v, after %v", len(got), err, time.Since(start))
		}
		if got, p, err := planned(w.nodes[0], v, 0, 8000); err != nil || len(got) != 5010 ||
			p.GetChunkLength() != 5010 || time.Since(start) < 900*time.Millisecond {
			t.Fatalf("plan past the end beside a write: %d bytes, %v, after %v", len(got), err, time.Since(start))
		}
		if _, err := answer(ch); err != nil {
			t.Fatal(err)
		}
	})
}

// TestPlanNeedsValidView: neither a removed replica nor a server without a serving lease returns
// plans.
func TestPlanNeedsValidView(t *testing.T) {
	inBubble(t, 3, onRealDisks(t), func(w *world) {
		v := w.master.configure(testChunk, nil, w.nodes...).GetVersion()
		w.retry(0, text(1, 1000), 9, 1)
		if _, _, err := planned(w.nodes[2], v, 0, 1000); err != nil {
			t.Fatal(err)
		}
		if _, _, err := planned(w.nodes[2], v+1, 0, 1000); !errors.Is(err, dfserr.ErrStaleVersion) {
			t.Fatalf("a version to come: %v", err)
		}
		w.master.configure(testChunk, nil, w.nodes[0], w.nodes[1])
		w.retry(0, text(2, 1000), 9, 2)
		if _, _, err := planned(w.nodes[2], v, 0, 1000); !errors.Is(err, dfserr.ErrStaleVersion) {
			t.Fatalf("a replica that was left out: %v", err)
		}
		v = w.master.config(testChunk).GetVersion()
		if got, _, err := planned(w.nodes[1], v, 0, 1000); err != nil || !bytes.Equal(got, text(2, 1000)) {
			t.Fatal(err)
		}
		w.net.Cut(w.nodes[1].host, "master")
		time.Sleep(2 * testLease)
		if _, _, err := planned(w.nodes[1], v, 0, 1000); err == nil {
			t.Fatal("a server without a serving lease plans")
		}
		for _, r := range []*dfsv1.ReadPlanRequest{{Chunk: testChunk, Offset: -1, Length: 1}, {Chunk: testChunk, Length: dfs.MaxChunkSize + 1}, {Length: 1}} {
			if _, err := w.nodes[0].srv().plan(w.ctx, r); !errors.Is(err, dfserr.ErrInvalid) {
				t.Errorf("%v: %v", r, err)
			}
		}
	})
}

// TestPlanReportsSocket: without a socket ReadPlan is unsupported. With one, it returns the
// socket's path to clients that do not know it.
func TestPlanReportsSocket(t *testing.T) {
	suite.Long(t)
	w := newWorld(t, 1, func(c *Config) {
		onRealDisks(t)(c)
		c.LocalSocket = filepath.Join(t.TempDir(), "s")
	})
	defer w.close()
	nd := w.nodes[0]
	v := w.master.configure(testChunk, nil, nd).GetVersion()
	w.master.minimum = 1
	w.retry(0, text(1, 1000), 9, 1)
	ask := func(process []byte) *dfsv1.ReadPlanReply {
		t.Helper()
		p, err := w.client(nd).ReadPlan(w.ctx, &dfsv1.ReadPlanRequest{Chunk: testChunk, Version: v, Length: 1000, Process: process})
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	for _, process := range [][]byte{nil, {1}, make([]byte, 16)} {
		p := ask(process)
		f, err := fdpass.Get(w.ctx, p.GetSocket(), processFrom(p.GetProcess()), testChunk, p.GetLog())
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
	if again := ask(ask(nil).GetProcess()); again.GetProcess() != nil || again.GetSocket() != "" {
		t.Errorf("a client that knows the process is told %q", again.GetSocket())
	}
	if plans, logs := nd.srv().LocalReads(); plans != 5 || logs != 3 {
		t.Errorf("%d plans, %d logs", plans, logs)
	}
	if _, err := nd.srv().openLog(testChunk+1, 1); !errors.Is(err, dfserr.ErrNotExist) {
		t.Errorf("log of another chunk: %v", err)
	}
	without := newWorld(t, 1, nil)
	defer without.close()
	if _, err := without.client(without.nodes[0]).ReadPlan(w.ctx, &dfsv1.ReadPlanRequest{Chunk: testChunk, Length: 1}); !errors.Is(err, dfserr.ErrUnsupported) {
		t.Errorf("without a socket: %v", err)
	}
}

func TestSparsePlansReadNothing(t *testing.T) {
	disk := vfstest.NewHardDisk(vfstest.NewMem())
	type direct struct { // a plan does not open the log
		vfs.Direct
	}
	inBubble(t, 2, func(c *Config) {
		if c.Disks[0].Name == "cs1" {
			c.Disks[0].FS = struct {
				vfs.FS
				direct
			}{FS: disk}
		}
	}, func(w *world) {
		w.master.configure(testChunk, nil, w.nodes...)
		w.retry(0, text(1, 256*dfs.KiB), 9, 1)
		for _, sparse := range []bool{true, false} {
			cost := disk.Cold(func() {
				if _, err := w.nodes[0].srv().plan(w.ctx, &dfsv1.ReadPlanRequest{Chunk: testChunk, Length: dfs.MaxPlan, ReadAhead: !sparse}); err != nil {
					w.t.Fatal(err)
				}
			})
			if sparse != (cost.Bytes == 0) {
				w.t.Errorf("sparse: %v; the plan reads %d bytes", sparse, cost.Bytes)
			}
		}
	})
}
