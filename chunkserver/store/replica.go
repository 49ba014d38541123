package store

import (
	"errors"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Replica is one replica of a chunk. It is safe for concurrent use. Any method may have to open the
// log first, and can then return ErrDiskFailed if it cannot be read, ErrFormat if a newer release
// wrote it, ErrNotExist if the replica was deleted or its creation never became durable, or
// ErrClosed if the store is closed.
type Replica struct {
	// The store keeps one for each replica on its disks. The fields are ordered to fit 128 bytes.

	s  *Store
	id dfs.ChunkID
	// Changing disk needs Store.mu, and also appendMu and mu of the openLog, or openMu while the
	// log is closed.
	disk *disk

	bytes atomic.Int64 // size of the log file, as counted in disk.used
	dead  atomic.Int64 // the part of bytes that a compaction would free (dead.go); changed under s.mu

	// packed locates the log in a pack; nil: the log has its own file. It is changed under openMu
	// while the log is closed, and otherwise under appendMu.
	packed atomic.Pointer[packed]

	caughtUp atomic.Uint64 // see SetCaughtUp; or tornBit alone

	openMu     async.Mutex // serialises opening and closing the log
	open       *openLog    // nil while closed or closing; changed under both openMu and s.mu
	duplicates *[]place    // logs of the same chunk on other disks, or nil; guarded by openMu
	// unreadableSince is when read errors began to prevent opening the log, or nil. Guarded by
	// openMu.
	unreadableSince *time.Time
	closedClean     bool // the log was closed with everything durable; guarded by openMu
	copied          bool // copied to a pack and not opened since; guarded by openMu

	// Guarded by s.mu.
	used          bool // used since the clock hand of victimLocked last passed
	recent        bool // used since the last PackIdle
	gone          bool // deleted
	queued        bool // for compaction
	preallocTicks int8 // calls of TrimIdlePrealloc until the preallocation is trimmed; 0: there is none
	garbage       *garbage
	users         int32 // calls in progress

	allocated atomic.Bool // the log may have blocks beyond the end of its file (allocate.go)
}

// ID returns the chunk's id.
func (r *Replica) ID() dfs.ChunkID { return r.id }

// Disk returns the name of the disk that the replica is on.
func (r *Replica) Disk() string { return r.onDisk().Name }

// DiskBytes returns the length of the log file, without opening it.
func (r *Replica) DiskBytes() int64 { return r.bytes.Load() }

// SetCaughtUp records that the log has every mutation acknowledged under configuration v. That
// stays true, because the primary must either send each mutation here or change the configuration.
func (r *Replica) SetCaughtUp(v dfs.Version) {
	if r.caughtUp.Swap(uint64(v)) == tornBit {
		r.unmarkTorn()
	}
}

// CaughtUpVersion returns the version of this process's last SetCaughtUp call, or 0.
func (r *Replica) CaughtUpVersion() dfs.Version { return dfs.Version(r.caughtUp.Load() &^ tornBit) }

// setBytes records the size of the replica's log file, which is 0 once it is removed. The caller
// must not hold Store.mu.
func (r *Replica) setBytes(n int64) {
	d, before := r.disk, r.bytes.Swap(n)
	d.used.Add(n - before)
	if 0 < n && n < before {
		r.recountGarbage()
	}
	if d.rewriteSpace(n) != d.rewriteSpace(before) {
		r.s.mu.Lock()
		defer r.s.mu.Unlock()
		r.updateReserveLocked()
	}
}

// openLog is a replica whose log is open.
//
// Locks, in order: Replica.openMu, syncMu, appendMu, mu, Store.mu. x is changed only with appendMu
// and mu both held, except for x.committed and x.pending, for which mu is enough; so holding either
// makes the rest readable.
type openLog struct {
	r        *Replica
	scans    scanDetector
	readOnce readOnce

	compactMu async.Mutex // one compaction at a time; before all others
	syncMu    async.Mutex // one fsync at a time

	// timelineMu is held while the timeline is built, so that concurrent readers scan the log once.
	// The caller holds no other lock.
	timelineMu async.Mutex

	appendMu async.Mutex // one writer at a time
	// Guarded by appendMu.
	footer      bool   // the file has an index footer after x.end
	dirDirty    bool   // the directory entry may not be durable
	preMark     int64  // if the last record is a mark: its position,
	preChain    uint32 // and the checksum chain at that position
	preallocEnd int64  // end of the preallocation; there is none unless this is beyond x.end
	smallSyncs  int    // consecutive small syncs (preallocateLocked)
	idleFor     int    // calls of IndexIdle since the last record other than a mark
	closedClean bool   // closed, with everything durable
	buf         []byte // scratch of writeRecord
	vec         [][]byte

	mu           sync.RWMutex
	log          *logFile
	x            *index
	drops        int       // counts DropAfter calls and replacements of the log
	corrupt      error     // damage found, nil for none
	structural   bool      // the damage is to the log as a whole
	repaired     *timeline // the result of RepairHeaders, or nil; dropped when drops changes
	ended        error     // why the log is closed, nil while it is open
	idleCheckSeq dfs.Seq   // the last seq at the previous CompactIdle
	skipped      bool      // skipIfUncommitted has hidden its dead bytes
}

func newOpenLog(r *Replica, log *logFile, x *index) *openLog {
	o := &openLog{r: r, log: log, x: x, preMark: -1}
	o.updateDead(longAgo())
	return o
}

// acquire keeps the replica's log open until release, and opens it first when it is closed.
func (r *Replica) acquire() (*openLog, error) {
	if _, err := r.use(); err != nil {
		return nil, err
	}
	return r.openUsed()
}

// use is the first half of acquire, which does no I/O. It returns the budget of the replica's disk.
func (r *Replica) use() (*budget, error) {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	switch {
	case r.s.closed:
		return nil, dfserr.Errorf(dfserr.ErrClosed, "store")
	case r.gone:
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "replica of chunk %v was deleted", r.id)
	}
	r.users++
	r.used, r.recent = true, true
	return r.disk.budget, nil
}

