package store

import (
	"bytes"
	"cmp"
	"errors"
	"io/fs"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// Only an open log knows its dead bytes, and opening all logs takes a hard disk hours. So each disk
// saves a list of them now and then, and a start opens only the logs that have changed since. The
// list is a hint: a compaction goes by the log, and opening a log corrects its entry.

const (
	deadListFile  = "dead"
	deadListMagic = "dfs-chunkserver-dead 1\n"
	deadEntrySize = 24
	maxDeadList   = dfs.GiB
	// saveDeadEvery is the least time between two lists.
	saveDeadEvery = 10 * time.Minute
	// mtimeSlack covers the coarse clock of a file system.
	mtimeSlack = 5 * time.Second
	// countTime is how long the store opens logs at a time.
	countTime = 100 * time.Millisecond
)

// deadList is the contents of deadListFile. Logs without an entry had no dead bytes.
type deadList struct {
	savedAt int64 // in nanoseconds since 1970
	logs    map[dfs.ChunkID]deadEntry
}

type deadEntry struct{ bytes, dead int64 }

// readDeadList returns the disk's list, or nil if it has none that can be trusted.
func (d *disk) readDeadList() *deadList {
	b, err := vfs.ReadFile(d.FS, deadListFile, maxDeadList)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			d.logger.Warn("cannot read the list of dead bytes; will count them again", "disk", d.Name, "error", err)
		}
		return nil
	}
	b, ok := bytes.CutPrefix(b, []byte(deadListMagic))
	in := decoder{b: b}
	list := &deadList{savedAt: int64(in.u64()), logs: map[dfs.ChunkID]deadEntry{}}
	for range in.count(deadEntrySize, maxDeadList) {
		id := dfs.ChunkID(in.u64())
		list.logs[id] = deadEntry{int64(in.u64()), int64(in.u64())}
	}
	if crc := in.u32(); !ok || in.finish() != nil || crc != dfs.CRC(b[:len(b)-4]) {
		d.logger.Warn("marker file is damaged", "disk", d.Name, "file", deadListFile)
		return nil
	}
	if list.savedAt > time.Now().UnixNano() { // The clock has gone back, so mtimes mean nothing.
		return nil
	}
	return list
}

// saveDeadList writes the disk's list, if that is due and all its logs are known.
func (d *disk) saveDeadList() {
	s, now, sums := d.s, time.Now(), [2]int64{d.used.Load(), d.dead.Load()}
	if now.Sub(d.savedAt) < saveDeadEvery || sums == d.savedSums || d.failed() != nil {
		return
	}
	var entries encoder
	add := func(r *Replica) {
		entries.u64(uint64(r.id))
		entries.u64(uint64(r.bytes.Load()))
		entries.u64(uint64(r.dead.Load()))
	}
	s.mu.Lock()
	known := len(d.uncounted) == 0
	if known {
		for r := range d.postponed {
			add(r)
		}
		for r := range d.wasteful {
			add(r)
			s.yieldLocked()
		}
	}
	s.mu.Unlock()
	if !known {
		return
	}
	var e encoder
	e.u64(uint64(now.UnixNano()))
	e.u32(uint32(len(entries.b) / deadEntrySize))
	e.b = append(e.b, entries.b...)
	e.u32(dfs.CRC(e.b))
	d.savedAt = now
	if err := vfs.WriteFile(d.FS, deadListFile, slices.Concat([]byte(deadListMagic), e.b), 0o644); err != nil {
		d.logger.Debug("cannot save the list of dead bytes", "disk", d.Name, "error", err)
		return
	}
	d.savedSums = sums
}

// uncountedLog is a log whose dead bytes are not known.
type uncountedLog struct {
	r        *Replica
	modified int64 // in nanoseconds since 1970
}

// recallDead takes a log's dead bytes from the saved list, which may be nil, or else leaves the log
// to countLogs. Open calls it for each replica.
func (d *disk) recallDead(r *Replica, modified int64, saved *deadList) {
	if r.id.IsStripe() || r.bytes.Load() <= dfs.BlockSize || d.s.opts.NoCompaction {
		return
	}
	if saved != nil && modified < saved.savedAt-int64(mtimeSlack) {
		if e, listed := saved.logs[r.id]; !listed || e.bytes == r.bytes.Load() {
			r.setDead(e.dead, longAgo())
			return
		}
	}
	d.uncounted = append(d.uncounted, uncountedLog{r, modified})
}

// sortUncounted puts the most recently written logs first, because they have the most dead bytes.
func (d *disk) sortUncounted() {
	slices.SortFunc(d.uncounted, func(a, b uncountedLog) int {
		return cmp.Or(cmp.Compare(b.modified, a.modified), cmp.Compare(a.r.id, b.r.id))
	})
}

// countLater leaves the log to countLogs.
func (r *Replica) countLater() {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	if !r.s.opts.NoCompaction {
		r.disk.uncounted = append(r.disk.uncounted, uncountedLog{r: r})
	}
}

// FindReleased counts the dead bytes of some logs on the named disk for which they are not known:
// after a start, or after the deletion of a snapshot. Now and then it saves the counts. The caller
// calls FindReleased periodically, from one goroutine for each disk.
func (s *Store) FindReleased(name string) {
	if d := s.diskNamed(name); d != nil && !d.countLogs() {
		d.saveDeadList()
	}
}

// countLogs counts the dead bytes of some uncounted logs. It returns false if there are none.
func (d *disk) countLogs() (some bool) {
	for until := time.Now().Add(countTime); time.Now().Before(until); some = true {
		r := d.nextUncounted()
		if r == nil {
			break
		}
		if r.onDisk().failed() != nil || r.Discarded() {
			continue
		}
		if o, err := r.acquire(); err == nil { // Otherwise it is deleted, or the scrubber reports it.
			o.recountRetained()
			r.release()
		}
	}
	return some
}

func (d *disk) nextUncounted() *Replica {
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	if len(d.uncounted) == 0 {
		d.uncounted = nil
		return nil
	}
	r := d.uncounted[0].r
	d.uncounted = d.uncounted[1:]
	return r
}
