package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// A pack is a file that holds the logs of many small replicas (docs/format/packs.md). It is written
// once, as a whole, and obsolete logs in it are wiped. If a replica also has its own file, that
// file takes precedence.

const (
	packsDir = "packs"

	packHeaderSize = 64
	packVersion    = 1
	slotSize       = 20
)

var packMagic = [8]byte{'D', 'F', 'S', 'P', 'A', 'C', 'K', 0}

func packFile(number uint64) string { return fmt.Sprintf("%s/%016x", packsDir, number) }

// packs is the set of packs on one disk.
//
// Locks, in order: sweepMu, Store.mu, mu.
type packs struct {
	d *disk

	sweepMu async.Mutex // held while logs are wiped, and while a pack is published
	// needSync says that some packed logs are superseded by replicas' own files, which an earlier
	// process may have left unsynced. It is changed under sweepMu.
	needSync bool

	// Owned by PackIdle.
	cannotPunch bool   // the file system cannot punch holes, so wiping would free no space
	last        uint64 // number of the last pack

	mu sync.Mutex // leaf
	// toWipe lists the obsolete logs in packs, by chunk.
	toWipe      map[dfs.ChunkID][]*packed // guarded by mu
	toWipeBytes atomic.Int64
}

// pack is one pack file.
type pack struct {
	packHeader
	modified int64 // its mtime in nanoseconds since 1970, if Open has listed it
	// Changed under sweepMu.
	live []*packed // the logs that are not wiped, by slot
	logs int       // the number of those, plus lost
	lost int       // logs whose slot is corrupt, so that their position is unknown
}

// packed is a replica's log in a pack.
type packed struct {
	pack      *pack
	id        dfs.ChunkID
	slot      int
	off, size int64
	gone      bool         // its slot marks it as deleted, so it is wiped once the store is open
	readers   atomic.Int32 // open sections
	// Guarded by packs.mu.
	held  bool // it is in toWipe, but sweep skips it until the hold ends
	wiped bool // wiped, or about to be
}

func newPacks(d *disk) *packs { return &packs{d: d, toWipe: map[dfs.ChunkID][]*packed{}} }

// packHeader is stored at both the start and the end of a pack.
type packHeader struct {
	slots                 int
	cluster, disk, number uint64
	size                  int64
	crc                   uint32
}