// openUsed is the second half of acquire. If it fails, it releases the replica.
func (r *Replica) openUsed() (_ *openLog, err error) {
	// The users of an open log avoid openMu. It passes to its waiters in order, so they would form
	// a convoy on a hot replica.
	r.s.mu.Lock()
	o, crowded := r.open, r.s.crowdedLocked()
	r.s.mu.Unlock()
	if o != nil {
		if crowded {
			r.s.evict()
		}
		return o, nil
	}
	r.openMu.Lock()
	if o = r.open; o == nil {
		r.closedClean = false
		if o, err = r.openLocked(); err == nil {
			if !r.s.opened(r, o) {
				err = errors.Join(dfserr.Errorf(dfserr.ErrClosed, "store"), o.shutdown(false, dfserr.ErrClosed))
			}
		}
	}
	r.openMu.Unlock()
	if err != nil {
		r.release()
		return nil, err
	}
	r.s.evict()
	return o, nil
}

// logIfOpen returns the open log or nil, without waiting for a disk. It does not keep the log open.
func (r *Replica) logIfOpen() *openLog {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	return r.open
}

// durable reports whether there is nothing to sync, without opening a log that is closed for that.
func (r *Replica) durable() bool {
	r.openMu.Lock()
	defer r.openMu.Unlock()
	return r.open == nil && r.closedClean && r.disk.failed() == nil
}

func (r *Replica) release() {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	r.users--
}

// opened lists a replica as open. It returns false when the store has been closed meanwhile.
func (s *Store) opened(r *Replica, o *openLog) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	r.checkSavedMarkLocked(o.x.version)
	r.open, s.open = o, append(s.open, r)
	return true
}

// earlyBatch is how many replicas are closed at a time in the background.
const earlyBatch = 256

// crowdedLocked reports whether the open logs are near or above their limit.
func (s *Store) crowdedLocked() bool { return len(s.open) > s.opts.MaxOpen-s.opts.MaxOpen/8 }

// evict closes unused replicas while more than MaxOpen are open. That makes the caller wait for the
// disk, so near the limit evict starts closing some in the background.
func (s *Store) evict() {
	for {
		s.mu.Lock()
		if few := s.opts.MaxOpen / 8; few > 0 && s.crowdedLocked() {
			s.startClosingLocked(s.opts.MaxOpen - 2*few)
		}
		victim := s.victimLocked(s.opts.MaxOpen)
		s.mu.Unlock()
		if victim == nil {
			return
		}
		victim.onDisk().await(s.detach(victim.closeIdle))
	}
}

// CloseUnused starts to close the logs that are not in use, to free their descriptors.
func (s *Store) CloseUnused() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.startClosingLocked(0)
}

func (s *Store) startClosingLocked(limit int) {
	if !s.closing && !s.closed {
		s.closing = true
		s.wg.Add(1)
		go s.closeEarly(limit)
	}
}

