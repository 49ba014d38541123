// Package scrub periodically reads every replica of a store and verifies all checksums, to find
// corruption while other replicas are still intact. It is an implementation package.
//
// Each disk has one goroutine, which reads its replicas in the order of their ids, and saves its
// position on that disk (docs/design/repair.md). The scrubber only reports corruption; quarantine
// and repair are up to the caller.
package scrub

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/chunkserver/store"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Options configure Run.
type Options struct {
	// Interval is the time from the beginning of one round to that of the next. A round that takes
	// longer is followed by the next at once.
	Interval time.Duration
	// Rate bounds reading from each disk, in bytes per second.
	Rate int64
	// Delay is the longest wait before the first round; 0: a hundredth of Interval.
	Delay time.Duration
	// Logger gets the outcome of each round; nil: nothing is logged.
	Logger hclog.Logger
	// Check, if not nil, is a further test of a log whose checksums are valid. Its error counts as
	// one of reading the log. It is called concurrently.
	Check func(id dfs.ChunkID) error
	// Corrupt is called concurrently for every damaged replica found.
	Corrupt func(id dfs.ChunkID, err error)
	// Intact is called likewise for every replica that passes.
	Intact func(ctx context.Context, id dfs.ChunkID)
	// Counts receives the scrubber's metrics. It may be nil.
	Counts *Counts
}

// Counts are the scrubber's metrics.
type Counts struct {
	Bytes  atomic.Int64
	Errors atomic.Int64 // replicas that were damaged, or could not be read

	overdueAt sync.Map // a time.Time for each disk's name
}

// Overdue reports whether a disk's round has lasted much longer than the interval. That includes a
// disk that hangs.
func (c *Counts) Overdue(disk string) bool {
	at, ok := c.overdueAt.Load(disk)
	return ok && time.Now().After(at.(time.Time))
}

const (
	// settleTime leaves the disks to recovery after a start.
	settleTime = time.Minute
	// saveInterval is how often a disk's position is saved at most, within a round.
	saveInterval = time.Minute
	// seekBytes is what a replica costs besides its length: a hard disk reads as much during a
	// seek.
	seekBytes = 2 * dfs.MiB
	// batchBytes is the cost of the replicas between two waits for the round's schedule.
	batchBytes = 64 * dfs.MiB
)

// Run scrubs until ctx ends.
func Run(ctx context.Context, st *store.Store, o Options) {
	if o.Logger == nil {
		o.Logger = hclog.NewNullLogger()
	}
	o.Delay, o.Counts = cmp.Or(o.Delay, o.Interval/100), cmp.Or(o.Counts, new(Counts))
	var wg sync.WaitGroup
	for _, disk := range st.DiskNames() {
		s := &scrubber{Options: o, store: st, disk: disk}
		wg.Go(func() { s.run(ctx) })
	}
	wg.Wait()
}

// scrubber scrubs one disk.
type scrubber struct {
	Options
	store   *store.Store
	disk    string
	at      store.ScrubPosition
	savedAt time.Time
}

func (s *scrubber) run(ctx context.Context) {
	s.setStart(time.Now().Add(s.Delay))
	if !pause(ctx, min(s.Delay, settleTime)) {
		return
	}
	if saved, ok := s.store.ScrubPosition(s.disk); ok {
		s.at.After = saved.After
		// The offset keeps the monotonic clock, and its limit keeps a wrong date from delaying a
		// round.
		s.setStart(s.at.StartAt.Add(min(0, saved.StartAt.Sub(s.at.StartAt))))
	}
	for {
		s.save() // before the wait, which frequent restarts would otherwise renew forever
		if !pause(ctx, time.Until(s.at.StartAt)) || !s.round(ctx) {
			return
		}
		s.at.After = 0
		s.setStart(time.Now().Add(max(0, s.Interval-time.Since(s.at.StartAt))))
	}
}

// setStart sets the start of the round, and with it the time from which it is overdue.
func (s *scrubber) setStart(at time.Time) {
	s.at.StartAt = at
	s.Counts.overdueAt.Store(s.disk, at.Add(s.Interval).Add(max(s.Interval/2, time.Hour)))
}

func (s *scrubber) save() {
	s.savedAt = time.Now()
	if err := s.store.SaveScrubPosition(s.disk, s.at); err != nil { // a restart then repeats some work
		s.Logger.Debug("cannot save the position of the scrub", "disk", s.disk, "error", err)
	}
}

// round verifies the remaining replicas, and reports whether it has finished. It spreads them over
// what is left of nine tenths of the interval. The last tenth allows for delays.
func (s *scrubber) round(ctx context.Context) bool {
	ids, total := s.store.Unscrubbed(s.disk, s.at.After)
	total += int64(len(ids)) * seekBytes
	began, span := time.Now(), time.Until(s.at.StartAt.Add(s.Interval/10*9))
	p := newPacer(s.Rate)
	var done, batchStart int64
	damaged := 0
	for _, id := range ids {
		if done-batchStart >= batchBytes {
			due := began.Add(time.Duration(float64(span) * min(1, float64(done)/float64(total))))
			if max(time.Since(s.savedAt), due.Sub(s.savedAt)) >= saveInterval {
				s.save()
			}
			if !pause(ctx, time.Until(due)) {
				return false
			}
			batchStart, p.resumedAt = done, time.Now()
		}
		p.hurry = s.Counts.Overdue(s.disk)
		bytes, err := s.verify(ctx, id, p)
		switch {
		case ctx.Err() != nil:
			return false
		case err == nil:
			s.Intact(ctx, id)
		case errors.Is(err, dfserr.ErrCorrupt), errors.Is(err, dfserr.ErrDiskFailed):
			damaged++
			s.Counts.Errors.Add(1)
			s.Corrupt(id, err)
		case !errors.Is(err, dfserr.ErrNotExist):
			s.Counts.Errors.Add(1)
			s.Logger.Warn("scrub could not read a replica", "chunk", id, "error", err)
		}
		if p.pace(ctx, 0) != nil {
			return false
		}
		s.at.After, done = id, done+bytes+seekBytes
	}
	s.Logger.Info("scrub finished", "disk", s.disk, "replicas", len(ids), "corrupt", damaged, "took", time.Since(s.at.StartAt).Round(time.Second))
	return true
}

// verify checks one replica, and returns the size of its log.
func (s *scrubber) verify(ctx context.Context, id dfs.ChunkID, p *pacer) (int64, error) {
	rep, err := s.store.Replica(id)
	if err != nil {
		return 0, err
	}
	spend := func(bytes int) error {
		began := time.Now()
		err := rep.SpendOnScrub(ctx, int64(bytes), p.hurry)
		p.resumedAt = p.resumedAt.Add(time.Since(began)) // waiting is no work
		return err
	}
	if err := spend(seekBytes); err != nil {
		return 0, err
	}
	err = rep.Verify(ctx, func(ctx context.Context, bytes int) error {
		s.Counts.Bytes.Add(int64(bytes))
		return cmp.Or(p.pace(ctx, bytes), spend(bytes))
	})
	if err == nil && s.Check != nil {
		err = s.Check(id)
	}
	return rep.DiskBytes(), err
}

// pause waits for d, if that is positive, and reports whether the scrubber should continue.
func pause(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	return async.Sleep(ctx, d) == nil
}