func (h *packHeader) encode() []byte {
	b := append(make([]byte, 0, packHeaderSize), packMagic[:]...)
	b = binary.LittleEndian.AppendUint32(b, packVersion)
	b = binary.LittleEndian.AppendUint32(b, uint32(h.slots))
	for _, v := range []uint64{h.cluster, h.disk, h.number, uint64(h.size)} {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	b = append(b, make([]byte, packHeaderSize-4-len(b))...)
	h.crc = dfs.CRC(b)
	return binary.LittleEndian.AppendUint32(b, h.crc)
}

// decodePackHeader decodes a header, which must equal want except for the slot count and checksum.
func decodePackHeader(b []byte, want packHeader) (packHeader, error) {
	want.slots = int(binary.LittleEndian.Uint32(b[12:]))
	if string(want.encode()) != string(b) || want.size < int64(2*(packHeaderSize+want.slots*slotSize)) {
		return want, dfserr.Errorf(dfserr.ErrCorrupt, "bad header")
	}
	return want, nil
}

// encodeSlot returns a log's entry for the slot tables.
func (h *packHeader) encodeSlot(e *packed) []byte {
	b := make([]byte, 0, slotSize)
	b = binary.LittleEndian.AppendUint64(b, uint64(e.id))
	b = binary.LittleEndian.AppendUint32(b, uint32(e.off))
	b = binary.LittleEndian.AppendUint32(b, uint32(e.size))
	return binary.LittleEndian.AppendUint32(b, h.slotCRC(e.slot, b))
}

func (h *packHeader) slotCRC(slot int, b []byte) uint32 {
	return dfs.UpdateCRC(dfs.UpdateCRC(h.crc, binary.LittleEndian.AppendUint32(nil, uint32(slot))), b)
}

// decodeSlot returns nil for a corrupt slot. The caller has checked that it is not all zero.
func (h *packHeader) decodeSlot(slot int, b []byte) *packed {
	e := &packed{
		id: dfs.ChunkID(binary.LittleEndian.Uint64(b)), slot: slot,
		off: int64(binary.LittleEndian.Uint32(b[8:])), size: int64(binary.LittleEndian.Uint32(b[12:])),
	}
	switch crc := h.slotCRC(slot, b[:16]); binary.LittleEndian.Uint32(b[16:]) {
	case crc:
	case ^crc:
		e.gone = true
	default:
		return nil
	}
	if e.id == 0 || e.off+e.size > h.size {
		return nil
	}
	return e
}

// goneCRC returns the inverted checksum, which marks a slot's log as deleted.
func (h *packHeader) goneCRC(e *packed) []byte {
	b := h.encodeSlot(e)[slotSize-4:]
	return binary.LittleEndian.AppendUint32(nil, ^binary.LittleEndian.Uint32(b))
}

// slotAt returns the offset of a slot in the first table.
func slotAt(slot int) int64 { return packHeaderSize + int64(slot)*slotSize }

// readPack returns the logs in a pack, and the number of lost logs, whose slots are corrupt.
func readPack(f vfs.File, want packHeader) (h packHeader, logs []*packed, lost int, err error) {
	if want.size, err = f.Size(); err != nil {
		return want, nil, 0, err
	}
	if want.size < 2*packHeaderSize {
		return want, nil, 0, dfserr.Errorf(dfserr.ErrCorrupt, "%d bytes", want.size)
	}
	headerAt := func(off int64) (packHeader, error) {
		var b [packHeaderSize]byte
		if err := readFull(f, b[:], off); err != nil {
			return want, err
		}
		return decodePackHeader(b[:], want)
	}
	if h, err = headerAt(0); err != nil {
		if h, err = headerAt(want.size - packHeaderSize); err != nil {
			return h, nil, 0, err
		}
	}
	tableAt := func(off int64) ([]byte, error) {
		b := make([]byte, h.slots*slotSize)
		return b, readFull(f, b, off)
	}
	spareAt := h.size - slotAt(h.slots)
	table, err := tableAt(packHeaderSize)
	if err != nil {
		if table, err = tableAt(spareAt); err != nil {
			return h, nil, 0, err
		}
	}
	var spare []byte // read on demand
	for i := range h.slots {
		b := table[i*slotSize:][:slotSize]
		if allZero(b) {
			continue
		}
		e := h.decodeSlot(i, b)
		if e == nil { // the spare table is immutable, so it also lists wiped logs, whose bytes are all zero
			if spare == nil {
				if spare, err = tableAt(spareAt); err != nil {
					return h, nil, 0, err
				}
			}
			if b = spare[i*slotSize:][:slotSize]; allZero(b) {
				continue
			}
			e = h.decodeSlot(i, b)
		}
		if e == nil {
			lost++
			continue
		}
		logs = append(logs, e)
	}
	return h, logs, lost, nil
}

// load reads the tables of a disk's packs, and returns the packs, the latest first.
func (p *packs) load() (list []*pack, err error) {
	d := p.d
	entries, err := d.FS.ReadDir(packsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, diskError(d.Disk, "list", err)
	}
	if d.failed() == nil { // an earlier process may have died right after it removed a pack
		if err := d.FS.SyncDir(packsDir); err != nil {
			return nil, diskError(d.Disk, "sync "+packsDir+" of", err)
		}
	}
	slices.Reverse(entries) // if two packs have a log of the same chunk, the later pack wins
	for _, entry := range entries {
		name := packsDir + "/" + entry.Name()
		var number uint64
		if _, err := fmt.Sscanf(entry.Name(), "%016x", &number); err != nil || packFile(number) != name {
			if !strings.HasSuffix(name, newSuffix) {
				d.logger.Warn("ignoring file that is not a pack", "disk", d.Name, "file", name)
			} else if err := d.FS.Remove(name); err != nil {
				d.logger.Warn("cannot remove unfinished pack", "disk", d.Name, "file", name, "error", err)
			}
			continue
		}
		d.s.opts.Listed.Add(1)
		p.last = max(p.last, number)
		if k, err := p.loadPack(name, number); err == nil {
			if info, err := entry.Info(); err == nil {
				k.modified = info.ModTime().UnixNano()
			}
			list = append(list, k)
		} else if !errors.Is(err, dfserr.ErrCorrupt) {
			return nil, diskError(d.Disk, "read "+name+" of", err)
		} else {
			d.logger.Error("cannot read pack; keeping the file and treating its replicas as missing",
				"disk", d.Name, "file", name, "error", err)
		}
	}
	return list, nil
}

func (p *packs) loadPack(name string, number uint64) (*pack, error) {
	d, s := p.d, p.d.s
	f, err := d.FS.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	h, logs, lost, err := readPack(f, packHeader{cluster: uint64(s.cluster), disk: d.id, number: number})
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	if lost > 0 {
		d.logger.Error("replicas are missing: their entries in a pack are damaged", "disk", d.Name, "file", name, "replicas", lost)
	}
	k := &pack{packHeader: h, live: make([]*packed, h.slots), logs: len(logs) + lost, lost: lost}
	for _, e := range logs {
		e.pack, k.live[e.slot] = k, e
	}
	return k, nil
}

// addReplicas adds the logs of a loaded pack to the store, after the disk's unpacked replicas.
func (p *packs) addReplicas(k *pack, saved *deadList) {
	d, s := p.d, p.d.s
	for _, e := range k.live {
		if e == nil {
			continue
		}
		d.hadReplicas = true
		switch r := s.replicas[e.id]; {
		case e.gone:
			p.scheduleWipe(e, false)
		case r == nil || r.disk != d && r.disk.failed() != nil:
			r = &Replica{s: s, id: e.id, disk: d}
			r.packed.Store(e)
			r.setBytes(e.size)
			s.putLocked(r)
			d.recallDead(r, k.modified, saved)
		case r.disk == d:
			p.scheduleWipe(e, false)
			p.needSync = true
		default:
			r.addDuplicate(place{d, e})
			p.scheduleWipe(e, true) // until the replica chooses its log, or gets another on this disk
		}
	}
}

// section is an open, read-only log inside a pack.
type section struct {
	vfs.File
	e *packed
}

func (s *section) ReadAt(b []byte, off int64) (int, error) {
	rest := max(0, s.e.size-off)
	n, err := s.File.ReadAt(b[:min(int64(len(b)), rest)], s.e.off+off)
	if err == nil && n < len(b) {
		err = io.EOF
	}
	return n, err
}

func (s *section) ReadAhead(off, n int64) { vfs.ReadAhead(s.File, s.e.off+off, min(n, s.e.size-off)) }

func (s *section) Cached(off, n int64) bool { return vfs.Cached(s.File, s.e.off+off, n) }

func (s *section) Size() (int64, error) { return s.e.size, nil }

func (s *section) Close() error {
	defer s.e.readers.Add(-1)
	return s.File.Close()
}

// recoverPacked is recoverLog for a log in a pack. Such a log was synced as a whole and is never
// written again, so it cannot have a torn tail.
func recoverPacked(f vfs.File, e *packed, cluster dfs.ClusterID) (recovered, error) {
	rec, err := recoverLog(f, cluster, e.id)
	rec.tornAt = -1
	if err != nil || rec.footer || rec.corrupt != nil {
		return rec, err
	}
	rec.footer = true
	if _, whole, err := rec.log.readTrailer(e.size); err != nil {
		return rec, err
	} else if !whole {
		rec.corrupt = dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: the end of its log is damaged", e.id)
	}
	return rec, nil
}

// scheduleWipe records that a packed log is obsolete. A held log is not wiped until release or
// resolveHold ends the hold.
func (p *packs) scheduleWipe(e *packed, held bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e.wiped || slices.Contains(p.toWipe[e.id], e) {
		return
	}
	e.held = held
	p.toWipe[e.id] = append(p.toWipe[e.id], e)
	p.toWipeBytes.Add(e.size)
}

// resolveHold ends the hold on a log and keeps it if wanted. It returns false if the log is wiped.
func (p *packs) resolveHold(e *packed, wanted bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	e.held = false
	if !wanted || e.wiped {
		return false
	}
	p.unscheduleLocked(e)
	return true
}

// forget removes logs from toWipe that need no wiping.
func (p *packs) forget(logs ...*packed) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range logs {
		p.unscheduleLocked(e)
	}
}

