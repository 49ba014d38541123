package store

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

const (
	// maxPacked is the longest log that is packed: that of a file of 64 KiB, written at once.
	maxPacked = 68 * dfs.KiB
	// packBytes bounds a pack.
	packBytes = 64 * dfs.MiB
	// stepsPerPause is how many logs a background task handles between two pauses.
	stepsPerPause = 64
	// maxRest limits such a pause. A hard disk copies a log of about a GiB in that time.
	maxRest = 10 * time.Second
)

// PackIdle moves small replicas that were not used since the previous call into packs, if the named
// disk has at least Options.PackLeast of them. It waits for the disk, and pauses for as long as it
// works. Calls for one disk must not overlap.
func (s *Store) PackIdle(ctx context.Context, name string) {
	d := s.diskNamed(name)
	if d == nil {
		return
	}
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return
	}
	s.wg.Add(1)
	s.mu.Unlock()
	defer s.wg.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.background, cancel)()
	d.sweepPacks()                   // a replica can be packed again only after its old packed log is wiped
	if vfs.FreesWholeExtents(d.FS) { // Deleting a packed log would free nothing.
		return
	}
	idle := s.takeIdle(d)
	for len(idle) >= s.opts.PackLeast && ctx.Err() == nil && d.failed() == nil {
		n, err := d.packs.pack(ctx, idle)
		if err != nil && ctx.Err() == nil {
			s.logger.Warn("cannot pack small replicas", "disk", d.Name, "error", err)
		}
		if n == 0 {
			break
		}
		idle = idle[n:]
	}
}

// takeIdle returns a disk's small, unpacked replicas that were not used since the previous call. It
// sorts them by creation, because chunks created together are likely to be deleted together.
func (s *Store) takeIdle(d *disk) []*Replica {
	var idle []*Replica
	s.mu.Lock()
	s.scanLocked(func(r *Replica) {
		if r.disk != d || r.bytes.Load() > maxPacked || r.packed.Load() != nil {
			return
		}
		if !r.recent && r.users == 0 && r.garbage == nil {
			idle = append(idle, r)
		}
		r.recent = false
	})
	s.mu.Unlock()
	slices.SortFunc(idle, func(a, b *Replica) int { return cmp.Compare(a.id, b.id) })
	return slices.CompactFunc(idle, func(a, b *Replica) bool { return a.id == b.id })
}

// pack moves the first n replicas, as many as fit, into a new pack. It skips those that are in use.
func (p *packs) pack(ctx context.Context, idle []*Replica) (n int, err error) {
	d := p.d
	free, err := d.freeBeyond(d.reserved() / 2) // packing frees space, so it may use half of the reserve
	if err != nil || p.cannotPunch {
		return 0, err
	}
	budget := min(free, packBytes) - 2*packHeaderSize
	for n < len(idle) && budget > 0 {
		if budget -= idle[n].bytes.Load() + 2*slotSize; budget >= 0 {
			n++
		}
	}
	if n < d.s.opts.PackLeast {
		return 0, nil
	}
	w, err := p.begin(n)
	if err != nil || w == nil {
		return 0, err
	}
	defer w.end()
	work := pace{began: time.Now()}
	for _, r := range idle[:n] {
		if err := w.add(r); err != nil {
			return 0, err
		}
		if work.step(ctx) {
			w.writeOut()
		}
		if err := ctx.Err(); err != nil {
			return 0, err
		}
	}
	if len(w.logs) == 0 {
		return n, nil
	}
	if err := w.publish(); err != nil {
		return 0, err
	}
	for i, e := range w.logs {
		if err := w.taken[i].moveTo(p, e); err != nil {
			return 0, err
		}
		work.step(ctx)
	}
	return n, nil
}

// restAfter leaves the disk to others for as long as a background task has just used it.
func restAfter(ctx context.Context, began time.Time) {
	_ = async.Sleep(ctx, async.Rest(1, time.Since(began), maxRest)) // cancellation only shortens the pause
}

