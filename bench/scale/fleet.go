package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// copyDelay is how long a simulated copy takes. A real one takes about 0.6 s, which would stretch
// the repair of 300,000 replicas to hours.
const copyDelay = 40 * time.Millisecond

// fleet is the simulated chunkservers of a cluster. They run in the benchmark's process, and have
// the replicas of a layout, but no data.
type fleet struct {
	layout
	version uint64   // of the chunks that have not changed
	masters []string // addresses
	all     []*server

	full    atomic.Bool  // the servers report no free space
	copies  atomic.Int64 // that the master has accepted
	copying atomic.Int64 // ordered, and not yet accepted or refused
	held    atomic.Int64 // reports and copies that wait for release

	mu      sync.Mutex
	changed map[uint64]map[int]uint64 // guarded by mu: for chunks that differ from the layout, the version on each holder
	gained  []map[uint64]bool         // guarded by mu: for each server, the chunks that were copied to it
	gate    chan struct{}             // guarded by mu: not nil while the fleet is on hold
}

func newFleet(l layout, version uint64, masters []string) *fleet {
	f := &fleet{layout: l, version: version, masters: masters, changed: map[uint64]map[int]uint64{}}
	for n := range l.servers {
		f.all = append(f.all, &server{fleet: f, number: n})
		f.gained = append(f.gained, map[uint64]bool{})
	}
	return f
}

// running returns the servers that have been started and not stopped.
func (f *fleet) running() []*server {
	return slices.DeleteFunc(slices.Clone(f.all), func(s *server) bool { return s.run.Load() == nil })
}

// startAll starts servers as new processes. It first stops those that run.
func startAll(servers []*server) error {
	stopAll(servers)
	for _, s := range servers {
		if err := s.start(); err != nil {
			return err
		}
	}
	return nil
}

func stopAll(servers []*server) {
	for _, s := range servers {
		s.stop()
	}
}

// unreported returns how many running servers have sent no whole report since their start, or since
// forgetReports.
func (f *fleet) unreported() int {
	return len(slices.DeleteFunc(f.running(), func(s *server) bool { return s.run.Load().reported.Load() }))
}

func (f *fleet) forgetReports() {
	for _, s := range f.running() {
		s.run.Load().reported.Store(false)
	}
}

func (f *fleet) awaitReports(ctx context.Context) error {
	return await(ctx, func() error {
		if n := f.unreported(); n > 0 {
			return fmt.Errorf("%d servers have not reported", n)
		}
		return nil
	})
}

// hold stops every report and copy just before its end, until release is called.
func (f *fleet) hold() (release func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.gate = make(chan struct{})
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		close(f.gate)
		f.gate = nil
	}
}

// passGate waits while the fleet is on hold.
func (f *fleet) passGate(ctx context.Context) {
	f.mu.Lock()
	gate := f.gate
	f.mu.Unlock()
	if gate == nil {
		return
	}
	f.held.Add(1)
	defer f.held.Add(-1)
	select {
	case <-gate:
	case <-ctx.Done():
	}
}

// versionsLocked returns the version of a chunk on each server that has it.
func (f *fleet) versionsLocked(chunk uint64) map[int]uint64 {
	versions, changed := f.changed[chunk]
	if !changed {
		versions = map[int]uint64{}
		if chunk >= 1 && chunk <= uint64(f.files) {
			for _, s := range f.holders(chunk) {
				versions[s] = f.version
			}
		}
	}
	return versions
}

// replica returns the version of a server's replica, and whether it has one.
func (f *fleet) replica(server int, chunk uint64) (version uint64, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	version, ok = f.versionsLocked(chunk)[server]
	return version, ok
}

// store creates a replica, or raises its version.
func (f *fleet) store(server int, chunk, version uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	versions := f.versionsLocked(chunk)
	if _, ok := versions[server]; !ok {
		f.gained[server][chunk] = true
		f.all[server].extra.Add(1)
	}
	versions[server] = max(versions[server], version)
	f.changed[chunk] = versions
}

// remove deletes a replica, if the server has it.
func (f *fleet) remove(server int, chunk uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	versions := f.versionsLocked(chunk)
	if _, ok := versions[server]; ok {
		delete(versions, server)
		f.changed[chunk] = versions
		f.all[server].extra.Add(-1)
	}
}

// list returns the chunks that a server has now, in ascending order.
func (f *fleet) list(server int) []uint64 {
	chunks := slices.Collect(f.chunks(server))
	f.mu.Lock()
	defer f.mu.Unlock()
	for chunk := range f.gained[server] {
		chunks = append(chunks, chunk)
	}
	slices.Sort(chunks)
	return slices.DeleteFunc(slices.Compact(chunks), func(chunk uint64) bool {
		versions, changed := f.changed[chunk]
		_, has := versions[server]
		return changed && !has
	})
}

// replicated reports whether running servers, other than the excluded ones, have all replicas of a
// chunk.
func (f *fleet) replicated(chunk uint64, excluded []*server) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := 0
	for number := range f.versionsLocked(chunk) {
		if s := f.all[number]; s.run.Load() != nil && !slices.Contains(excluded, s) {
			n++
		}
	}
	return n >= replication
}
