package store

import (
	"math/bits"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A log frees space only by being rewritten, and snapshots can make it many times as long as its
// chunk. A disk's reserve therefore grows with its longest log, so that even a full disk can
// rewrite each of its logs. The lengths are those of the files, which Open knows without reading
// them.

// untouchedShare is the share of the base reserve, as a divisor, that even a rewrite leaves free.
const untouchedShare = 8

// baseReserve returns how many bytes stay free on a disk without long logs.
func (d *disk) baseReserve() int64 { return max(d.reserve, d.masterReserve.Load()) }

// reserveWith returns the reserve that includes the given space for a rewrite.
func (d *disk) reserveWith(rewrite int64) int64 {
	base := d.baseReserve()
	return max(base, base/untouchedShare+rewrite)
}

// reserved returns how many bytes must stay free. What running rewrites have written comes out of
// the space that was reserved for them, and not out of that for new data.
func (d *disk) reserved() int64 { return d.reserveWith(d.longest.Load() - d.borrowed.Load()) }

// rewriteSpace returns the space to reserve for rewriting a log of n bytes, or 0 if the configured
// reserve covers that or is switched off. The result rises in steps of about 3%, so that few
// appends change it. Its margin covers source.bytes, and the append that takes the log to the next
// step.
func (d *disk) rewriteSpace(n int64) int64 {
	step := int64(1) << max(0, bits.Len64(uint64(n))-6)
	n = (n + step - 1) &^ (step - 1)
	n += n/64 + min(n, dfs.FrameSize)
	if d.reserve == 0 || n <= d.reserve-d.reserve/untouchedShare {
		return 0
	}
	return n
}

// reserveGrowth returns by how much the reserve grows if the disk gets a log of n bytes.
func (d *disk) reserveGrowth(n int64) int64 {
	return max(0, d.reserveWith(d.rewriteSpace(n))-d.reserveWith(d.longest.Load()))
}

// updateReserveLocked adapts the disk's reserve to the replica's length; Store.mu is held. Garbage
// is never rewritten, and needs no reserve.
func (r *Replica) updateReserveLocked() {
	d := r.disk
	before, now := d.long[r], d.rewriteSpace(r.bytes.Load())
	if r.gone || r.garbage != nil || now == 0 {
		now = 0
		delete(d.long, r)
	} else {
		d.long[r] = now
	}
	if longest := d.longest.Load(); before < longest || now >= longest {
		d.longest.Store(max(longest, now))
		return
	}
	for _, n := range d.long {
		if now = max(now, n); now == before {
			break // many logs have the same step
		}
	}
	d.longest.Store(now)
}

// loan is the part of a disk's reserve that is promised to one rewrite. A loan is not safe for
// concurrent use.
type loan struct {
	d           *disk
	bytes, used int64
}

// lend promises need bytes to a log that will replace one on the same disk. The caller must repay
// the loan once either log is removed. lend returns ErrNoSpace if the bytes are not free, or are
// promised to other rewrites.
func (d *disk) lend(need int64) (*loan, error) {
	return d.lendBeyond(d.baseReserve()/untouchedShare, need)
}

// lendBeyond is lend for a log that must leave keep bytes free.
func (d *disk) lendBeyond(keep, need int64) (*loan, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	promised := max(0, d.lent-d.borrowed.Load())
	free, err := d.freeBeyond(keep + promised)
	if err != nil {
		return nil, err
	}
	if free < need {
		return nil, dfserr.Errorf(dfserr.ErrNoSpace, "disk %s has %d bytes free for a rewrite, %d are needed", d.Name, max(0, free), need)
	}
	d.lent += need
	return &loan{d: d, bytes: need}, nil
}

// use records that the new log has grown by n bytes.
func (l *loan) use(n int64) {
	l.used += n
	l.d.borrowed.Add(n)
}

// repay ends a loan. It does nothing if l is nil.
func (l *loan) repay() {
	if l == nil {
		return
	}
	l.d.mu.Lock()
	defer l.d.mu.Unlock()
	l.d.lent -= l.bytes
	l.d.borrowed.Add(-l.used)
}

// ReserveForMaster keeps the given number of bytes free on the disks that share the master's file
// system, whatever their own reserve is. Without that space the master accepts no changes.
func (s *Store) ReserveForMaster(device string, bytes int64) {
	for _, d := range s.disks {
		if d.Device != "" && d.Device == device {
			d.masterReserve.Store(bytes)
		} else {
			d.masterReserve.Store(0)
		}
	}
}

// CanAdoptVersion reports whether enough of its disk's reserve is left for the replica to record
// new versions, even if it has to leave its pack for that.
func (r *Replica) CanAdoptVersion() bool {
	free, err := r.onDisk().freeBeyond(0)
	return err == nil && free >= dfs.MiB
}
