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

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// Packs are files with the logs of many small replicas (docs/format/packs.md). A pack is written
// once, as a whole, and what leaves it is wiped. Where a replica has a file of its own as well,
// that one counts.

const (
	packsDir = "packs"

	packHeaderSize = 64
	packVersion    = 1
	slotSize       = 20
)

var packMagic = [8]byte{'D', 'F', 'S', 'P', 'A', 'C', 'K', 0}

func packFile(number uint64) string { return fmt.Sprintf("%s/%016x", packsDir, number) }

// packs is what a disk has of them.
//
// Locks, in order: sweepMu, Store.mu, mu.
type packs struct {
	d *disk

	sweepMu sync.Mutex // held while logs are wiped, and while a pack gets its name
	// needSync: replicas have files of their own beside logs in packs, and an earlier process may
	// have died before those files were durable. Changed with sweepMu.
	needSync bool

	// PackIdle's.
	exist       bool   // there are packs, and the disk's identity says so
	cannotPunch bool   // nothing can be wiped here so that its room is free
	last        uint64 // number of the last pack

	mu sync.Mutex // leaf
	// toWipe are the logs that are in a pack and not needed there, by chunk: they are to be wiped.
	toWipe      map[dfs.ChunkID][]*packed // guarded by mu
	toWipeBytes atomic.Int64
}

// pack is one of the files.
type pack struct {
	packHeader
	// Changed with sweepMu.
	live []*packed // by slot: those that were not wiped
	logs int       // how many that are, and lost ones
	lost int       // whose place is not known any more
}

// packed is a replica's log in a pack.
type packed struct {
	pack      *pack
	id        dfs.ChunkID
	slot      int
	off, size int64
	gone      bool         // the table says so: it is wiped as soon as the store is open
	readers   atomic.Int32 // sections that are open
	// Guarded by packs.mu.
	held  bool // while it leaves: only purge wipes it
	wiped bool // or about to be
}

func newPacks(d *disk) *packs { return &packs{d: d, toWipe: map[dfs.ChunkID][]*packed{}} }

// packHeader begins a pack, and ends it.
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

// decodePackHeader reads a header, which must be that of want but for the number of slots and the
// checksum.
func decodePackHeader(b []byte, want packHeader) (packHeader, error) {
	want.slots = int(binary.LittleEndian.Uint32(b[12:]))
	if string(want.encode()) != string(b) || want.size < int64(2*(packHeaderSize+want.slots*slotSize)) {
		return want, dfserr.Errorf(dfserr.ErrCorrupt, "bad header")
	}
	return want, nil
}

// encodeSlot returns what the tables say of a log.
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

// decodeSlot returns nil for a slot that is damaged. The caller has looked whether it is all zero.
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

// goneCRC is what a slot ends with from when its log is gone: the checksum, inverted.
func (h *packHeader) goneCRC(e *packed) []byte {
	b := h.encodeSlot(e)[slotSize-4:]
	return binary.LittleEndian.AppendUint32(nil, ^binary.LittleEndian.Uint32(b))
}

// slotAt is where the first table has a slot.
func slotAt(slot int) int64 { return packHeaderSize + int64(slot)*slotSize }

