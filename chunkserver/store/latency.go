package store

import (
	"errors"
	"os"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/meter"
	"dfs/internal/vfs"
)

// How long disks take. What clients write says little of that: it is more on one disk than on the
// next. So each disk gets the same small thing to do now and then, also one that gets nothing else
// because it is slow, and that may be fast again one day.

const (
	// probeFile is written for that. It means nothing, and may be removed.
	probeFile = "timed"
	// latencySamples is of how many times the median counts: a single long one makes no slow disk.
	latencySamples = 5
)

// latencies is how long a disk took of late. The zero value knows nothing.
type latencies struct {
	mu      sync.Mutex
	last    []time.Duration // guarded by mu; at most timesKept, the newest last
	begunAt time.Time       // guarded by mu; of the write under way; zero: there is none
}

// median returns the median, 0 while nothing is known.
func (t *latencies) median() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return dfs.UsualTime(t.last)
}

func (t *latencies) addLocked() {
	t.last = append(t.last, max(time.Microsecond, time.Since(t.begunAt)))
	t.last = t.last[max(0, len(t.last)-latencySamples):]
}

// begin reports whether a write may begin. One that is still under way counts with the time it has
// taken so far: a disk that hangs is slow, too.
func (t *latencies) begin() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.begunAt.IsZero() {
		t.addLocked()
		return false
	}
	t.begunAt = time.Now()
	return true
}

func (t *latencies) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked()
	t.begunAt = time.Time{}
}

// ProbeDisks has each disk write, sync and read back one block, and does not wait for it. A disk
// that fails at that is condemned. It is to be called at regular intervals.
func (s *Store) ProbeDisks() {
	for _, d := range s.disks {
		if d.failed() != nil || !d.latency.begin() {
			continue
		}
		s.mu.Lock()
		if !s.closed {
			s.wg.Go(func() {
				if err := d.probe(); err != nil {
					s.logger.Debug("a disk's time could not be taken", "disk", d.Name, "error", err)
				}
				d.latency.end()
			})
		}
		s.mu.Unlock()
	}
}

// probe overwrites timedFile durably, and reads it back. A read error in a replica may be one
// bad sector, but a disk that cannot return what it has just stored has failed.
func (d *disk) probe() error {
	f, err := d.FS.OpenFile(probeFile, os.O_RDWR|os.O_CREATE, 0o644)
	if err == nil {
		block := make([]byte, dfs.BlockSize)
		_, err = f.WriteAt(block, 0)
		if err == nil {
			err = f.Sync()
		}
		if err == nil {
			vfs.DropCache(f)
			_, err = f.ReadAt(block, 0)
		}
		err = errors.Join(err, f.Close())
	}
	return d.classify("write and read "+probeFile, err)
}

// SyncTimes returns how long the syncs of logs have taken since the store was opened, by disk.
func (s *Store) SyncTimes() map[string]meter.Times {
	all := map[string]meter.Times{}
	for _, d := range s.disks {
		all[d.Name] = d.syncs.Times()
	}
	return all
}

// fastest returns how long the fastest disk takes that works, 0 while none is known.
func (s *Store) fastest() (least time.Duration) {
	for _, d := range s.disks {
		if took := d.latency.median(); took > 0 && (least == 0 || took < least) && d.failed() == nil {
			least = took
		}
	}
	return least
}
