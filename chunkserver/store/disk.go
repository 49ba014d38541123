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

	"dfs/internal/async"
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
	masterReserve atomic.Int64 // bytes to keep free for a master on the same file system; see ReserveForMaster
	logger        hclog.Logger
	unlock        vfs.Unlocker

	// failure marks the disk as failed, permanently. A failed disk refuses writes but tries reads.
	failure atomic.Pointer[error]
	aside   atomic.Bool // see aside.go

	// used is the total size of the replicas' logs, maintained by Replica.setBytes.
	used atomic.Int64

	long     map[*Replica]int64 // the rewriteSpace of each log for which it is not 0; guarded by Store.mu
	longest  atomic.Int64       // the highest value in long; changed under Store.mu
	borrowed atomic.Int64       // the used bytes of all loans

	space        atomic.Pointer[space] // the last result of usage
	lateUsages   atomic.Int32          // its calls that have timed out and still run
	overdueCalls atomic.Int32          // the running calls that show that a failed disk hangs; see await
	hungReads    atomic.Int32          // the running reads that have begun while the disk was hung

	marked map[string][]dfs.ChunkID // what Open has found in lostDir and tornDir

	dead     atomic.Int64           // the sum of the dead bytes in wasteful; changed under Store.mu
	wasteful map[*Replica]time.Time // the logs whose dead bytes count, and when the last died; guarded by Store.mu
	// When FindReleased last saved the list of dead bytes, and used and dead at that time.
	savedAt   time.Time
	savedSums [2]int64

	// postponed has the logs that could not be compacted, each with the space that its rewrite
	// needs, or 0 if that is not known. Guarded by Store.mu.
	postponed        map[*Replica]int64
	warnedOfNoRoomAt time.Time // owned by RetryPostponed

	garbage      atomic.Int64 // the part of used that is garbage; changed under Store.mu
	garbageQueue []*garbage   // oldest first, and may have obsolete entries; guarded by Store.mu
	saved        savedMarks

	// Guarded by Store.mu.
	replicas           int        // listed in Store.replicas
	discarded          int        // those that are garbage
	removable          int        // those that were discarded in the current Store.garbageRound
	duplicated         []*Replica // those of which Open found a second log here
	uncounted          []uncountedLog
	toCompact          []*Replica
	compacting         bool      // compactDisk is running
	nothingToReclaimAt time.Time // when it last found no space to reclaim

	toMove      ranking       // logs to move to other disks; owned by compactDisk
	spaceWanted chan struct{} // holds a token once a write waits for space
	compactedAt atomic.Int64  // when a compaction last made progress, by budget.now

	layoutMu async.Mutex // held while the identity file is written
	layout   int         // the version in the identity file; guarded by layoutMu

	packs    *packs
	budget   *budget
	latency  latencies
	seeking  seekWatch
	progress progress
	syncs    meter.Histogram // latency of log syncs
	errors   atomic.Int64    // failed operations, not counting shortages

	markerMu    async.Mutex   // held while a marker file is written
	hadReplicas bool          // the disk had replicas when it was opened
	masterIndex atomic.Uint64 // the index in its masterIndexFile
	hasBootID   atomic.Bool   // its bootFile has the current boot id
	stale       atomic.Bool   // it may lack acknowledged writes; see MarkStaleDisks
	bare        atomic.Bool   // the last result of mayBeBare

	mu sync.Mutex
	// Guarded by mu.
	credit        int64 // bytes that may be written before asking the file system again
	creditReserve int64 // the reserve that credit allows for
	lent          int64 // the bytes of all loans

	syncing chan struct{} // held while a round syncs
	round   *syncRound    // the round that still accepts members, or nil; guarded by mu
}

// syncRound is a group of logs that share one sync. Its first member performs the sync.
type syncRound struct {
	members int // guarded by disk.mu
	done    chan struct{}
	err     error // valid once done is closed
}

// spaceStep is how many bytes may be written between two checks of the free space.
const spaceStep = 16 * dfs.MiB

