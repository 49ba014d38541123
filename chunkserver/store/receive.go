package store

import (
	"errors"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Receiver is the receiving side of a copy. A whole copy is written under a temporary name and
// becomes the replica in Commit; a tail is appended to the replica as it arrives. Not safe for
// concurrent use.
type Receiver struct {
	s     *Store
	id    dfs.ChunkID
	whole bool
	d     *disk
	loan  *loan // nil unless the copy uses the disk's reserve

	b     *builder // for a whole copy, once the stream's header has arrived
	r     *Replica // the replica a tail goes to, or a whole copy will replace; nil when there is none
	buf   []byte   // received but not yet decoded
	head  fileHeader
	begun bool
	seed  uint32
	at    int64 // the stream offset of buf[0]
	chain uint32
	end   *record // the stream's last record
	err   error   // the first failure; everything after it fails too
	done  bool

	sealed  bool // the log is that of a Draft, which has synced it and must not change its version
	charged bool // Spend has counted newLogCost
}

// maxReceiveBuffer bounds the buffered part of a stream to one record.
const maxReceiveBuffer = maxHeaderSize + maxBasePayload

// Receive starts a copy of a chunk's log. With Whole, the copy replaces any replica that is not
// newer, on another disk if the replica's disk has failed or is full. Otherwise the replica must
// exist (ErrNotExist), and gets the mutations that it lacks. Other errors are ErrBusy if another
// whole copy of the chunk is arriving, ErrUnavailable if the disk for a new replica hangs,
// ErrNoSpace and ErrDiskFailed. The caller must call Commit or Abort.
func (s *Store) Receive(id dfs.ChunkID, opts ReceiveOptions) (*Receiver, error) {
	rc := &Receiver{s: s, id: id, whole: opts.Whole}
	r, err := s.Replica(id)
	if err != nil && (!opts.Whole || !errors.Is(err, dfserr.ErrNotExist)) {
		return nil, err
	}
	rc.r = r
	need := max(opts.Size, fileHeaderSize)
	switch {
	case !opts.Whole: // each mutation allocates its own space
		err = r.onDisk().failed()
	case r == nil:
		rc.d, err = s.pickDisk(need)
	default:
		rc.d, rc.loan, err = r.placeFor(need)
	}
	if err != nil {
		return nil, err
	}
	if !opts.Whole {
		return rc, nil
	}
	if err := s.beginCopy(id, r, rc.d); err != nil {
		rc.loan.repay()
		return nil, err
	}
	return rc, nil
}

// beginCopy records that a whole copy is arriving on d to replace r, which is nil if there is no
// replica.
func (s *Store) beginCopy(id dfs.ChunkID, r *Replica, d *disk) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return dfserr.Errorf(dfserr.ErrClosed, "store")
	case r == nil && d.hung():
		return d.errHung()
	case s.copying[id] != nil:
		return dfserr.Errorf(dfserr.ErrBusy, "chunk %v is already being copied here", id)
	case s.replicas[id] != r:
		return dfserr.Errorf(dfserr.ErrBusy, "replica of chunk %v was created or deleted in the meantime", id)
	}
	s.copying[id] = d
	return nil
}

// Write consumes the next bytes of the stream, split anywhere, and does not retain p. It returns
// ErrCorrupt if they fail a checksum or are out of sequence. After any error the caller can only
// abort.
func (rc *Receiver) Write(p []byte) (int, error) {
	if rc.err == nil && rc.done {
		rc.err = dfserr.Errorf(dfserr.ErrClosed, "copy of chunk %v", rc.id)
	}
	if rc.err != nil {
		return 0, rc.err
	}
	rc.buf = append(rc.buf, p...)
	if rc.err = rc.consume(); rc.err != nil {
		rc.buf = nil
		return 0, rc.err
	}
	return len(p), nil
}