// closeEarly closes unused replicas until at most limit are open.
func (s *Store) closeEarly(limit int) {
	defer s.wg.Done()
	for {
		var victims []*Replica
		s.mu.Lock()
		for len(victims) < earlyBatch {
			r := s.victimLocked(limit)
			if r == nil {
				break
			}
			victims = append(victims, r)
		}
		s.closing = len(victims) > 0
		s.mu.Unlock()
		if len(victims) == 0 {
			return
		}
		s.closeVictims(victims)
	}
}

// closeVictims closes replicas that takeOpenLocked has returned, and batches their syncs.
func (s *Store) closeVictims(victims []*Replica) {
	var wg sync.WaitGroup
	for _, r := range victims {
		wg.Go(func() {
			if err := r.SyncBatched(); err != nil { // closeIdle meets the error again and logs it
				s.logger.Debug("cannot sync replica before closing it", "chunk", r.id, "error", err)
			}
			r.closeIdle()
		})
	}
	wg.Wait()
}

// victimLocked takes a replica that was not used lately off the list of open ones and acquires it;
// nil when no more than limit are open or all are in use or on hung disks.
func (s *Store) victimLocked(limit int) *Replica {
	if s.closed || len(s.open) <= limit {
		return nil
	}
	for range 2 * len(s.open) {
		s.hand = (s.hand + 1) % len(s.open)
		r := s.open[s.hand]
		switch {
		case r.users > 0 || r.disk.hung():
		case r.used:
			r.used = false
		default:
			s.takeOpenLocked(s.hand)
			s.hand = max(0, s.hand-1)
			return r
		}
	}
	return nil
}

// takeOpenLocked takes a replica off the list of open ones, and acquires it for closeIdle.
func (s *Store) takeOpenLocked(i int) *Replica {
	r, last := s.open[i], len(s.open)-1
	s.open[i] = s.open[last]
	s.open = s.open[:last]
	r.users++
	s.wg.Add(1)
	return r
}

// closeIdle closes a replica that takeOpenLocked returned, unless it has come into use since.
func (r *Replica) closeIdle() {
	defer r.s.wg.Done()
	defer r.release()
	r.openMu.Lock()
	defer r.openMu.Unlock()
	o := r.open
	if o == nil {
		return
	}
	r.s.mu.Lock()
	busy, clean := r.users > 1 && !r.s.closed, !r.s.killed
	if busy {
		r.s.open = append(r.s.open, r)
	} else {
		r.open = nil // a new user must now wait for openMu
	}
	r.s.mu.Unlock()
	if busy {
		return
	}
	if err := o.shutdown(clean, dfserr.Errorf(dfserr.ErrClosed, "log of chunk %v", r.id)); err != nil {
		r.s.logger.Warn("cannot close replica", "chunk", r.id, "error", err)
	}
	r.closedClean = o.closedClean
}

// openLocked opens and recovers the log; openMu is held.
func (r *Replica) openLocked() (*openLog, error) {
	if r.deleted() { // deleted by a call that had the log open before
		return nil, dfserr.Errorf(dfserr.ErrNotExist, "replica of chunk %v was deleted", r.id)
	}
	if r.duplicates != nil {
		if err := r.chooseLog(); err != nil {
			return nil, err
		}
	}
	d, e := r.disk, r.packed.Load()
	name, flag := chunkFile(r.id), os.O_RDWR
	if e != nil {
		name = packFile(e.pack.number)
	}
	if e != nil || d.failed() != nil {
		flag = os.O_RDONLY
	}
	r.copied = false
	f, err := d.FS.OpenFile(name, flag, 0)
	if dfserr.IsShortage(err) {
		return nil, d.classify("open "+name, err)
	}
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrDiskFailed, "disk %s: open %s: %v", d.Name, name, err)
	}
	var rec recovered
	if e == nil {
		rec, err = recoverLog(f, r.s.cluster, r.id)
	} else {
		e.readers.Add(1)
		f = &section{f, e}
		rec, err = recoverPacked(f, e, r.s.cluster)
	}
	switch {
	case !errors.Is(err, dfserr.ErrDiskFailed):
		r.unreadableSince = nil
	case r.unreadable():
		rec, err = recoverReadable(f, r.s.cluster, r.id, err)
	}
	if err != nil {
		err = errors.Join(err, f.Close())
		if errors.Is(err, errNeverDurable) {
			return nil, r.removeIncomplete(err)
		}
		return nil, err
	}
	o := newOpenLog(r, rec.log, rec.x)
	o.footer = rec.footer
	o.dirDirty = rec.x.synced <= fileHeaderSize || e == nil && d.packs.has(r.id)
	if rec.corrupt != nil {
		o.corrupt, o.structural = rec.corrupt, true
		o.updateDead(longAgo())
		r.s.logger.Error("replica is corrupt and quarantined", "chunk", r.id, "disk", d.Name, "error", rec.corrupt)
	}
	if rec.tornAt >= 0 && d.failed() == nil {
		if !rec.zeroTail {
			r.markTorn(d)
			r.s.logger.Warn("truncating torn tail of replica log",
				"chunk", r.id, "disk", d.Name, "at", rec.tornAt, "last_seq", rec.x.lastSeq)
		}
		// Sync the truncation before new records overwrite the torn tail.
		err := f.Truncate(rec.tornAt)
		if err == nil {
			err = f.Sync()
		}
		if err != nil {
			return nil, errors.Join(d.markFailed("truncate the torn tail of "+name, err), rec.log.release())
		}
		r.setBytes(rec.tornAt)
	}
	return o, nil
}