// pace throttles a background task: after stepsPerPause steps it pauses for as long as they took.
type pace struct {
	steps int
	began time.Time
}

// step counts a step and reports whether it paused. The end of ctx interrupts the pause.
func (p *pace) step(ctx context.Context) bool {
	if p.steps++; p.steps < stepsPerPause {
		return false
	}
	restAfter(ctx, p.began)
	p.steps, p.began = 0, time.Now()
	return true
}

// packWriter writes one pack.
type packWriter struct {
	p     *packs
	f     vfs.File
	name  string // the temporary file name; empty once published
	pack  *pack
	at    int64      // where the next log goes
	out   int64      // writeback has been started up to here
	taken []*Replica // the replicas whose logs were copied
	logs  []*packed  // their logs, in the same order
	buf   []byte
}

// begin creates a file for up to n logs. It returns nil if the file system cannot punch holes.
func (p *packs) begin(n int) (*packWriter, error) {
	d := p.d
	if err := d.FS.Mkdir(packsDir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, d.classify("make "+packsDir, err)
	}
	p.last++
	name := packFile(p.last) + newSuffix
	f, err := d.FS.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, d.classify("create "+name, err)
	}
	w := &packWriter{
		p: p, f: f, name: name, pack: &pack{packHeader: packHeader{slots: n, cluster: uint64(d.s.cluster), disk: d.id, number: p.last}},
		at: slotAt(n),
	}
	if err := f.Punch(0, 1); errors.Is(err, errors.ErrUnsupported) {
		d.logger.Info("small replicas are not packed: the file system does not support hole punching", "disk", d.Name)
		p.cannotPunch = true
		w.end()
		return nil, nil
	}
	return w, nil
}

// writeOut starts the kernel's writeback of the logs, so that less is left for the sync.
func (w *packWriter) writeOut() {
	w.f.WriteOut(w.out, w.at-w.out)
	w.out = w.at
}

// end closes the file, and removes it if it was not published.
func (w *packWriter) end() {
	d := w.p.d
	err := w.f.Close()
	if w.name != "" && d.failed() == nil {
		err = errors.Join(err, d.FS.Remove(w.name))
	}
	if err != nil {
		d.logger.Warn("cannot finish pack", "disk", d.Name, "error", err)
	}
}

// add copies a replica's log, unless the replica is in use, or damaged.
func (w *packWriter) add(r *Replica) error {
	if !r.idle() {
		return nil
	}
	r.closeUnused()
	log := r.closedLog(w.buf)
	if log == nil {
		return nil
	}
	w.buf = log
	e := &packed{pack: w.pack, id: r.id, slot: len(w.logs), off: w.at, size: int64(len(log))}
	if err := writeAt(w.f, log, e.off); err != nil {
		return w.p.d.classify("write "+w.name, err)
	}
	rec, err := recoverPacked(&section{w.f, e}, e, r.s.cluster)
	if err == nil && rec.corrupt == nil {
		err = rec.log.verifyAll(context.Background(), rec.x.end, nil)
	}
	if err = errors.Join(err, rec.corrupt); err != nil {
		r.s.logger.Debug("cannot pack replica", "chunk", r.id, "error", err) // a read or the scrubber will report the corruption
		r.openMu.Lock()
		defer r.openMu.Unlock()
		r.closedClean = false // it may just have been closed without a footer, for lack of space
		return nil
	}
	w.logs, w.taken, w.at = append(w.logs, e), append(w.taken, r), e.off+e.size
	return nil
}

