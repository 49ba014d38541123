package testcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"syscall"
	"text/tabwriter"
	"time"

	"dfs/client"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// MeasureStalls repeatedly stops chunkservers of a real cluster, and measures how long programs
// stall.

// Blow is a kind of fault that is injected into a server.
type Blow string

// The faults.
const (
	None   Blow = "none" // no fault: the baseline latency on this machine
	Frozen Blow = "frozen"
	Killed Blow = "killed"
)

// positions names the replicas of a chunk in the order of its chain.
func positions() []string { return []string{"primary", "second", "last"} }

// Stalls holds the latencies that writers and readers saw under one kind of fault.
type Stalls struct {
	Blow     Blow
	Position string          // of the victim's replica in the chain of the chunk that is written
	Writes   []time.Duration // per trial, the slowest write of a program that writes 4 KiB at a time
	Reads    []time.Duration // per trial, the slowest read of old data of which the victim also has a replica
}

// StallOptions configures MeasureStalls.
type StallOptions struct {
	Trials int    // of each kind
	Blows  []Blow // nil: all
	// AckTimeout is the client's acknowledgement timeout. 0 means the value that mounts use.
	AckTimeout time.Duration
	// Progress, if not nil, is called after each trial.
	Progress func(s *Stalls)
}

// mountAckTimeout is how long `dfs mount` waits for an acknowledgement.
const mountAckTimeout = 5 * time.Second

// MeasureStalls stops chunkservers of a running cluster, which must have at least four, and returns
// one row for each fault and chain position.
func MeasureStalls(ctx context.Context, p *Processes, o StallOptions) ([]Stalls, error) {
	if p.Chunkservers() < 4 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "measuring stalls requires 4 chunkservers, not %d", p.Chunkservers())
	}
	if o.Blows == nil {
		o.Blows = []Blow{None, Frozen, Killed}
	}
	if o.AckTimeout == 0 {
		o.AckTimeout = mountAckTimeout
	}
	var rows []Stalls
	for _, b := range o.Blows {
		for _, at := range positions() {
			rows = append(rows, Stalls{Blow: b, Position: at})
		}
	}
	// Interleave the kinds of trial, so that background load affects all of them alike.
	for trial := range o.Trials {
		for i := range rows {
			s := &stallTrial{p: p, o: &o, row: &rows[i], at: i % len(positions()), path: fmt.Sprintf("/stall-%d-%d", trial, i)}
			if err := s.run(ctx); err != nil {
				return rows, fmt.Errorf("trial %d, %s %s: %w", trial, rows[i].Position, rows[i].Blow, err)
			}
			if o.Progress != nil {
				o.Progress(&rows[i])
			}
		}
	}
	return rows, nil
}

// stallTrial is one trial.
type stallTrial struct {
	p    *Processes
	o    *StallOptions
	row  *Stalls
	at   int // the victim's place in the chain
	path string
}

const (
	stallPiece = 4 * dfs.KiB
	stallFile  = 1 * dfs.MiB
	// stallCalm is how long no operation may be slow, after the fault or the stall, before a trial
	// ends.
	stallCalm = 1500 * time.Millisecond
	// stallSlow is the latency from which an operation counts as slow.
	stallSlow = 300 * time.Millisecond
)

