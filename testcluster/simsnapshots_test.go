package testcluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// simSnapshots is the part of the simulation that takes snapshots. One client changes a tree and
// compares its snapshots with a model (snapshotModel). An administrator also takes snapshots of the
// root, while all other parts are writing. Each of those must be one moment within the call:
//
//   - Its cells count as reads that were made during the call, in their histories.
//   - A client writes a counter to a log and then to a data file, so the log is never behind.
//   - It reads the same at the end, after all faults and repairs.
type simSnapshots struct {
	model       snapshotModel
	roots       []rootSnapshot // oldest first
	taken       int
	fromHistory int // of those
}

// rootSnapshot is a snapshot of the root, and what its first read returned.
type rootSnapshot struct {
	name    string
	content map[string][]byte
}

const (
	simRootSnapshots = 3 // kept at a time
	simHistoryEvery  = 2 * time.Second
)

// live runs until stop.
func (n *simSnapshots) live(ctx context.Context, s *sim, admin *client.Client, stop <-chan struct{}) {
	defer s.recoverFailed()
	time.Sleep(time.Second) // the simulation's faults hit the clients that are created first
	n.model = snapshotModel{c: s.client(ctx, "snapshots"), admin: admin, rng: s.rng(9800), note: s.trace.note, dense: s.policies != nil}
	s.must(n.model.setup(ctx))
	var pair [2]*client.File
	for i, name := range []string{"/log", "/data"} {
		f, err := n.model.c.OpenFile(ctx, name, os.O_RDWR|os.O_CREATE, 0o644)
		s.must(err)
		defer f.Close()
		_, err = f.Write(make([]byte, 2*dfs.InlineMax))
		s.must(err)
		pair[i] = f
	}
	if s.config.history {
		s.must(admin.Admin().ScheduleHistory(ctx, "/", simHistoryEvery, 3))
		defer func() { s.must(admin.Admin().ScheduleHistory(ctx, "/", simHistoryEvery, 0)) }()
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	s.repeat(&wg, stop, 9801, 200*time.Millisecond, func(*rand.Rand) { s.must(n.model.step(ctx)) })
	s.repeat(&wg, stop, 9802, 5*time.Second, func(*rand.Rand) { n.takeRoot(ctx, s, admin) })
	counter := uint64(0)
	s.repeat(&wg, stop, 9803, 100*time.Millisecond, func(*rand.Rand) {
		counter++
		for _, f := range pair {
			_, err := f.WriteAt(binary.BigEndian.AppendUint64(nil, counter), 0)
			s.must(err)
		}
	})
}

func (n *simSnapshots) takeRoot(ctx context.Context, s *sim, admin *client.Client) {
	if len(n.roots) == simRootSnapshots {
		n.deleteRoot(ctx, s, admin, n.taken%len(n.roots))
	}
	n.taken++
	r := rootSnapshot{name: fmt.Sprint("root", n.taken)}
	invoked := s.tick()
	var err error
	fromHistory := false
	if s.config.history {
		fromHistory, err = keepNextHistory(ctx, admin, simHistoryEvery, r.name)
	}
	if fromHistory {
		n.fromHistory++
	} else if err == nil {
		_, err = admin.CreateSnapshot(ctx, "/", r.name)
	}
	returned := s.tick()
	s.trace.note("took %s, ticks %d to %d", r.name, invoked, returned)
	s.must(err)
	r.content = r.read(ctx, s, admin)
	n.roots = append(n.roots, r)
	for name, cells := range map[string]cellSet{"/shared": s.cells, "/cut": s.cut} {
		for i, h := range slices.Concat(cells...) {
			cell := r.content[name][i*cellBytes:][:cellBytes]
			if !bytes.Equal(cell, bytes.Repeat(cell[:8], cellBytes/8)) {
				s.t.Errorf("seed %d: cell %d of %s is torn in the snapshot %s", s.seed, i, name, r.name)
			}
			h.tookSnapshot(binary.BigEndian.Uint64(cell), invoked, returned)
		}
	}
	if log, data := binary.BigEndian.Uint64(r.content["/log"]), binary.BigEndian.Uint64(r.content["/data"]); log-data > 1 {
		s.t.Errorf("seed %d: the snapshot %s is not one moment: it has log record %d and data %d", s.seed, r.name, log, data)
	}
}

// read returns some whole files of the snapshot, and the cells of others.
func (r rootSnapshot) read(ctx context.Context, s *sim, c *client.Client) map[string][]byte {
	top, content := "/"+client.SnapshotDirName+"/"+r.name, map[string][]byte{}
	for _, name := range []string{"/log", "/data", "/records", "/appended"} {
		data, err := c.ReadFile(ctx, top+name)
		s.must(err)
		content[name] = data
	}
	for _, name := range []string{"/shared", "/cut", "/behind"} {
		f, err := c.Open(ctx, top+name)
		s.must(err)
		for _, at := range regions {
			cells := make([]byte, regionLen*cellBytes)
			n, err := f.ReadAt(cells, at)
			if !errors.Is(err, io.EOF) {
				s.must(err)
			}
			clear(cells[n:])
			content[name] = append(content[name], cells...)
		}
		s.must(f.Close())
	}
	return content
}

func (n *simSnapshots) deleteRoot(ctx context.Context, s *sim, admin *client.Client, i int) {
	r := n.roots[i]
	for name, now := range r.read(ctx, s, admin) {
		if !bytes.Equal(now, r.content[name]) {
			s.t.Errorf("seed %d: %s has changed in the snapshot %s: %s", s.seed, name, r.name, difference(now, r.content[name]))
		}
	}
	n.roots = slices.Delete(n.roots, i, i+1)
	s.must(admin.DeleteSnapshot(ctx, "/", r.name))
}

// check reads the remaining snapshots once the cluster has healed, and deletes them.
func (n *simSnapshots) check(ctx context.Context, s *sim, admin *client.Client) {
	if n.model.c == nil {
		return
	}
	defer s.recoverFailed()
	defer n.model.c.Close()
	for len(n.roots) > 0 {
		n.deleteRoot(ctx, s, admin, 0)
	}
	s.must(n.model.finish(ctx))
	s.t.Logf("seed %d: %d snapshots of the root, %d of them from history; %d names and snapshots in the model, which adopted %d bytes",
		s.seed, n.taken, n.fromHistory, n.model.made, n.model.adopted)
}
