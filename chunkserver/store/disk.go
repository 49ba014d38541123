package store

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/meter"
	"dfs/internal/vfs"
)

// disk is one disk of an open Store.
type disk struct {
	Disk
	s             *Store
	id            uint64
	reserve       int64
	masterReserve atomic.Int64 // bytes that the master needs free, which is on the same file system; see LeaveRoom
	logger        hclog.Logger
	unlock        vfs.Unlocker

	// failure condemns the disk: once set it stays. Writes are refused, reads still tried.
	failure atomic.Pointer[error]

	// used is the bytes of the replicas' logs, kept up as they change (Replica.setBytes).
	used atomic.Int64

	garbage      atomic.Int64 // bytes of them that are garbage; changed with Store.mu
	garbageQueue []*garbage   // oldest first, and some that are none any more; guarded by Store.mu

	// Guarded by Store.mu.
	toCompact          []*Replica
	compacting         bool      // compactDisk runs
	nothingToReclaimAt time.Time // when it last found no room to win

	overwrittenKnown bool // compactDisk's: of all logs it is known how much a compaction would save

	packs   *packs
	latency latencies
	syncs   meter.Histogram // of logs
	errors  atomic.Int64    // operations that have failed, but for want of room

	hadReplicas bool          // it had replicas when it was opened
	masterIndex atomic.Uint64 // the index in its note
	stale       atomic.Bool   // it has missed something

	mu     sync.Mutex
	credit int64 // bytes that may be written before asking the file system again; guarded by mu

	syncing chan struct{} // held during a round
	round   *syncRound    // that gathers, nil when none does; guarded by mu
}

// syncRound is some logs that are synced together. Its first member does it.
type syncRound struct {
	members int // guarded by disk.mu
	done    chan struct{}
	err     error // valid once done is closed
}

// spaceStep is how many bytes are written between two looks at the free space.
const spaceStep = 16 * dfs.MiB

