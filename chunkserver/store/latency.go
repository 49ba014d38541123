package store

import (
	"errors"
	"os"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/meter"
	"dfs/internal/vfs"
)

// The store measures disk latency with a probe, because client writes load the disks unevenly and
// say little about it. Every disk periodically gets the same small write. That includes a disk that
// gets no new replicas because it is slow, since it may become fast again.

const (
	// probeFile is the file that the probe writes. Its contents are unused; it may be removed.
	probeFile = "timed"
	// latencySamples is the window of the median, so that one slow probe does not make a slow disk.
	latencySamples = 5
	// No probe is slow below fastProbe, and each is from slowProbe on, however busy the disk is.
	fastProbe = 100 * time.Millisecond
	slowProbe = 5 * time.Second
	// requestTime is what a hard disk needs for a request with a seek.
	requestTime = 8 * time.Millisecond
)

// latencies holds a disk's recent probe times. The zero value is empty.
type latencies struct {
	mu      sync.Mutex
	last    []time.Duration // guarded by mu; at most latencySamples, the newest last
	begunAt time.Time       // guarded by mu; start of the running probe; zero: there is none
	load    vfs.Load        // guarded by mu; at begunAt
	excess  []time.Duration // guarded by mu; by how much each of last was above its limit
}

// median returns the median latency, or 0 without samples.
func (l *latencies) median() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return dfs.UsualTime(l.last)
}

// least returns the shortest recent latency, or 0 without samples.
func (l *latencies) least() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.last) == 0 {
		return 0
	}
	return slices.Min(l.last)
}

func (l *latencies) addLocked(fsys vfs.FS) {
	took := max(time.Microsecond, time.Since(l.begunAt))
	l.last = dfs.Latest(latencySamples, l.last, took)
	l.excess = dfs.Latest(latencySamples, l.excess, took-l.limitLocked(fsys))
}

// limitLocked returns the time from which the running probe is slow. It grows with the requests
// that the disk has served meanwhile.
func (l *latencies) limitLocked(fsys vfs.FS) time.Duration {
	now, known := vfs.LoadOf(fsys)
	if !known {
		return dfs.SlowDiskTime
	}
	work := time.Duration(now.Requests-l.load.Requests)*requestTime +
		time.Duration(float64(now.Bytes-l.load.Bytes)/hardDiskRate*float64(time.Second))
	return min(max(dfs.SlowFactor*work, fastProbe), slowProbe)
}

// degraded reports whether most of the recent probes were slow.
func (l *latencies) degraded() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.excess) > latencySamples/2 && slices.Sorted(slices.Values(l.excess))[(len(l.excess)-1)/2] >= 0
}

// begin reports whether a probe may start. If one is still running, its time so far counts as a
// sample, so that a hung disk is slow too.
func (l *latencies) begin(fsys vfs.FS) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.begunAt.IsZero() {
		l.addLocked(fsys)
		return false
	}
	l.begunAt = time.Now()
	l.load, _ = vfs.LoadOf(fsys)
	return true
}

// end records a sample if begin has asked for one. Other probes run when the disk is busy, and
// would distort the median.
func (l *latencies) end(fsys vfs.FS) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.begunAt.IsZero() {
		l.addLocked(fsys)
	}
	l.begunAt = time.Time{}
}

// ProbeDisks makes each disk write, sync and read back one block in the background. A disk that
// fails the probe is marked as failed. The caller must call it periodically.
func (s *Store) ProbeDisks() {
	s.updateAside()
	for _, d := range s.disks {
		if d.failed() == nil && d.latency.begin(d.FS) {
			d.startProbe(0)
		}
	}
}

// startProbe probes the disk in the background, if it has completed no sync for the given time.
func (d *disk) startProbe(quiet time.Duration) {
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	if d.s.closed || d.failed() != nil || !d.progress.beginProbe(quiet) {
		return
	}
	d.s.wg.Go(func() {
		if err := d.classify("write and read "+probeFile, d.probe()); err != nil {
			d.logger.Debug("cannot measure disk latency", "disk", d.Name, "error", err)
		}
		d.progress.endProbe() // first, or a sample could begin that no probe ends
		d.latency.end(d.FS)
	})
}

// takes returns the disk's latency. A hung disk is slow at once, without waiting for the median.
func (d *disk) takes() time.Duration { return max(d.latency.median(), d.progress.hungFor()) }

func (d *disk) degraded() bool { return d.latency.degraded() || d.hung() }

// DiskName returns the name of the disk that has a chunk's replica. It does no I/O.
func (s *Store) DiskName(id dfs.ChunkID) string { return s.diskOf(id).Name }

// probe overwrites probeFile durably, and reads it back. A read error in a replica may be one bad
// sector, but a disk that cannot return what it has just stored has failed.
func (d *disk) probe() error {
	f, err := d.FS.OpenFile(probeFile, os.O_RDWR|os.O_CREATE, 0o644)
	if err == nil {
		block := make([]byte, dfs.BlockSize)
		_, err = f.WriteAt(block, 0)
		if err == nil {
			err = f.Sync()
		}
		if err == nil {
			d.progress.endSync(0)
			vfs.DropCache(f)
			_, err = f.ReadAt(block, 0)
		}
		err = errors.Join(err, f.Close())
	}
	return err
}

// SyncTimes returns the latencies of log syncs since the store was opened, by disk.
func (s *Store) SyncTimes() map[string]meter.Times {
	all := map[string]meter.Times{}
	for _, d := range s.disks {
		all[d.Name] = d.syncs.Times()
	}
	return all
}

// fastest returns the median latency of the fastest working disk, or 0 if none is known.
func (s *Store) fastest() (least time.Duration) {
	for _, d := range s.disks {
		if took := d.latency.median(); took > 0 && (least == 0 || took < least) && d.failed() == nil {
			least = took
		}
	}
	return least
}