// unscheduleLocked removes a log from toWipe, if it is there.
func (p *packs) unscheduleLocked(e *packed) {
	logs := p.toWipe[e.id]
	i := slices.Index(logs, e)
	if i < 0 {
		return
	}
	if p.toWipe[e.id] = slices.Delete(logs, i, i+1); len(logs) == 1 {
		delete(p.toWipe, e.id)
	}
	p.toWipeBytes.Add(-e.size)
}

// has reports whether packs hold earlier logs of a chunk. While they do, the replica's own file
// must not be removed, because after a power failure one of them would take its place.
func (p *packs) has(id dfs.ChunkID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.toWipe[id], func(e *packed) bool { return !e.held })
}

// release ends the holds on a chunk's logs. It returns how many are to be wiped, and whether one of
// them is still being read.
func (p *packs) release(id dfs.ChunkID) (n int, read bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.toWipe[id] {
		e.held = false
		read = read || e.readers.Load() > 0
	}
	return len(p.toWipe[id]), read
}

// purge durably wipes a chunk's obsolete logs. It returns ErrBusy if one is still being read.
func (p *packs) purge(id dfs.ChunkID) error {
	for {
		switch n, read := p.release(id); {
		case n == 0:
			return nil
		case read:
			return dfserr.Errorf(dfserr.ErrBusy, "chunk %v: an earlier log of it is being read", id)
		}
		if err := p.sweep(); err != nil {
			return err
		}
	}
}