// failed returns why the disk is condemned, nil when it is not.
func (d *disk) failed() error {
	if p := d.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// HasFailedDisk reports whether a disk is condemned or could not be opened. It takes no lock.
func (s *Store) HasFailedDisk() bool {
	return len(s.unopened) > 0 || slices.ContainsFunc(s.disks, func(d *disk) bool { return d.failed() != nil })
}

// OnFailedDisk reports whether the replica's disk is condemned.
func (r *Replica) OnFailedDisk() bool { return r.onDisk().failed() != nil }

// abandon takes the place of removing a replica from a condemned disk, which takes no writes. The
// store forgets the replica and leaves its log alone. The next start lists it again.
func (r *Replica) abandon() {
	r.s.forget(r)
	_ = r.close(false) // nothing is written
	r.setBytes(0)
}

// markFailed records the first failed write or sync. A second try might succeed without the data being
// on the disk (fsync marks pages clean when it fails), so there is none.
func (d *disk) markFailed(what string, cause error) error {
	d.errors.Add(1)
	err := dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s: %s: %v", d.Name, what, cause)
	if !d.failure.CompareAndSwap(nil, &err) {
		return d.failed()
	}
	d.logger.Error("disk condemned: no more writes until it is re-admitted", "disk", d.Name, "operation", what, "error", cause)
	// The note keeps the disk condemned after a restart. If it cannot be written either, the next
	// failure will condemn the disk again.
	if markerErr := vfs.WriteFile(d.FS, failedFile, fmt.Appendf(nil, "%v\n", err), 0o644); markerErr != nil {
		d.logger.Warn("could not note on the disk that it is condemned", "disk", d.Name, "error", markerErr)
	}
	return err
}

// classify returns the error of an operation that can be repeated, or left out, without harm: only one
// that is about the hardware condemns the disk.
func (d *disk) classify(what string, err error) error {
	switch {
	case err == nil:
		return nil
	case isNoSpace(err):
		return dfserr.Errorf(dfserr.ErrNoSpace, "disk %s: %s", d.Name, what)
	case vfs.IsTransient(err):
		d.errors.Add(1)
		return dfserr.Errorf(dfserr.ErrBusy, "disk %s: %s: %v", d.Name, what, err)
	}
	return d.markFailed(what, err)
}

// putInPlace gives a whole and durable log the name of a replica's, durably.
func (d *disk) putInPlace(name string, id dfs.ChunkID) error {
	if err := d.FS.Rename(name, chunkFile(id)); err != nil {
		return d.markFailed("rename "+name, err)
	}
	return d.syncChunkDir(id)
}

// syncChunkDir makes the name of a replica's log durable, or its removal.
func (d *disk) syncChunkDir(id dfs.ChunkID) error {
	if err := d.FS.SyncDir(chunkDir(id)); err != nil {
		return d.markFailed("sync directory "+chunkDir(id), err)
	}
	return nil
}

// syncBatched makes a log durable whose sync is not urgent. What others want synced while the disk
// is busy with the round before is synced in one go with everything else on the disk: then all is
// true, and the directories are durable as well.
func (d *disk) syncBatched(f vfs.File) (all bool, err error) {
	d.mu.Lock()
	r := d.round
	if r != nil {
		r.members++
		d.mu.Unlock()
		<-r.done
		if errors.Is(r.err, errors.ErrUnsupported) {
			return false, f.Sync()
		}
		return true, r.err
	}
	r = &syncRound{members: 1, done: make(chan struct{})}
	d.round = r
	d.mu.Unlock()
	d.syncing <- struct{}{}
	defer func() { <-d.syncing }()
	d.mu.Lock()
	d.round = nil
	single := r.members == 1
	d.mu.Unlock()
	if !single {
		r.err = d.FS.SyncAll()
	}
	close(r.done)
	if single || errors.Is(r.err, errors.ErrUnsupported) {
		return false, f.Sync()
	}
	return true, r.err
}

// loadFailureMarker condemns the disk when an earlier process noted that it is.
func (d *disk) loadFailureMarker() error {
	marker, err := vfs.ReadFile(d.FS, failedFile, 64*dfs.KiB)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil && !errors.Is(err, vfs.ErrTooLong) {
		return err
	}
	failure := dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s was condemned earlier (%.200q); re-admit it once it is repaired", d.Name, marker)
	d.failure.Store(&failure)
	d.logger.Warn("disk is still condemned; it is read-only", "disk", d.Name, "reason", string(marker))
	return nil
}

// ReserveForMaster has so many bytes stay free for the master on the disks that share its file system,
// whatever their reserve is. The master takes no changes without them.
func (s *Store) ReserveForMaster(device string, bytes int64) {
	for _, d := range s.disks {
		reserve := bytes
		if d.Device == "" || d.Device != device {
			reserve = 0
		}
		if d.masterReserve.Swap(reserve) < reserve {
			d.mu.Lock()
			d.credit = 0
			d.mu.Unlock()
		}
	}
}

// reserved returns how many bytes stay free.
func (d *disk) reserved() int64 { return max(d.reserve, d.masterReserve.Load()) }

// allocate asks for n bytes of space for new data, and removes garbage for it. ErrNoSpace when it
// would use the reserve.
func (d *disk) allocate(n int64) error {
	err := d.tryAllocate(n)
	if errors.Is(err, dfserr.ErrNoSpace) && d.reclaimable() > 0 {
		return d.s.reclaimAndAllocate(d, n)
	}
	return err
}

// tryAllocate is spend for what is free already.
func (d *disk) tryAllocate(n int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.credit < n {
		free, err := d.freeBeyond(d.reserved())
		if err != nil {
			return err
		}
		if free < n {
			return dfserr.Errorf(dfserr.ErrNoSpace, "disk %s has %d bytes free beyond its reserve, %d are needed", d.Name, max(0, free), n)
		}
		d.credit = min(free, spaceStep+n)
	}
	d.credit -= n
	return nil
}

// freeBeyond returns the free bytes beyond a reserve, negative when the reserve is in use.
func (d *disk) freeBeyond(reserve int64) (int64, error) {
	_, free, err := d.FS.Usage()
	if err != nil {
		return 0, dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s: free space: %v", d.Name, err)
	}
	return free - reserve, nil
}

// reclaimable returns how many bytes are garbage, or are to be wiped in packs.
func (d *disk) reclaimable() int64 { return d.garbage.Load() + d.packs.toWipeBytes.Load() }

// available returns how many bytes are free beyond the reserve, or would be without those that are not
// needed; negative when the reserve is in use.
func (d *disk) available() (int64, error) {
	free, err := d.freeBeyond(d.reserved())
	return free + d.reclaimable(), err
}

// chunkDir and chunkFile name a replica's directory and its log.
func chunkDir(id dfs.ChunkID) string { return fmt.Sprintf("%s/%02x", chunksDir, uint8(id)) }

func chunkFile(id dfs.ChunkID) string { return chunkDir(id) + "/" + id.String() }

// Suffixes of logs that are being written, next to those they will replace.
const (
	copySuffix    = ".copy"
	compactSuffix = ".compact"
	newSuffix     = ".new" // on its way out of a pack; of a pack that is being written, too
)
