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
	// budgetCredit is for how long unused time stays available. It covers the gap between copies.
	budgetCredit = 100 * time.Millisecond
)

// budget divides the time of one device. It is safe for concurrent use.
type budget struct {
	epoch        time.Time
	clientsUntil atomic.Int64 // nanoseconds since epoch

	mu sync.Mutex
	// Guarded by mu: the time since epoch up to which each share is spent.
	repairs, moves time.Duration
}

// budgetFor returns the budget of a disk that is being opened. Disks on one device share it.
func (s *Store) budgetFor(device string) *budget {
	for _, d := range s.disks {
		if device != "" && d.Device == device {
			return d.budget
		}
	}
	return &budget{epoch: time.Now()}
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

func (b *budget) noteClient() { b.clientsUntil.Store(int64(time.Since(b.epoch) + clientsLinger)) }

// reserve takes some of the device's time from a share, and returns how long the work must wait.
func (b *budget) reserve(share dfs.Share, cost time.Duration) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Since(b.epoch)
	take := func(spent *time.Duration, percent time.Duration) time.Duration {
		begin := max(*spent, now-budgetCredit)
		*spent = begin + cost*100/percent
		return begin - now
	}
	switch {
	case int64(now) >= b.clientsUntil.Load():
	case share == dfs.ShareRepair:
		return take(&b.repairs, 30)
	case share == dfs.ShareMove:
		return take(&b.moves, 15)
	}
	return 0
}

// spend waits until a share allows the transfer of n bytes.
func (d *disk) spend(ctx context.Context, share dfs.Share, n int64) error {
	slowness := min(1, float64(d.latency.median())/float64(hardDiskProbe))
	cost := time.Duration(slowness * float64(n) / hardDiskRate * float64(time.Second))
	if wait := d.budget.reserve(share, cost); wait > 0 {
		return async.Sleep(ctx, wait)
	}
	return nil
}

// NoteClient records that a client reads the replica, so that background work on its disk yields.
func (r *Replica) NoteClient() { r.onDisk().budget.noteClient() }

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