// sweep durably wipes the obsolete logs that are neither held nor being read.
func (p *packs) sweep() error {
	if p.toWipeBytes.Load() == 0 {
		return nil
	}
	p.sweepMu.Lock()
	defer p.sweepMu.Unlock()
	if err := p.d.failed(); err != nil {
		return err
	}
	if p.needSync {
		if err := p.syncOwn(); err != nil {
			return err
		}
		p.needSync = false
	}
	from := map[*pack][]*packed{}
	p.mu.Lock()
	for _, logs := range p.toWipe {
		for _, e := range logs {
			if !e.held && e.readers.Load() == 0 { // no replica refers to it, so it gets no new readers
				e.wiped = true
				from[e.pack] = append(from[e.pack], e)
			}
		}
	}
	p.mu.Unlock()
	var errs []error
	for k, logs := range from {
		err := p.wipe(k, logs)
		errs = append(errs, err)
		p.mu.Lock()
		if err == nil {
			k.logs -= len(logs)
			for _, e := range logs {
				p.unscheduleLocked(e)
			}
		}
		p.mu.Unlock()
	}
	return errors.Join(errs...)
}

// syncOwn syncs the replicas' own files that supersede packed logs.
func (p *packs) syncOwn() error {
	d := p.d
	err := d.FS.SyncAll()
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return d.markFailed("sync all", err)
	}
	if err == nil {
		return nil
	}
	p.mu.Lock()
	ids := slices.Collect(maps.Keys(p.toWipe))
	p.mu.Unlock()
	for _, id := range ids {
		if err := d.syncLogFile(id); err != nil {
			return err
		}
		if err := d.syncChunkDir(id); err != nil {
			return err
		}
	}
	return nil
}

// wipe wipes logs of one pack, or removes the pack if they are its last; sweepMu is held.
func (p *packs) wipe(k *pack, logs []*packed) error {
	d, name := p.d, packFile(k.number)
	if k.logs == len(logs) {
		if err := d.remove(name); err != nil {
			return err
		}
		return d.syncDir(packsDir)
	}
	f, err := d.FS.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return d.classify("open "+name, err)
	}
	return d.classify("wipe logs in "+name, errors.Join(k.wipe(f, logs), f.Close()))
}

// wipe marks the logs as deleted, frees their space, and clears their slots. Each step is synced
// before the next. The last is not synced, and is repeated if a crash undoes it.
func (k *pack) wipe(f vfs.File, logs []*packed) error {
	for _, e := range logs {
		if err := writeAt(f, k.goneCRC(e), slotAt(e.slot)+slotSize-4); err != nil {
			return err
		}
	}
	if err := f.Sync(); err != nil {
		return err
	}
	if err := k.punch(f, logs); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	for _, e := range logs {
		if err := writeAt(f, make([]byte, slotSize), slotAt(e.slot)); err != nil {
			return err
		}
	}
	return nil
}