// failed returns why the disk has failed, or nil.
func (d *disk) failed() error {
	if p := d.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// closedToData returns why the disk takes no new data however much space it has, or nil.
func (d *disk) closedToData() error {
	if err := d.failed(); err != nil || d.Refusal == nil {
		return err
	}
	return dfserr.Errorf(dfserr.ErrNoSpace, "%s", dfserr.Words(d.Refusal))
}

// diskNamed returns nil for a disk that Open could not read.
func (s *Store) diskNamed(name string) *disk {
	if i := slices.IndexFunc(s.disks, func(d *disk) bool { return d.Name == name }); i >= 0 {
		return s.disks[i]
	}
	return nil
}

// HasFailedDisk reports whether a disk has failed or could not be opened. It takes no lock.
func (s *Store) HasFailedDisk() bool {
	return len(s.unopened) > 0 || slices.ContainsFunc(s.disks, func(d *disk) bool { return d.failed() != nil })
}

// OnFailedDisk reports whether the replica's disk has failed.
func (r *Replica) OnFailedDisk() bool { return r.onDisk().failed() != nil }

// abandon stands in for deleting a replica from a failed disk, which accepts no writes. The store
// forgets the replica and leaves its log in place, so the next start lists it again.
func (r *Replica) abandon() {
	r.s.forget(r)
	_ = r.close(false) // nothing is written
	r.setBytes(0)
}

// markFailed takes the disk out of service after an error that leaves its contents unknown. All
// other errors go to classify. There is no retry: a failed fsync marks the pages clean, so a second
// one could succeed without the data being on disk.
func (d *disk) markFailed(what string, cause error) error {
	d.errors.Add(1)
	err := dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s: %s: %v", d.Name, what, cause)
	if !d.failure.CompareAndSwap(nil, &err) {
		return d.failed()
	}
	d.logger.Error("disk failed and is read-only; to use it again, stop the chunkserver, "+
		"check and remount the file system, and delete the file FAILED on it", "disk", d.Name, "operation", what, "error", cause)
	// The marker file keeps the disk failed after a restart. If it cannot be written either, the
	// next error after the restart marks the disk again.
	if markerErr := vfs.WriteFile(d.FS, failedFile, fmt.Appendf(nil, "%v\n", err), 0o644); markerErr != nil {
		d.logger.Warn("cannot write the file FAILED to the failed disk", "disk", d.Name, "error", markerErr)
	}
	return err
}

// classify converts the error of an operation that has changed nothing, or was undone. A shortage
// of space, inodes, descriptors or memory leaves the disk in service, and any other error fails it.
func (d *disk) classify(what string, err error) error {
	switch {
	case err == nil:
		return nil
	case vfs.IsNoSpace(err):
		d.mu.Lock()
		d.credit = 0
		d.mu.Unlock()
		return dfserr.Errorf(dfserr.ErrNoSpace, "disk %s: %s", d.Name, what)
	case dfserr.IsShortage(err):
		d.logger.Warn("short of file descriptors or memory; refusing requests meanwhile", "error", err)
		return dfserr.Errorf(dfserr.ErrBusy, "disk %s: %s: %v", d.Name, what, err)
	}
	return d.markFailed(what, err)
}

// writeFailed converts the error of a write, given the result of the attempt to undo it.
func (d *disk) writeFailed(what string, err, undo error) error {
	if undo != nil {
		return d.markFailed(what, errors.Join(err, undo))
	}
	return d.classify(what, err)
}

// remove removes a file, but not durably.
func (d *disk) remove(name string) error { return d.classify("remove "+name, d.FS.Remove(name)) }

// putInPlace durably renames a complete, synced log to the replica's file name. With shared, it
// syncs as syncBatched does.
func (d *disk) putInPlace(name string, id dfs.ChunkID, shared bool) error {
	if err := d.FS.Rename(name, chunkFile(id)); err != nil {
		return d.classify("rename "+name, err)
	}
	if !shared {
		return d.syncChunkDir(id)
	}
	if _, err := d.shareSync(func() error { return d.FS.SyncDir(chunkDir(id)) }); err != nil {
		return d.markFailed("sync directory "+chunkDir(id), err)
	}
	return nil
}

// syncChunkDir makes the creation, renaming or removal of a replica's log durable.
func (d *disk) syncChunkDir(id dfs.ChunkID) error { return d.syncDir(chunkDir(id)) }

func (d *disk) syncDir(name string) error {
	if err := d.FS.SyncDir(name); err != nil {
		return d.markFailed("sync directory "+name, err)
	}
	return nil
}

// syncBatched syncs a log whose sync is not urgent. Calls that arrive while the previous round runs
// share one sync of the whole file system. In that case all is true, and the directories are
// durable too.
func (d *disk) syncBatched(f vfs.File) (all bool, err error) { return d.shareSync(f.Sync) }

// shareSync implements syncBatched. It calls alone if it cannot share a sync.
func (d *disk) shareSync(alone func() error) (all bool, err error) {
	d.mu.Lock()
	r := d.round
	if r != nil {
		r.members++
		d.mu.Unlock()
		<-r.done
		if errors.Is(r.err, errors.ErrUnsupported) {
			return false, alone()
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
		return false, alone()
	}
	return true, r.err
}

// loadFailureMarker marks the disk as failed if an earlier process has left failedFile on it.
func (d *disk) loadFailureMarker() error {
	marker, err := vfs.ReadFile(d.FS, failedFile, 64*dfs.KiB)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil && !errors.Is(err, vfs.ErrTooLong) {
		return err
	}
	failure := dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s failed earlier (%.200q). To use it again, stop the chunkserver, "+
		"check and remount the file system, delete the file FAILED in that directory, and start the chunkserver", d.Name, marker)
	d.failure.Store(&failure)
	d.logger.Warn("disk is still marked as failed and is read-only; to use it again, "+
		"stop the chunkserver, check and remount the file system, and delete the file FAILED on it",
		"disk", d.Name, "reason", string(marker))
	return nil
}

// allocate claims n bytes for new data, and removes garbage if necessary. It returns ErrNoSpace
// rather than use the reserve.
func (d *disk) allocate(n int64) error {
	if d.Refusal != nil {
		return d.closedToData()
	}
	err := d.tryAllocate(n)
	if errors.Is(err, dfserr.ErrNoSpace) && d.reclaimable() > 0 {
		return d.s.reclaimAndAllocate(d, n)
	}
	return err
}

// tryAllocate is like allocate, but removes no garbage.
func (d *disk) tryAllocate(n int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if reserve := d.reserved(); d.credit < n || reserve > d.creditReserve {
		d.credit, d.creditReserve = 0, reserve
		free, err := d.freeBeyond(reserve)
		if err != nil {
			return err
		}
		if free < n {
			return dfserr.Errorf(dfserr.ErrNoSpace, "disk %s has %d bytes free beyond its reserve, %d are needed%s", d.Name, max(0, free), n, d.inodesHint())
		}
		d.credit = min(free, spaceStep+n)
	}
	d.credit -= n
	return nil
}

// inodesHint explains a lack of space that df does not show.
func (d *disk) inodesHint() string {
	if last := d.space.Load(); last != nil && last.inodesPercent >= maxInodesPercent {
		return fmt.Sprintf(" (%d%% of the inodes of %s are used)", last.inodesPercent, d.Name)
	}
	return ""
}

// freeBeyond returns the free bytes beyond a reserve, negative when the reserve is in use.
func (d *disk) freeBeyond(reserve int64) (int64, error) {
	return d.freeBy(d.FS.Usage, reserve)
}

func (d *disk) freeBy(usage func() (capacity, free int64, err error), reserve int64) (int64, error) {
	_, free, err := usage()
	switch { // classify would take d.mu, which some callers hold.
	case dfserr.IsShortage(err) || vfs.IsNoSpace(err):
		return 0, dfserr.Errorf(dfserr.ErrBusy, "disk %s: free space: %v", d.Name, err)
	case err != nil:
		return 0, d.markFailed("free space", err)
	}
	return free - reserve, nil
}

// reclaimable returns the bytes of garbage, and of packed logs that are to be wiped.
func (d *disk) reclaimable() int64 { return d.garbage.Load() + d.packs.toWipeBytes.Load() }

// available returns the free and reclaimable bytes beyond the reserve. The result is negative when
// the reserve is in use. It does not wait for a hung disk.
func (d *disk) available() (int64, error) {
	free, err := d.freeBy(d.usage, d.reserved())
	return free + d.reclaimable(), err
}

// chunkDir and chunkFile name a replica's directory and its log.
func chunkDir(id dfs.ChunkID) string { return fmt.Sprintf("%s/%02x", chunksDir, uint8(id)) }

func chunkFile(id dfs.ChunkID) string { return chunkDir(id) + "/" + id.String() }

// Suffixes of temporary logs, which are written next to the logs that they will replace.
const (
	copySuffix    = ".copy"
	compactSuffix = ".compact"
	newSuffix     = ".new" // a log that is being unpacked, or a pack that is being written
)