// consume takes complete records off the buffer.
func (rc *Receiver) consume() error {
	if !rc.begun {
		if len(rc.buf) < fileHeaderSize {
			return nil
		}
		if err := rc.begin(); err != nil {
			return err
		}
	}
	used := 0
	for used < len(rc.buf) {
		if rc.end != nil {
			return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: the copy has data after its end marker", rc.id)
		}
		rec, need, err := decodeRecord(rc.buf[used:], rc.seed, rc.at)
		if errors.Is(err, errShort) {
			break
		}
		if err == nil && rec.prev != rc.chain {
			err = errors.New("record does not follow the one before it")
		}
		if err != nil {
			return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: copy is damaged at %d: %v", rc.id, rc.at, err)
		}
		size := need + rec.payloadLen
		if size > maxReceiveBuffer {
			return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: record of %d bytes in the copy", rc.id, size)
		}
		if len(rc.buf)-used < size {
			break
		}
		crc := rec.crc // storing the record changes its crc
		if err := rc.record(&rec, rc.buf[used+need:used+size]); err != nil {
			return err
		}
		used += size
		rc.at += int64(size)
		rc.chain = crc
	}
	rc.buf = append(rc.buf[:0], rc.buf[used:]...)
	return nil
}

// begin takes the stream's header off the buffer.
func (rc *Receiver) begin() error {
	head, err := decodeFileHeader(rc.buf[:fileHeaderSize], true)
	if err != nil {
		return dfserr.Errorf(dfserr.Sentinel(err), "chunk %v: copy: %v", rc.id, err)
	}
	if head.cluster != rc.s.cluster || head.chunk != rc.id {
		return dfserr.Errorf(dfserr.ErrCorrupt, "copy is of chunk %v of cluster %v, not of chunk %v of cluster %v",
			head.chunk, head.cluster, rc.id, rc.s.cluster)
	}
	rc.begun, rc.head, rc.seed, rc.chain, rc.at = true, head, head.seed(), head.crc, fileHeaderSize
	rc.buf = append(rc.buf[:0], rc.buf[fileHeaderSize:]...)
	if !rc.whole {
		return nil
	}
	return rc.beginLog(head.created)
}

// beginLog creates the file of a whole copy.
func (rc *Receiver) beginLog(created dfs.Version) (err error) {
	head := fileHeader{cluster: rc.s.cluster, chunk: rc.id, created: created, nonce: rc.s.opts.Nonce()}
	if rc.b, err = newBuilder(rc.d, chunkFile(rc.id)+copySuffix, head, rc.loan); err == nil {
		rc.b.waits = true
	}
	return err
}

// record verifies one record of the stream and stores it.
func (rc *Receiver) record(rec *record, payload []byte) error {
	if at, ok := rec.verify(payload); !ok {
		return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: data of the block at %d fails its checksum in the copy", rc.id, at)
	}
	switch {
	case rec.typ == recEnd:
		rc.end = rec
		return nil
	case rc.whole:
		return rc.b.add(rec, payload)
	case !rec.typ.mutation():
		return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: record of type %d in a copy of mutations", rc.id, rec.typ)
	}
	err := rc.appendTail(rec, payload)
	for since := (time.Time{}); errors.Is(err, dfserr.ErrNoSpace) && rc.r.findSpace(&since); {
		err = rc.appendTail(rec, payload)
	}
	return err
}

// appendTail appends a mutation unless the replica already has it. Its version may be lower than
// the replica's.
func (rc *Receiver) appendTail(rec *record, payload []byte) error {
	o, err := rc.r.beginAppend()
	if err != nil {
		return err
	}
	defer rc.r.endAppend(o)
	if rec.seq <= o.x.lastSeq {
		return nil
	}
	if rec.version > o.x.version {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %v: copied mutation of version %d, replica has %d", rc.id, rec.version, o.x.version)
	}
	var data [][]byte
	if len(payload) > 0 {
		data = [][]byte{payload}
	}
	return o.appendMutation(rec, data)
}

// Commit ends the copy, and makes the replica durable and visible. The stream must be complete
// (else ErrCorrupt). The replica keeps the higher of its own version and the stream's. Commit
// returns ErrStaleVersion if a whole copy would replace mutations of a version that the copied log
// has not reached. After an error a whole copy is discarded, but the received part of a tail stays.
func (rc *Receiver) Commit() (*Replica, error) {
	if rc.err == nil && rc.done {
		rc.err = dfserr.Errorf(dfserr.ErrClosed, "copy of chunk %v", rc.id)
	}
	if rc.err == nil && rc.end == nil {
		rc.err = dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: the copy has no end marker", rc.id)
	}
	if rc.err == nil {
		if rc.whole {
			rc.err = rc.commitWhole()
		} else {
			rc.err = rc.commitTail()
		}
	}
	err := rc.err
	rc.finish()
	if err != nil {
		return nil, err
	}
	return rc.r, nil
}