// punch frees the space of deleted logs, including blocks that they share with other deleted logs.
func (k *pack) punch(f vfs.File, logs []*packed) error {
	for _, e := range logs {
		k.live[e.slot] = nil
	}
	slices.SortFunc(logs, func(a, b *packed) int { return cmp.Compare(a.slot, b.slot) })
	done := int64(0)
	for _, e := range logs {
		if e.off < done {
			continue
		}
		from, to := e.off, e.off+e.size
		if k.lost == 0 {
			from, to = k.gap(e.slot)
		}
		if err := punch(f, from, to-from); err != nil {
			return err
		}
		done = to
	}
	return nil
}

// gap returns the largest range around a slot's log that contains no live log.
func (k *pack) gap(slot int) (from, to int64) {
	from, to = slotAt(k.slots), k.size-slotAt(k.slots)
	for i := slot - 1; i >= 0; i-- {
		if e := k.live[i]; e != nil {
			from = e.off + e.size
			break
		}
	}
	for _, e := range k.live[slot+1:] {
		if e != nil {
			to = e.off
			break
		}
	}
	return from, to
}

func writeAt(f vfs.File, b []byte, off int64) error {
	_, err := f.WriteAt(b, off)
	return err
}

// punch calls File.Punch, or writes zeros if that is unsupported, which happens when the disk was
// copied to another file system.
func punch(f vfs.File, off, n int64) error {
	err := f.Punch(off, n)
	if errors.Is(err, errors.ErrUnsupported) {
		return writeAt(f, make([]byte, n), off)
	}
	return err
}

// unpackLocked durably copies a packed log into the replica's own file; appendMu is held.
func (o *openLog) unpackLocked() error {
	if o.r.packed.Load() == nil {
		return nil
	}
	err := o.copyOut()
	if errors.Is(err, dfserr.ErrNoSpace) && o.r.disk.packs.sweep() == nil { // the sweep may have freed space
		err = o.copyOut()
	}
	return err
}

// copyOut makes one attempt to unpack the log.
func (o *openLog) copyOut() error {
	r, d := o.r, o.r.disk
	log := make([]byte, o.x.end)
	if readFull(o.log.f, log, 0) != nil { // zero the unreadable blocks, which then fail their checksums: the rest may be needed, or be overwritten
		for off := int64(0); off < o.x.end; off += dfs.BlockSize {
			block := log[off:min(off+dfs.BlockSize, o.x.end)]
			err := readFull(o.log.f, block, off)
			if err != nil { // retry once: the packed copy is wiped afterwards, so a passing error would lose data
				err = readFull(o.log.f, block, off)
			}
			if dfserr.IsShortage(err) {
				return d.classify("read "+packsDir, err)
			}
			if err != nil {
				clear(block)
			}
		}
	}
	tmp := chunkFile(r.id) + newSuffix
	f, err := d.FS.OpenFile(tmp, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return d.classify("create "+tmp, err)
	}
	if err = writeAt(f, log, 0); err == nil {
		_, err = d.syncBatched(f)
	}
	if err != nil {
		return d.classify("write "+tmp, errors.Join(err, f.Close(), d.FS.Remove(tmp)))
	}
	if err := d.putInPlace(tmp, r.id, false); err != nil {
		return errors.Join(err, f.Close())
	}
	o.mu.Lock()
	old := o.log
	o.log = newLogFile(f, old.head)
	o.mu.Unlock()
	o.footer, o.dirDirty, o.preMark = false, false, -1
	r.setBytes(o.x.end)
	o.leavePack()
	if err := old.release(); err != nil {
		r.s.logger.Warn("cannot close log in pack", "chunk", r.id, "error", err)
	}
	return nil
}

// Packed reports whether the log is in a pack. The next change is then slow, because it must unpack
// the log first.
func (r *Replica) Packed() bool { return r.packed.Load() != nil }

// leavePack records that the replica has its own durable file; appendMu is held.
func (o *openLog) leavePack() {
	if e := o.r.packed.Swap(nil); e != nil {
		o.r.disk.packs.scheduleWipe(e, false)
	}
}
