package store

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
)

// Background work leaves most of a disk's time to clients, if there are any. The store estimates
// that time from bytes, because calls say little about it: the kernel reads ahead and delays
// writes, and a call also waits for the requests of others (docs/design/background-work.md).

const (
	// hardDiskRate is the bytes per second that a hard disk transfers, with a seek for each
	// aheadWindow.
	hardDiskRate = 160e6
	// hardDiskProbe is the least latency of a probe on a hard disk. A disk with a lower one counts
	// as that much faster. None counts as slower, so waiting cannot make a copy time out.
	hardDiskProbe = 8 * time.Millisecond
	// newLogCost stands for the seeks that make a new log durable, in bytes.
	newLogCost = 4 * dfs.MiB
	// clientsLinger is how long a disk counts as used after a client's read or write.
	clientsLinger = 2 * time.Second
	// workLinger is how long a disk counts as used after a frame of background work. It covers that
	// frame's wait behind a long queue of clients.
	workLinger = 10 * time.Second
	// budgetCredit is for how long unused time stays available. It covers the gap between copies,
	// and a window's wait for the disk.
	budgetCredit = 200 * time.Millisecond
)

// The shares of a disk's time, in percent.
const (
	urgentPercent  = 45
	repairPercent  = 30
	movePercent    = 15
	overduePercent = 10
	scrubPercent   = 2
)

// schedule is the clock of some shares, and the lock for the time that they have spent.
type schedule struct {
	epoch time.Time
	mu    sync.Mutex
}

// budget divides the time of one device. It is safe for concurrent use.
type budget struct {
	schedule
	// Until when clients, repairs and moves use the device, in nanoseconds since epoch.
	clientsUntil, repairsUntil, movesUntil atomic.Int64
	// Likewise, until when the device counts as busy.
	busyUntil atomic.Int64

	reads readQueue // those of clients, while the device is busy or repairs use it

	demand     demand
	writeback  writeback
	prefetches prefetchQueue

	// Guarded by mu: the time since epoch up to which each share is spent.
	repairs, moves, scrubs time.Duration
}

// budgetFor returns the budget of a disk that is being opened. Disks on one device share it.
func (s *Store) budgetFor(device string) *budget {
	for _, d := range s.disks {
		if device != "" && d.Device == device {
			return d.budget
		}
	}
	return &budget{schedule: schedule{epoch: time.Now()}}
}

// Budgets returns the number of devices with a working disk.
func (s *Store) Budgets() int {
	working := map[*budget]bool{}
	for _, d := range s.disks {
		if d.failed() == nil {
			working[d.budget] = true
		}
	}
	return len(working)
}

func (b *budget) now() int64 { return int64(time.Since(b.epoch)) }

// noteClient makes background work yield.
func (b *budget) noteClient() (now int64) {
	now = b.now()
	b.clientsUntil.Store(now + int64(clientsLinger))
	return now
}

// queueMode takes no lock unless the device is busy or repairs use it.
func (b *budget) queueMode(now int64) queueMode {
	if repairing := now < b.repairsUntil.Load(); repairing || now < b.busyUntil.Load() {
		return b.reads.mode(repairing)
	}
	return unqueued
}

// endRead records the end of a client's read.
func (b *budget) endRead(beganAt int64) {
	if now := b.now(); now-beganAt >= int64(busyRead) {
		b.busyUntil.Store(now + int64(clientsLinger))
	}
}

// take charges the transfer of n bytes to one of the budget's shares, and waits for its turn.
func (d *disk) take(ctx context.Context, spent *time.Duration, percent int, n int64) error {
	slowness := min(1, float64(d.latency.median())/float64(hardDiskProbe))
	cost := time.Duration(slowness * float64(n) / hardDiskRate * float64(time.Second))
	return d.budget.await(ctx, spent, cost*100/time.Duration(percent))
}

// await books the next span of a share's time, and waits until it begins.
func (b *schedule) await(ctx context.Context, spent *time.Duration, span time.Duration) error {
	b.mu.Lock()
	now := time.Since(b.epoch)
	begin := max(*spent, now-budgetCredit)
	*spent = begin + span
	b.mu.Unlock()
	if begin <= now {
		return nil
	}
	return async.Sleep(ctx, begin-now)
}

// spend waits until a share allows the transfer of n bytes.
func (d *disk) spend(ctx context.Context, share dfs.Share, n int64) error {
	b := d.budget
	until, spent, percent := &b.repairsUntil, &b.repairs, repairPercent
	switch share {
	case dfs.ShareRepair, dfs.ShareAll:
	case dfs.ShareUrgent:
		percent = urgentPercent
	case dfs.ShareMove:
		until, spent, percent = &b.movesUntil, &b.moves, movePercent
	default:
		return nil
	}
	now := b.now()
	until.Store(now + int64(workLinger))
	if share == dfs.ShareAll || now >= b.clientsUntil.Load() {
		return nil
	}
	return d.take(ctx, spent, percent, n)
}

// SpendOnScrub is like Spend, for the scrubber. That has a small share while other background work
// uses the disk, and a larger one if its round is overdue. Otherwise it does not wait here.
func (r *Replica) SpendOnScrub(ctx context.Context, n int64, overdue bool) error {
	d := r.onDisk()
	switch b := d.budget; {
	case b.now() >= max(b.repairsUntil.Load(), b.movesUntil.Load()):
		return nil
	case overdue:
		return d.take(ctx, &b.scrubs, overduePercent, n)
	default:
		return d.take(ctx, &b.scrubs, scrubPercent, n)
	}
}

// NoteClient records that a client reads by the plan, so that background work on its disk yields.
func (p *Plan) NoteClient() { p.budget.noteClient() }

// Spend waits until the budget of the replica's disk allows background work to read n bytes. It
// fails only if ctx ends.
func (r *Replica) Spend(ctx context.Context, share dfs.Share, n int64) error {
	return r.onDisk().spend(ctx, share, n)
}

// Spend is like Replica.Spend, for n bytes of a whole copy. A tail never waits.
func (rc *Receiver) Spend(ctx context.Context, share dfs.Share, n int64) error {
	if !rc.whole {
		return nil
	}
	if !rc.charged {
		rc.charged, n = true, n+newLogCost
	}
	return rc.d.spend(ctx, share, n)
}

// Spend is like Replica.Spend, for n bytes of the new log.
func (d *Draft) Spend(ctx context.Context, share dfs.Share, n int64) error {
	return d.rc.Spend(ctx, share, n)
}