// readPack returns the logs that a pack has, and how many there are whose place is not known any
// more.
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
	var spare []byte // read when it is needed
	for i := range h.slots {
		b := table[i*slotSize:][:slotSize]
		if allZero(b) {
			continue
		}
		e := h.decodeSlot(i, b)
		if e == nil { // the spare table is never changed: what was wiped since has a slot there, and all its bytes are zero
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

// load lists what the packs of a disk have, after the files of single replicas.
func (p *packs) load() error {
	d := p.d
	entries, err := d.FS.ReadDir(packsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return diskError(d.Disk, "list", err)
	}
	if d.failed() == nil { // an earlier process may have died when it had removed one
		if err := d.FS.SyncDir(packsDir); err != nil {
			return diskError(d.Disk, "sync "+packsDir+" of", err)
		}
	}
	slices.Reverse(entries) // what two packs have, the later one has
	for _, entry := range entries {
		name := packsDir + "/" + entry.Name()
		var number uint64
		if _, err := fmt.Sscanf(entry.Name(), "%016x", &number); err != nil || packFile(number) != name {
			if !strings.HasSuffix(name, newSuffix) {
				d.logger.Warn("file is not a pack; left alone", "disk", d.Name, "file", name)
			} else if err := d.FS.Remove(name); err != nil {
				d.logger.Warn("could not remove an unfinished pack", "disk", d.Name, "file", name, "error", err)
			}
			continue
		}
		p.exist, p.last = true, max(p.last, number)
		if err := p.loadPack(name, number); err != nil && !errors.Is(err, dfserr.ErrCorrupt) {
			return diskError(d.Disk, "read "+name+" of", err)
		} else if err != nil {
			d.logger.Error("a pack cannot be read; it is left alone, and its replicas are missing", "disk", d.Name, "file", name, "error", err)
		}
	}
	return nil
}

func (p *packs) loadPack(name string, number uint64) error {
	d, s := p.d, p.d.s
	f, err := d.FS.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	h, logs, lost, err := readPack(f, packHeader{cluster: uint64(s.cluster), disk: d.id, number: number})
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if lost > 0 {
		d.logger.Error("replicas are missing: a pack does not tell where they are", "disk", d.Name, "file", name, "replicas", lost)
	}
	k := &pack{packHeader: h, live: make([]*packed, h.slots), logs: len(logs) + lost, lost: lost}
	for _, e := range logs {
		d.hadReplicas = true
		e.pack, k.live[e.slot] = k, e
		switch r := s.replicas[e.id]; {
		case e.gone:
			p.scheduleWipe(e, false)
		case r == nil || r.disk != d && r.disk.failed() != nil:
			r = &Replica{s: s, id: e.id, disk: d}
			r.packed.Store(e)
			r.setBytes(e.size)
			s.replicas[e.id] = r
		case r.disk == d:
			p.scheduleWipe(e, false)
			p.needSync = true
		default:
			r.addDuplicate(place{d, e})
			p.scheduleWipe(e, true) // until the replica chooses its log, or gets another on this disk
		}
	}
	return nil
}

// section is a log in a pack that is open, for reading only.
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

func (s *section) Size() (int64, error) { return s.e.size, nil }

func (s *section) Close() error {
	defer s.e.readers.Add(-1)
	return s.File.Close()
}

// recoverPacked is recoverLog for a log in a pack. It was durable as a whole, so nothing about it
// is torn, and it is never written to.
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

// scheduleWipe notes that a pack has a log which is not needed there. What is held stays until purge, or
// until settle has said that it leaves.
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

// resolveHold ends that a log is held: if it is wanted it stays. False: it is wiped.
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

// forget ends that logs leave, where there is nothing to be wiped.
func (p *packs) forget(logs ...*packed) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range logs {
		p.unscheduleLocked(e)
	}
}

// unscheduleLocked ends that a log leaves, if it does.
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

// has reports whether packs have earlier logs of a chunk. While they do, the replica's own file
// must not go: after a power loss one of them would take its place.
func (p *packs) has(id dfs.ChunkID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.toWipe[id], func(e *packed) bool { return !e.held })
}

// release ends that logs of a chunk are held. It returns how many are to be wiped, and whether
// somebody still reads one.
func (p *packs) release(id dfs.ChunkID) (n int, read bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.toWipe[id] {
		e.held = false
		read = read || e.readers.Load() > 0
	}
	return len(p.toWipe[id]), read
}

// purge wipes the logs of a chunk that are to be wiped, durably. ErrBusy: somebody still reads one.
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

// sweep wipes the logs that are to be wiped and that nobody reads, durably.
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
			if !e.held && e.readers.Load() == 0 { // there will be no more: no replica leads to it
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

// syncOwn makes the files durable that replicas have beside logs in packs.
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
		f, err := d.FS.OpenFile(chunkFile(id), os.O_RDONLY, 0)
		if errors.Is(err, fs.ErrNotExist) { // another pack has it
			continue
		}
		if err != nil {
			return d.classify("open "+chunkFile(id), err)
		}
		if err = errors.Join(f.Sync(), f.Close(), d.FS.SyncDir(chunkDir(id))); err != nil {
			return d.markFailed("sync "+chunkFile(id), err)
		}
	}
	return nil
}

