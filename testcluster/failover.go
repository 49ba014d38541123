package testcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"text/tabwriter"
	"time"

	"dfs/client"
	"dfs/internal/async"
	"dfs/internal/dfserr"
)

// Further faults for MeasureFailovers, which repeatedly fails the leader of a real cluster and
// measures how long programs on a mount stall.

const (
	// HandedOver is a leadership transfer that an administrator orders.
	HandedOver Blow = "handed over"
	// Vanished freezes the leader together with a chunkserver, as when their machine loses power.
	Vanished Blow = "machine vanished"
)

// Failovers holds the latencies that programs on a mount saw under one kind of leader fault.
type Failovers struct {
	Blow Blow
	// Changes has, for each trial, the time from the fault until the first directory operation was
	// committed.
	Changes []time.Duration
	// Writes has the slowest write of a program that writes 4 KiB at a time to an open file.
	Writes []time.Duration
	// Synced has the slowest overwrite and fsync of a file whose chunk no longer has its first
	// version, and Small the slowest create, write and close of a file of 5 KB.
	Synced, Small []time.Duration
	// Disturbed counts the trials that were discarded because the test machine itself stalled.
	Disturbed int
}

const (
	// maxClockLag is how late the watchClock goroutine may wake before a trial is discarded.
	maxClockLag = 20 * time.Millisecond
	// failoverQuiet is how long all masters have been up to date when a trial begins.
	failoverQuiet = 500 * time.Millisecond
)

// MeasureFailovers applies each kind of fault to the leader of three masters, trials times.
// Meanwhile programs work in dir, which must be on a mount of the cluster.
func MeasureFailovers(ctx context.Context, p *Processes, dir string, trials int) ([]Failovers, error) {
	if n := len(p.Masters()); n != 3 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "measuring failovers requires 3 masters, not %d", n)
	}
	c, err := p.Client(ctx, "failovers")
	if err != nil {
		return nil, err
	}
	defer c.Close()
	rows := []Failovers{{Blow: Killed}, {Blow: Frozen}, {Blow: HandedOver}, {Blow: Vanished}}
	for trial := range trials {
		for i := range rows {
			f := &failover{p: p, c: c, row: &rows[i], server: trial % p.Chunkservers(), dir: filepath.Join(dir, fmt.Sprintf("failover-%d-%d", trial, i))}
			if err := f.run(ctx); err != nil {
				return rows, fmt.Errorf("trial %d, leader %s: %w", trial, rows[i].Blow, err)
			}
		}
	}
	return rows, nil
}

// failover is one trial.
type failover struct {
	p      *Processes
	c      *client.Client
	row    *Failovers
	dir    string
	server int // the chunkserver on the leader's machine
}

func (f *failover) run(ctx context.Context) error {
	victim, err := f.leader(ctx)
	if err != nil {
		return err
	}
	name := filepath.Join(f.dir, "written")
	if err := errors.Join(os.Mkdir(f.dir, 0o755), os.WriteFile(name, make([]byte, stallFile), 0o644), f.change("first")); err != nil {
		return err
	}
	file, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	older, err := f.olderFile()
	if err != nil {
		return errors.Join(err, file.Close())
	}
	var wg sync.WaitGroup
	running, stop := context.WithCancel(ctx)
	defer stop()
	written, synced, small, clock := newLatencyTracker(), newLatencyTracker(), newLatencyTracker(), newLatencyTracker()
	var writeErr, syncErr, smallErr error
	wg.Go(func() { writeErr = writePieces(running, file, written) })
	wg.Go(func() { syncErr = writePieces(running, syncing{older}, synced) })
	wg.Go(func() { smallErr = writePieces(running, smallFiles(f.dir), small) })
	wg.Go(func() { watchClock(running, clock) })
	changed, err := f.inject(ctx, victim, written, synced, small)
	stop()
	err = errors.Join(err, f.undo(ctx, victim))
	wg.Wait()
	if err := errors.Join(err, writeErr, syncErr, smallErr, file.Close(), older.Close(), os.RemoveAll(f.dir)); err != nil {
		return err
	}
	if clock.slowest > time.Millisecond+maxClockLag {
		f.row.Disturbed++
		return nil
	}
	f.row.Changes, f.row.Writes = append(f.row.Changes, changed), append(f.row.Writes, written.slowest)
	f.row.Synced, f.row.Small = append(f.row.Synced, synced.slowest), append(f.row.Small, small.slowest)
	return nil
}

