package kv

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/dgraph-io/badger/v4"

	"dfs/internal/async"
	"dfs/internal/dfserr"
)

// VerifyHash recomputes the hash and the number of keys at Applied by a full scan, and compares
// them with the running values. A mismatch is ErrCorrupt and poisons the DB. It is recorded on
// disk, so that the next Open also fails with ErrCorrupt.
func (db *DB) VerifyHash(ctx context.Context) error { return db.verifyHash(ctx, &async.Throttle{}) }

func (db *DB) verifyHash(ctx context.Context, p *async.Throttle) error {
	txn, err := db.Read()
	if err != nil {
		return err
	}
	defer txn.Close()
	sum, keys, size, err := sumPairs(ctx, txn.txn, p)
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return db.fail(err)
	}
	want, err := txn.record()
	if err != nil {
		return err
	}
	if sum != want.hash || keys != want.keys {
		err := dfserr.Errorf(dfserr.ErrCorrupt, "metadata at index %d has %d keys with hash %s, expected %d with %s",
			want.index, keys, sum, want.keys, want.hash)
		return db.fail(errors.Join(err, txn.gen.status.worsen(damaged)))
	}
	txn.measured(size)
	return db.Err()
}

// sumPairs computes the hash, the number of keys and the size in a state stream of the pairs
// that txn sees.
func sumPairs(ctx context.Context, txn *badger.Txn, p *async.Throttle) (sum Hash, keys uint64, size int64, err error) {
	var (
		h      pairHasher
		ctxErr error
	)
	_, err = iterate(txn, span{}, nil, func(k, v []byte) bool {
		sum = sum.plus(h.sum(k, v))
		keys++
		size += pairBytes(k, v)
		ctxErr = p.Step(ctx)
		return ctxErr == nil
	})
	return sum, keys, size, errors.Join(err, ctxErr)
}

// MarkSuspect makes the next Open verify the state hash before it returns. The state machine calls
// it when it stops because the state contradicts itself.
func (db *DB) MarkSuspect() error {
	db.mu.Lock()
	gen := db.gen
	db.mu.Unlock()
	if gen == nil {
		return nil
	}
	return gen.status.worsen(suspect)
}

// clearSuspicion records that the hash of a suspect state is right. A compaction that is running
// now began without a record, so the state then stays suspect until that one has been checked.
func (db *DB) clearSuspicion() error {
	w := db.gen.watcher
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.running) > 0 {
		return w.status.change(suspect, statusRecord{compacting, tableSet{sum: 1}}) // no tables match it
	}
	return w.status.change(suspect, statusRecord{})
}

// checkRequests are the requests that the next hash check of CheckLoop answers.
type checkRequests struct {
	wanted, urgent chan struct{} // each holds at most one wake-up

	mu   sync.Mutex
	next *checkResult // nil if no caller waits. Guarded by mu.
}

// checkResult is the outcome of one hash check.
type checkResult struct {
	done chan struct{}
	err  error // valid once done is closed
}

// AwaitCheck returns nil once a hash check that began after the call has passed. That proves that
// the keys which earlier reads did not find were really absent. Concurrent callers share one check,
// which CheckLoop runs. With a large state the wait can take hours.
func (db *DB) AwaitCheck(ctx context.Context) error {
	c := &db.checks
	c.mu.Lock()
	if c.next == nil {
		c.next = &checkResult{done: make(chan struct{})}
		async.Wake(c.wanted)
	}
	result := c.next
	c.mu.Unlock()
	select {
	case <-result.done:
		return result.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// CheckSoon asks CheckLoop for a hash check at full speed, because a read has found a sign of
// damage, such as a name without its inode. It does not block.
func (db *DB) CheckSoon() { async.Wake(db.checks.urgent) }

const (
	// checkSleepRatio limits a check that is not urgent to half of a CPU.
	checkSleepRatio = 1
	// After a check, the next one waits for checkPauseFactor times as long as it took, and at least
	// for minCheckPause.
	checkPauseFactor = 4
	minCheckPause    = time.Second
)

// CheckLoop runs the hash checks that AwaitCheck and CheckSoon ask for, until ctx ends. However
// many ask, it uses at most a fifth of a CPU on average. It must return before Close is called.
func (db *DB) CheckLoop(ctx context.Context) {
	c := &db.checks
	for urgent := false; ; {
		if !urgent {
			select {
			case <-c.wanted:
			case <-c.urgent:
				urgent = true
			case <-ctx.Done():
				return
			}
		}
		took := db.checkOnce(ctx, urgent)
		pause := max(minCheckPause, async.Rest(checkPauseFactor, took, async.MaxPass(int64(db.Keys()))))
		// A sign of damage cuts the pause short, but not twice in a row: if the hash is right, a
		// fault of the software may show the same sign at every read.
		cutShort := c.urgent
		if urgent {
			cutShort = nil
		}
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
			urgent = false
		case <-cutShort:
			urgent = true
		case <-ctx.Done():
			return
		}
	}
}

// checkOnce runs one hash check, answers those who asked before it, and returns how long it took.
func (db *DB) checkOnce(ctx context.Context, urgent bool) time.Duration {
	c := &db.checks
	c.mu.Lock()
	result := c.next
	c.next = nil
	select {
	case <-c.wanted:
	default:
	}
	c.mu.Unlock()
	pace := &async.Throttle{Ratio: checkSleepRatio}
	if urgent {
		pace = &async.Throttle{}
	}
	began := time.Now()
	err := db.verifyHash(ctx, pace)
	db.opts.Logger.Debug("state hash checked", "keys", db.Keys(), "took", time.Since(began), "error", err)
	if result != nil {
		result.err = err
		close(result.done)
	}
	return time.Since(began)
}