// wipe wipes logs of one pack, or removes it with the last of them; sweepMu is held.
func (p *packs) wipe(k *pack, logs []*packed) error {
	d, name := p.d, packFile(k.number)
	if k.logs == len(logs) {
		err := d.FS.Remove(name)
		if err == nil {
			err = d.FS.SyncDir(packsDir)
		}
		if err != nil {
			return d.markFailed("remove "+name, err)
		}
		return nil
	}
	f, err := d.FS.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return d.classify("open "+name, err)
	}
	return d.classify("wipe logs in "+name, errors.Join(k.wipe(f, logs), f.Close()))
}

// wipe wipes logs. Each step is durable before the next, but for the last, which is repeated if it
// was lost: the logs are gone; their room is free; nothing is left to do.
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

// punch frees the room of logs that are gone, and of the blocks that they have shared with others
// that are gone.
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

// gap returns from where to where there is no log around a slot.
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

// punch is File.Punch, or writes zeros where there is none: the disk was copied to another file
// system.
func punch(f vfs.File, off, n int64) error {
	err := f.Punch(off, n)
	if errors.Is(err, errors.ErrUnsupported) {
		return writeAt(f, make([]byte, n), off)
	}
	return err
}

// unpackLocked gives a replica whose log is in a pack a file of its own, with the same log,
// durably; appendMu is held.
func (st *openLog) unpackLocked() error {
	if st.r.packed.Load() == nil {
		return nil
	}
	err := st.copyOut()
	if errors.Is(err, dfserr.ErrNoSpace) && st.r.disk.packs.sweep() == nil { // others have left room behind
		err = st.copyOut()
	}
	return err
}

// copyOut is unpackLocked for a log that is in a pack.
func (st *openLog) copyOut() error {
	r, d := st.r, st.r.disk
	log := make([]byte, st.x.end)
	if readFull(st.log.f, log, 0) != nil { // what cannot be read is zero, which its checksum tells: the rest may be needed, or all be written anew
		for off := int64(0); off < st.x.end; off += dfs.BlockSize {
			block := log[off:min(off+dfs.BlockSize, st.x.end)]
			err := readFull(st.log.f, block, off)
			if err != nil { // the pack's copy is wiped afterwards, so an error that passes must not count
				err = readFull(st.log.f, block, off)
			}
			if vfs.IsTransient(err) {
				return d.classify("read "+packsDir, err)
			}
			if err != nil {
				clear(block)
			}
		}
	}
	tmp := chunkFile(r.id) + newSuffix
	f, err := d.FS.OpenFile(tmp, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return d.classify("create "+tmp, err)
	}
	if err = writeAt(f, log, 0); err == nil {
		_, err = d.syncBatched(f)
	}
	if err != nil {
		return d.classify("write "+tmp, errors.Join(err, f.Close(), d.FS.Remove(tmp)))
	}
	if err := d.putInPlace(tmp, r.id); err != nil {
		return errors.Join(err, f.Close())
	}
	st.mu.Lock()
	old := st.log
	st.log = newLogFile(f, old.head)
	st.mu.Unlock()
	st.footer, st.dirDirty, st.preMark = false, false, -1
	r.setBytes(st.x.end)
	st.leavePack()
	if err := old.release(); err != nil {
		r.s.logger.Warn("closing a log in a pack", "chunk", r.id, "error", err)
	}
	return nil
}

// Packed reports whether the log is in a pack, so that the next change takes a while: the replica
// gets a file of its own first.
func (r *Replica) Packed() bool { return r.packed.Load() != nil }

// leavePack notes that the replica has a file of its own, which is durable; appendMu is held.
func (st *openLog) leavePack() {
	if e := st.r.packed.Swap(nil); e != nil {
		st.r.disk.packs.scheduleWipe(e, false)
	}
}