// olderFile returns an open file whose chunk version has been raised by a truncation.
func (f *failover) olderFile() (*os.File, error) {
	file, err := os.Create(filepath.Join(f.dir, "older"))
	if err != nil {
		return nil, err
	}
	_, err = file.Write(make([]byte, 2*stallFile))
	if err = errors.Join(err, file.Sync(), file.Truncate(stallFile), file.Sync()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// syncing is a file that is synced after each write.
type syncing struct{ file *os.File }

func (s syncing) WriteAt(p []byte, off int64) (int, error) {
	n, err := s.file.WriteAt(p, off)
	return n, errors.Join(err, s.file.Sync())
}

// smallFiles is a directory in which each write makes a new file, just too large for its inode.
type smallFiles string

func (dir smallFiles) WriteAt(p []byte, _ int64) (int, error) {
	return len(p), os.WriteFile(filepath.Join(string(dir), fmt.Sprint("small", rand.Uint64())), make([]byte, 5000), 0o644)
}

// leader returns the leader, once both followers vote and are up to date.
func (f *failover) leader(ctx context.Context) (Node, error) {
	for {
		all, err := f.c.Admin().Masters(ctx)
		if err = errors.Join(err, async.Sleep(ctx, failoverQuiet)); err != nil {
			return Node{}, err
		}
		if slices.ContainsFunc(all, func(m client.MasterInfo) bool {
			return !m.Votes || m.Behind > 0 || m.Silent < 0 || m.Silent > failoverQuiet
		}) {
			continue
		}
		for _, n := range f.p.Nodes("master") {
			if slices.ContainsFunc(all, func(m client.MasterInfo) bool { return m.Leads && m.Addr == n.Address }) {
				return n, nil
			}
		}
		return Node{}, fmt.Errorf("none of the cluster's processes is the leader: %+v", all)
	}
}

// change creates a directory and syncs its parent, because a mount may return before the change is
// committed.
func (f *failover) change(name string) error {
	dir, err := os.Open(f.dir)
	if err != nil {
		return err
	}
	return errors.Join(os.Mkdir(filepath.Join(f.dir, name), 0o755), dir.Sync(), dir.Close())
}

// inject injects the fault, and returns the time until a directory operation was committed. It
// waits until writes are fast again.
func (f *failover) inject(ctx context.Context, victim Node, programs ...*latencyTracker) (changed time.Duration, err error) {
	if err := async.Sleep(ctx, 200*time.Millisecond+rand.N(600*time.Millisecond)); err != nil { // heartbeats come every half second
		return 0, err
	}
	injectedAt := time.Now()
	switch f.row.Blow {
	case Killed:
		err = syscall.Kill(victim.PID, syscall.SIGKILL)
	case Frozen:
		err = syscall.Kill(victim.PID, syscall.SIGSTOP)
	case Vanished:
		err = errors.Join(syscall.Kill(victim.PID, syscall.SIGSTOP), f.p.signal(f.server, syscall.SIGSTOP, true))
	default:
		err = f.c.Admin().TransferLeadership(ctx, "")
	}
	if err == nil {
		err = f.change("second")
	}
	changed = time.Since(injectedAt)
	// A chunkserver that has not found the new leader stops when its lease ends, two seconds later.
	for err == nil && slices.ContainsFunc(programs, func(p *latencyTracker) bool { return p.calmFor(injectedAt.Add(time.Second)) < stallCalm }) {
		err = async.Sleep(ctx, 20*time.Millisecond)
	}
	return changed, err
}

// undo restarts or resumes the victim.
func (f *failover) undo(ctx context.Context, victim Node) error {
	switch f.row.Blow {
	case Killed:
		return f.p.local(ctx, "start", victim.Name)
	case Frozen:
		return syscall.Kill(victim.PID, syscall.SIGCONT)
	case Vanished:
		return errors.Join(syscall.Kill(victim.PID, syscall.SIGCONT), f.p.signal(f.server, syscall.SIGCONT, false), async.Sleep(ctx, 2*time.Second))
	}
	return nil
}

// watchClock sleeps for a millisecond at a time, so that p records stalls of the test machine.
func watchClock(ctx context.Context, p *latencyTracker) {
	for ctx.Err() == nil {
		done := p.begin()
		_ = async.Sleep(ctx, time.Millisecond) // the loop condition sees cancellation
		done()
	}
}

// MeasureShell times 'dfs ls /' while the first master leads, and then while it is frozen, the
// given number of times each. The cluster must be encrypted, because the login remembers the
// leader.
func MeasureShell(ctx context.Context, p *Processes, times int) (leading, frozen []time.Duration, err error) {
	first := p.Nodes("master")[0]
	timed := func() (took []time.Duration, err error) {
		for i := 0; i < times && err == nil; i++ {
			began := time.Now()
			err = p.run(ctx, "ls", "/")
			took = append(took, time.Since(began))
		}
		return took, err
	}
	if err = p.run(ctx, "admin", "masters", "lead", first.Address); err == nil {
		leading, err = timed()
	}
	if err == nil {
		err = syscall.Kill(first.PID, syscall.SIGSTOP)
	}
	if err != nil {
		return nil, nil, err
	}
	frozen, err = timed()
	return leading, frozen, errors.Join(err, syscall.Kill(first.PID, syscall.SIGCONT))
}

// PrintFailovers writes a table of the distributions.
func PrintFailovers(w io.Writer, rows []Failovers) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "leader\ttrials\tdisturbed\tslowest\tmedian\tsecond worst\tworst")
	for _, r := range rows {
		head := fmt.Sprintf("%s\t%d\t%d", r.Blow, len(r.Changes), r.Disturbed)
		names := []string{"next change", "write", "overwrite and fsync of an older file", "create, write and close of 5 KB"}
		for i, list := range [][]time.Duration{r.Changes, r.Writes, r.Synced, r.Small} {
			fmt.Fprintf(t, "%s\t%s", head, names[i])
			butOne := slices.Sorted(slices.Values(list))[:max(0, len(list)-1)]
			for _, d := range []time.Duration{Quantile(list, 0.5), Quantile(butOne, 1), Quantile(list, 1)} {
				fmt.Fprintf(t, "\t%v", d.Round(time.Millisecond))
			}
			fmt.Fprintln(t)
			head = "\t\t"
		}
	}
	return t.Flush()
}