func (rc *Receiver) commitTail() error {
	o, err := rc.r.acquire()
	if err != nil {
		return err
	}
	defer rc.r.release()
	if err := rc.r.SetCommitted(rc.end.committed); err != nil {
		return err
	}
	return o.sync(syncFile)
}

func (rc *Receiver) commitWhole() error {
	x := rc.b.x
	if x.lastSeq != rc.end.seq || x.end == fileHeaderSize {
		return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %v: the copy ends at seq %d, not %d", rc.id, x.lastSeq, rc.end.seq)
	}
	x.setCommitted(rc.end.committed)
	rc.b.waits = false // Compactions need the locks that follow.
	if rc.r == nil {
		return rc.commitNew()
	}
	o, err := rc.r.acquire()
	if errors.Is(err, dfserr.ErrNotExist) {
		return dfserr.Errorf(dfserr.ErrBusy, "replica of chunk %v was deleted in the meantime", rc.id)
	}
	if errors.Is(err, dfserr.ErrDiskFailed) { // the old log is unreadable, so there is nothing to preserve
		return rc.commitNew()
	}
	if err != nil {
		return err
	}
	defer rc.r.release()
	o.appendMu.Lock()
	defer o.appendMu.Unlock()
	if err := o.usable(); err != nil {
		return err
	}
	if rc.sealed && o.x.version > x.version {
		return errNewerLog(rc.id, o.x.version, x.version)
	}
	if v := o.x.lastMutationVersion(); v > x.version {
		return dfserr.Errorf(dfserr.ErrStaleVersion, "chunk %v: copy of version %d over mutations of version %d", rc.id, x.version, v)
	}
	if v := o.x.version; v > x.version {
		if err := rc.b.configure(v, x.pins.with(o.x.pins)); err != nil {
			return err
		}
	}
	if err := rc.sync(); err != nil {
		return err
	}
	return o.installLocked(rc.b)
}

func (rc *Receiver) sync() error {
	if rc.sealed {
		return nil
	}
	return rc.b.sync()
}

// commitNew installs the copy when there is no replica, or none whose log can be opened.
func (rc *Receiver) commitNew() error {
	if err := rc.sync(); err != nil {
		return err
	}
	r := rc.r
	if r == nil {
		r = &Replica{s: rc.s, id: rc.id, disk: rc.d}
	}
	r.openMu.Lock()
	defer r.openMu.Unlock()
	s := rc.s
	s.mu.Lock()
	closed, changed := s.closed, r.gone || r.open != nil
	r.users++
	r.recent = true
	s.mu.Unlock()
	defer r.release()
	if closed {
		return dfserr.Errorf(dfserr.ErrClosed, "store")
	}
	if changed {
		return dfserr.Errorf(dfserr.ErrBusy, "replica of chunk %v was opened or deleted in the meantime", rc.id)
	}
	old := place{r.disk, r.packed.Load()}
	if err := rc.b.publish(rc.id); err != nil {
		return err
	}
	r.reviveIfNewer(rc.b.x.version)
	r.changeDisk(rc.d)
	rc.d.packs.release(rc.id)
	if old.d != rc.d {
		old.drop(rc.id)
	}
	o := newOpenLog(r, rc.b.log, rc.b.x)
	rc.b.log = nil // the replica owns it now
	r.setBytes(o.x.end)
	o.appendMu.Lock()
	defer o.appendMu.Unlock()
	o.leavePack()
	if err := o.markSyncedLocked(o.x.end, o.x.lastSeq); err != nil {
		o.shutdownLocked(err)
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		o.shutdownLocked(dfserr.ErrClosed)
		return dfserr.Errorf(dfserr.ErrClosed, "store")
	}
	r.open = o
	s.putLocked(r) // copying[id] has kept other calls from creating one
	s.open = append(s.open, r)
	rc.r = r
	return nil
}

// Abort discards the copy, except for the received part of a tail. After Commit it does nothing.
func (rc *Receiver) Abort() { rc.finish() }

// finish releases everything.
func (rc *Receiver) finish() {
	if rc.done {
		return
	}
	rc.done = true
	rc.buf = nil
	if rc.b != nil {
		if err := rc.b.abandon(); err != nil {
			rc.s.logger.Warn("cannot remove unfinished copy", "chunk", rc.id, "error", err)
		}
		rc.b = nil
	}
	rc.loan.repay()
	if rc.whole {
		rc.s.mu.Lock()
		delete(rc.s.copying, rc.id)
		rc.s.mu.Unlock()
	}
}