// publish turns the file into a pack. Until moveTo, all its logs are scheduled for wiping, because
// the replicas still have their own files.
func (w *packWriter) publish() error {
	p, d, k := w.p, w.p.d, w.pack
	if err := w.f.Sync(); err != nil { // sync most of the data before taking sweepMu
		return d.classify("sync "+w.name, err)
	}
	p.sweepMu.Lock()
	defer p.sweepMu.Unlock()
	table := make([]byte, k.slots*slotSize)
	k.size = w.at + int64(len(table)) + packHeaderSize
	k.live = make([]*packed, k.slots)
	header := k.encode()
	var deleted []*packed
	for i, e := range w.logs {
		p.scheduleWipe(e, true) // from now on a Delete of the replica finds this log
		if w.taken[i].left(d) {
			deleted = append(deleted, e)
			continue
		}
		copy(table[i*slotSize:], k.encodeSlot(e))
		k.live[i] = e
		k.logs++
	}
	p.forget(deleted...)
	if k.logs == 0 {
		return nil
	}
	err := d.classify("punch holes in "+w.name, k.punch(w.f, deleted))
	if err == nil {
		err = w.seal(header, table)
	}
	if err == nil {
		err = d.classify("rename "+w.name, d.FS.Rename(w.name, packFile(k.number)))
	}
	if err != nil {
		p.forget(w.logs...)
		return err
	}
	w.name = ""
	return d.syncDir(packsDir)
}

// seal writes the tables and headers, and syncs the file. It reads them back, and returns
// ErrCorrupt if the next start would not find all the logs.
func (w *packWriter) seal(header, table []byte) error {
	d, k := w.p.d, w.pack
	_, err := w.f.WriteVAt([][]byte{header, table}, 0)
	if err == nil {
		_, err = w.f.WriteVAt([][]byte{table, header}, w.at)
	}
	if err == nil {
		err = w.f.Truncate(k.size) // a skipped log may have extended the file beyond its final size
	}
	if err == nil {
		err = w.f.Sync()
	}
	if err != nil {
		return d.classify("write "+w.name, err)
	}
	_, logs, _, err := readPack(w.f, k.packHeader)
	if err != nil || len(logs) != k.logs {
		return dfserr.Errorf(dfserr.ErrCorrupt, "disk %s: %s has %d logs of %d (%v)", d.Name, w.name, len(logs), k.logs, err)
	}
	return d.requireLayout(packsLayout)
}

// idle reports whether the replica is live and unused, and no pack has an earlier log of it.
func (r *Replica) idle() bool {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	return !r.gone && r.garbage == nil && r.users == 0 && !r.disk.packs.has(r.id)
}

func (r *Replica) deleted() bool {
	r.s.mu.Lock()
	defer r.s.mu.Unlock()
	return r.gone
}

// closeUnused closes the replica's log, so that its file is complete, unless it is in use.
func (r *Replica) closeUnused() {
	if r.durable() {
		return
	}
	if _, err := r.acquire(); err != nil { // it may have to be recovered first
		return
	}
	s := r.s
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		r.release()
		return
	}
	s.open = slices.DeleteFunc(s.open, func(o *Replica) bool { return o == r })
	s.wg.Add(1)
	s.mu.Unlock()
	r.closeIdle()
}

// closedLog returns the whole file of a cleanly closed replica, or nil if it cannot. It reuses buf
// if that is large enough.
func (r *Replica) closedLog(buf []byte) []byte {
	r.openMu.Lock()
	defer r.openMu.Unlock()
	if r.open != nil || !r.closedClean || r.disk.failed() != nil {
		return nil
	}
	f, err := r.disk.FS.OpenFile(chunkFile(r.id), os.O_RDONLY, 0)
	if err != nil {
		return nil
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil || size > maxPacked {
		return nil
	}
	buf = slices.Grow(buf[:0], int(size))[:size]
	if readFull(f, buf, 0) != nil {
		return nil
	}
	r.copied = true
	return buf
}

// moveTo switches the replica to its log in the pack and removes its own file, unless that file was
// opened after it was copied.
func (r *Replica) moveTo(p *packs, e *packed) error {
	r.openMu.Lock()
	defer r.openMu.Unlock()
	r.s.mu.Lock()
	same := r.copied && !r.gone && !r.s.closed
	r.s.mu.Unlock()
	if !p.resolveHold(e, same) {
		return nil
	}
	err := p.d.remove(chunkFile(r.id))
	if err != nil && p.d.failed() == nil { // The replica keeps its file until the next pack.
		p.scheduleWipe(e, false)
		return nil
	}
	r.packed.Store(e)
	return err
}