// removeIncomplete removes a log whose creation was undone by a crash, or whose wiping from a pack
// was interrupted by one.
func (r *Replica) removeIncomplete(cause error) error {
	if r.disk.failed() == nil {
		if err := r.removeLog(); err != nil {
			return err
		}
	}
	r.s.forget(r)
	r.setBytes(0)
	r.s.lostLogs.Add(1)
	return dfserr.Errorf(dfserr.ErrNotExist, "replica of chunk %v: %v", r.id, cause)
}

// LostLogs counts the logs that Chunks may have listed, but that turned out to be empty. A crash
// leaves such files, and so does damage. A disk that returns from being set aside and a saved
// garbage mark that proves wrong count too, because they also outdate the chunk report.
func (s *Store) LostLogs() uint64 { return s.lostLogs.Load() }

// shutdown closes the log. With clean set it first syncs the log, unless it is corrupt as a whole,
// and writes an index footer. The next open then needs no scan, which a damaged header would stop.
// Calls in progress fail with why.
func (o *openLog) shutdown(clean bool, why error) error {
	o.syncMu.Lock()
	defer o.syncMu.Unlock()
	o.appendMu.Lock()
	defer o.appendMu.Unlock()
	if o.ended != nil {
		return nil
	}
	var err error
	if clean && !o.structural && o.r.disk.failed() == nil {
		err = o.writeFooterLocked()
		o.closedClean = err == nil
	}
	o.shutdownLocked(why)
	return err
}

// shutdownLocked closes the log without writing; appendMu is held.
func (o *openLog) shutdownLocked(why error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.ended != nil {
		return
	}
	o.ended = why
	o.r.s.timelines.remove(o)
	if err := o.log.release(); err != nil {
		o.r.s.logger.Warn("cannot close replica log", "chunk", o.r.id, "error", err)
	}
}

// writeFooterLocked makes the log durable and puts an index footer after it; syncMu and appendMu
// are held.
func (o *openLog) writeFooterLocked() error {
	d, x := o.r.disk, o.x
	if o.footer {
		return nil
	}
	if err := o.trimPreallocLocked(); err != nil { // recovery expects the footer at the end of the file
		return err
	}
	if x.dirtyEnd <= x.synced && o.preMark == x.synced {
		// Only a mark follows what is durable. The footer takes its place.
		o.mu.Lock()
		x.end, x.chain = o.preMark, o.preChain
		o.mu.Unlock()
	}
	if x.end > x.synced || o.dirDirty {
		if err := o.log.f.Sync(); err != nil {
			return d.markFailed("sync "+chunkFile(o.r.id), err)
		}
		if err := o.syncDirLocked(); err != nil {
			return err
		}
	}
	o.mu.RLock()
	payload, ok := x.encodeFooter()
	o.mu.RUnlock()
	if !ok {
		return nil
	}
	t := trailer{
		end: x.end, footerLen: int64(len(payload)), chain: x.chain, newest: x.storedNewest(),
		footerCRC: dfs.UpdateCRC(o.log.seed, payload),
	}
	if free, err := d.freeBeyond(d.reserved()); err != nil || free < t.footerLen {
		return err // the next open will scan the log
	}
	last := t.encode(nil, o.log.seed)
	if _, err := o.log.f.WriteVAt([][]byte{payload, last}, x.end); err != nil {
		err = d.writeFailed("write index footer of "+chunkFile(o.r.id), err, o.truncateLocked())
		if errors.Is(err, dfserr.ErrNoSpace) {
			return nil
		}
		return err
	}
	o.r.setBytes(x.end + int64(len(payload)+len(last)))
	return nil
}

// syncDirLocked makes the directory entry durable if it may not be; appendMu is held.
func (o *openLog) syncDirLocked() error {
	if !o.dirDirty {
		return nil
	}
	if err := o.r.disk.syncChunkDir(o.r.id); err != nil {
		return err
	}
	o.dirDirty = false
	return nil
}