// run measures the slowest write and the slowest read around one fault.
func (s *stallTrial) run(ctx context.Context) error {
	cfg := s.p.clientConfig("stalls")
	cfg.AckTimeout = s.o.AckTimeout
	c, err := client.Dial(ctx, cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	old, victim, err := s.prepare(ctx, c)
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	running, stop := context.WithCancel(ctx)
	defer stop()
	written, read := newLatencyTracker(), newLatencyTracker()
	var writeErr, readErr error
	wg.Go(func() { writeErr = s.write(running, c, written) })
	wg.Go(func() { readErr = s.read(running, c, old, read) })
	err = func() error {
		if err := async.Sleep(ctx, 200*time.Millisecond+rand.N(600*time.Millisecond)); err != nil { // heartbeats come every half second
			return err
		}
		injectedAt := time.Now()
		if err := s.inject(victim); err != nil {
			return err
		}
		for {
			if err := async.Sleep(ctx, 20*time.Millisecond); err != nil {
				return err
			}
			if written.calmFor(injectedAt) >= stallCalm && read.calmFor(injectedAt) >= stallCalm {
				return nil
			}
		}
	}()
	stop()
	err = errors.Join(err, s.undo(ctx, victim))
	wg.Wait()
	if err = errors.Join(err, writeErr, readErr); err != nil {
		return err
	}
	s.row.Writes, s.row.Reads = append(s.row.Writes, written.slowest), append(s.row.Reads, read.slowest)
	return errors.Join(c.Remove(ctx, s.path), c.Remove(ctx, old))
}

// prepare makes the file to be written and one to be read, and finds the victim, which has replicas
// of both.
func (s *stallTrial) prepare(ctx context.Context, c *client.Client) (old string, victim int, err error) {
	data := make([]byte, stallFile)
	if err := c.WriteFile(ctx, s.path, data, 0o644); err != nil {
		return "", 0, err
	}
	chunks, err := c.Admin().Chunks(ctx, s.path)
	if err != nil {
		return "", 0, err
	}
	if len(chunks) != 1 || len(chunks[0].Replicas) != len(positions()) {
		return "", 0, fmt.Errorf("%s has %+v, want one chunk with three replicas", s.path, chunks)
	}
	addr := chunks[0].Replicas[s.at].Addr
	victim = slices.IndexFunc(s.p.Nodes("chunkserver"), func(n Node) bool { return n.Address == addr })
	if victim < 0 {
		return "", 0, fmt.Errorf("no chunkserver is known at %s", addr)
	}
	for i := 0; ; i++ {
		old = fmt.Sprintf("%s-old-%d", s.path, i)
		if err := c.WriteFile(ctx, old, data, 0o644); err != nil {
			return "", 0, err
		}
		chunks, err := c.Admin().Chunks(ctx, old)
		if err != nil {
			return "", 0, err
		}
		if slices.ContainsFunc(chunks[0].Replicas, func(r client.ReplicaInfo) bool { return r.Addr == addr }) {
			break
		}
		if err := c.Remove(ctx, old); err != nil {
			return "", 0, err
		}
	}
	return old, victim, async.Sleep(ctx, time.Second) // until every replica knows that it is committed
}

// write writes to the file of the trial.
func (s *stallTrial) write(ctx context.Context, c *client.Client, p *latencyTracker) error {
	f, err := c.OpenFile(context.WithoutCancel(ctx), s.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(writePieces(ctx, f, p), f.Close())
}

// writePieces writes one piece after another until ctx ends.
func writePieces(ctx context.Context, f io.WriterAt, p *latencyTracker) error {
	piece := make([]byte, stallPiece)
	for n := int64(0); ctx.Err() == nil; n++ {
		done := p.begin()
		if _, err := f.WriteAt(piece, n*stallPiece%stallFile); err != nil {
			return err
		}
		done()
		_ = async.Sleep(ctx, time.Millisecond) // the loop condition sees cancellation
	}
	return nil
}

// read reads random pieces of a file until ctx ends, through a client that caches nothing.
func (s *stallTrial) read(ctx context.Context, c *client.Client, path string, p *latencyTracker) error {
	f, err := c.OpenFile(context.WithoutCancel(ctx), path, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	piece := make([]byte, stallPiece)
	for ctx.Err() == nil {
		done := p.begin()
		if _, err := f.ReadAt(piece, rand.Int64N(stallFile/stallPiece)*stallPiece); err != nil && !errors.Is(err, io.EOF) {
			return errors.Join(err, f.Close())
		}
		done()
		_ = async.Sleep(ctx, time.Millisecond) // the loop condition sees cancellation
	}
	return f.Close()
}

func (s *stallTrial) inject(victim int) error {
	switch s.row.Blow {
	case Frozen:
		return s.p.signal(victim, syscall.SIGSTOP, true)
	case Killed:
		return s.p.signal(victim, syscall.SIGKILL, false)
	}
	return nil
}

// undo restarts or resumes the victim, and gives the cluster time to see that it works again.
func (s *stallTrial) undo(ctx context.Context, victim int) error {
	switch s.row.Blow {
	case Frozen:
		return errors.Join(s.p.signal(victim, syscall.SIGCONT, false), async.Sleep(ctx, 2*time.Second))
	case Killed:
		return errors.Join(s.p.StartChunkserver(ctx, victim), async.Sleep(ctx, time.Second))
	}
	return nil
}

// latencyTracker tracks the latency of one program's sequential operations.
type latencyTracker struct {
	mu      sync.Mutex
	slowest time.Duration // guarded by mu
	begunAt time.Time     // guarded by mu; start of the current operation; zero if there is none
	slowAt  time.Time     // guarded by mu; end of the last slow operation
}

func newLatencyTracker() *latencyTracker { return &latencyTracker{} }

// begin records the start of an operation. The returned function records its end.
func (p *latencyTracker) begin() (done func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.begunAt = time.Now()
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		took := time.Since(p.begunAt)
		p.slowest, p.begunAt = max(p.slowest, took), time.Time{}
		if took >= stallSlow {
			p.slowAt = time.Now()
		}
	}
}

// calmFor returns how long no operation has been slow, counting from since at the earliest.
func (p *latencyTracker) calmFor(since time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if !p.begunAt.IsZero() && now.Sub(p.begunAt) >= stallSlow {
		return 0
	}
	if p.slowAt.After(since) {
		since = p.slowAt
	}
	return now.Sub(since)
}

// PrintStalls writes a table of the distributions.
func PrintStalls(w io.Writer, rows []Stalls) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "chunkserver\treplica\ttrials\twrite: min\tmedian\tp99\tmax\tread: min\tmedian\tp99\tmax")
	for _, r := range rows {
		fmt.Fprintf(t, "%s\t%s\t%d", r.Blow, r.Position, len(r.Writes))
		for _, list := range [][]time.Duration{r.Writes, r.Reads} {
			for _, share := range []float64{0, 0.5, 0.99, 1} {
				fmt.Fprintf(t, "\t%v", Quantile(list, share).Round(time.Millisecond))
			}
		}
		fmt.Fprintln(t)
	}
	return t.Flush()
}

// Quantile returns the smallest duration that the given share of the list, from 0 to 1, does not
// exceed. It returns 0 for an empty list.
func Quantile(list []time.Duration, share float64) time.Duration {
	if len(list) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(list))
	return sorted[min(len(sorted)-1, int(share*float64(len(sorted))))]
}
