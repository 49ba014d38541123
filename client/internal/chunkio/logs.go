package chunkio

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/fdpass"
	"dfs/internal/platform"
)

const (
	maxLogs = 128              // descriptors held at once
	logIdle = 10 * time.Second // an idle one is closed after this; that of a deleted or replaced log after a quarter
)

// logKey names a log file. Its number is random, so a log that was replaced has another key.
type logKey struct {
	server dfs.ServerID
	chunk  dfs.ChunkID
	log    uint64
}

// openLog is a log descriptor that is open or being fetched.
type openLog struct {
	got  chan struct{} // closed when f and err are set
	f    *os.File
	err  error
	used time.Time // guarded by logs.mu
}

// logs caches the descriptors of recently read logs. If a file is closed during a read, its
// descriptor stays open until that read ends.
type logs struct {
	x *IO

	mu       sync.Mutex
	m        map[logKey]*openLog // guarded by mu
	sweeping bool                // guarded by mu: the sweep goroutine is running
}

// get returns the log, asking the server's socket if it is not open.
func (t *logs) get(ctx context.Context, key logKey, s *server) (*os.File, error) {
	t.mu.Lock()
	o := t.m[key]
	if o != nil {
		o.used = time.Now()
		t.mu.Unlock()
		select {
		case <-o.got:
			return o.f, o.err
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	t.evictLocked()
	o = &openLog{got: make(chan struct{}), used: time.Now()}
	t.m[key] = o
	t.mu.Unlock()

	process, path := s.socket.known()
	o.f, o.err = fdpass.Get(ctx, path, process, key.chunk, key.log)
	if o.err == nil {
		t.x.local.opened.Add(1)
	}
	t.mu.Lock()
	switch {
	case o.err != nil:
		t.removeLocked(key, o)
	case !t.sweeping:
		if t.sweeping = t.x.start(t.sweep); !t.sweeping { // the IO is closed
			t.removeLocked(key, o)
			o.err = errors.Join(dfserr.Errorf(dfserr.ErrClosed, "client"), o.f.Close())
		}
	}
	t.mu.Unlock()
	close(o.got)
	switch {
	case o.err == nil || ctx.Err() != nil:
	case errors.Is(o.err, dfserr.ErrBusy):
		t.shrink()
		s.socket.backOff(busyBackoff)
	case !errors.Is(o.err, dfserr.ErrNotExist):
		s.socket.backOff(remoteBackoff)
	}
	return o.f, o.err
}

// removeLocked forgets a log, if it is still the one under its key. The caller closes it.
func (t *logs) removeLocked(key logKey, o *openLog) {
	if t.m[key] == o {
		delete(t.m, key)
	}
}

// evictLocked closes the least recently used logs until there is space for another.
func (t *logs) evictLocked() {
	for len(t.m) >= maxLogs {
		var oldest logKey
		var at *openLog
		for key, o := range t.m {
			select {
			case <-o.got:
				if at == nil || o.used.Before(at.used) {
					oldest, at = key, o
				}
			default: // still being fetched
			}
		}
		if at == nil {
			return
		}
		t.closeLocked(oldest, at)
	}
}

// closeLocked removes and closes a log whose fetch has finished.
func (t *logs) closeLocked(key logKey, o *openLog) {
	t.removeLocked(key, o)
	if err := o.f.Close(); err != nil {
		t.x.log.Debug("cannot close a replica log", "chunk", key.chunk, "error", err)
	}
}

// drop closes a log that did not match its plan.
func (t *logs) drop(key logKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if o := t.m[key]; o != nil {
		select {
		case <-o.got:
			t.closeLocked(key, o)
		default:
		}
	}
}

// shrink closes all logs, because the process is short of descriptors.
func (t *logs) shrink() { t.closeUnused(time.Now()) }

// closeUnused closes the logs that were not used after at, and returns whether any are left.
func (t *logs) closeUnused(at time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, o := range t.m {
		select {
		case <-o.got:
			if !o.used.After(at) || platform.Unlinked(o.f) {
				t.closeLocked(key, o)
			}
		default:
		}
	}
	return len(t.m) > 0
}

// sweep closes idle logs until there are none.
func (t *logs) sweep() {
	tick := time.NewTicker(logIdle / 4)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-t.x.ctx.Done():
			return
		}
		if !t.closeUnused(time.Now().Add(-logIdle)) && t.stopIfEmpty() {
			t.x.plans.clear() // the plans have been idle just as long
			return
		}
	}
}

// stopIfEmpty marks the sweep as stopped if no log is open, and reports whether it did.
func (t *logs) stopIfEmpty() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sweeping = len(t.m) > 0
	return !t.sweeping
}

// open returns how many logs are held.
func (t *logs) open() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.m)
}

// close closes all logs. No read may be in progress.
func (t *logs) close() { t.closeUnused(time.Now()) }