// usable returns why the log can neither be read nor written, nil when it can; mu or appendMu is
// held.
func (o *openLog) usable() error { return o.ended }

// checkIntact is like usable, but also refuses a log with structural damage.
func (o *openLog) checkIntact() error {
	o.mu.RLock()
	defer o.mu.RUnlock()
	return o.checkIntactLocked()
}

func (o *openLog) checkIntactLocked() error {
	if o.ended != nil {
		return o.ended
	}
	if o.structural {
		return o.corrupt
	}
	return nil
}

// markCorrupt records corruption that a read has found.
func (o *openLog) markCorrupt(log *logFile, err error, structural bool) {
	o.mu.Lock()
	first, d := false, o.r.disk
	if o.log == log && (o.corrupt == nil || structural && !o.structural) {
		o.corrupt, o.structural, first = err, structural, true
		o.updateDead(longAgo())
	}
	o.mu.Unlock()
	if first {
		o.r.s.logger.Error("replica is corrupt", "chunk", o.r.id, "disk", d.Name, "error", err)
	}
}

// State describes the replica. For a corrupt one it describes the intact part of the log.
func (r *Replica) State() (State, error) {
	o, err := r.acquire()
	if err != nil {
		return State{}, err
	}
	defer r.release()
	o.mu.RLock()
	defer o.mu.RUnlock()
	if err := o.usable(); err != nil {
		return State{}, err
	}
	x := o.x
	state := State{
		Version: x.version, LastSeq: x.lastSeq, BaseSeq: x.baseSeq, Epochs: slices.Clone(x.epochs),
		Committed: x.committed, Length: x.length, CommittedLength: x.committedLength, TruncVersion: x.truncVersion,
		Pins: slices.Clone(x.pins), Synced: x.syncedSeq, DiskBytes: r.bytes.Load(), Disk: r.disk.Name,
		CopyBytes: x.end - max(0, x.garbage()),
	}
	if o.corrupt != nil {
		state.Corrupt, state.Structural, state.CorruptReason = true, o.structural, o.corrupt.Error()
	}
	return state, nil
}

// LookupRequest reports whether a writer's request is in the log, and returns its offset in the
// chunk and its seq. It returns ErrDuplicate if the request is too old to be known (WriterWindow).
func (r *Replica) LookupRequest(writer, request uint64) (off int64, seq dfs.Seq, found bool, err error) {
	o, err := r.acquire()
	if err != nil {
		return 0, 0, false, err
	}
	defer r.release()
	o.mu.RLock()
	defer o.mu.RUnlock()
	if err := o.checkIntactLocked(); err != nil {
		return 0, 0, false, err
	}
	d, found, err := o.x.writers.get(writer, request)
	if err != nil {
		return 0, 0, false, dfserr.Errorf(dfserr.ErrDuplicate, "chunk %v: %v", r.id, err)
	}
	return d.off, d.seq, found, nil
}

// Lacks reports whether a writer's request is certainly not in the log. If in doubt it returns
// false.
func (r *Replica) Lacks(writer, request uint64) bool {
	o, err := r.acquire()
	if err != nil {
		return false
	}
	defer r.release()
	o.mu.RLock()
	defer o.mu.RUnlock()
	return o.checkIntactLocked() == nil && o.x.writers.lacks(writer, request)
}

// SetCommitted records that every replica of the configuration has the mutations up to seq. The
// commit point never decreases, and never passes the end of the log.
func (r *Replica) SetCommitted(seq dfs.Seq) error {
	o, err := r.acquire()
	if err != nil {
		return err
	}
	defer r.release()
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.usable(); err != nil {
		return err
	}
	o.x.setCommitted(seq)
	if o.skipped { // Its compaction is due already.
		o.skipped = false
		o.updateDead(longAgo())
	}
	return nil
}

// DirtyUpTo returns the highest mutation that changes a byte of [off, off+n) of the chunk and is
// not known to be committed, 0 when there is none. A read that must not see uncommitted bytes uses
// ReadResult.DirtyUpTo, which belongs to the same instant as the bytes.
func (r *Replica) DirtyUpTo(off, n int64) (dfs.Seq, error) {
	o, err := r.acquire()
	if err != nil {
		return 0, err
	}
	defer r.release()
	o.mu.RLock()
	defer o.mu.RUnlock()
	if err := o.checkIntactLocked(); err != nil {
		return 0, err
	}
	return o.x.dirtyUpTo(off, off+n), nil
}
