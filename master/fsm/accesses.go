package fsm

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// An inode may hold 4 KiB of data, so a program that reads a tree must not rewrite the inodes. The
// times of reads are in separate records, which neighbouring inodes share. An inode's access time
// is the later of its own and the one in its record.

// MaxAccesses bounds an AccessedRequest. Below levelAccessTimes, each access rewrites an inode.
const MaxAccesses = 256

// accessed raises access times. It changes nothing else, not even the inode's version.
func (o op) accessed(r *dfsv1.AccessedRequest) (*dfsv1.Result, error) {
	if len(r.GetAccesses()) > MaxAccesses {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "%d access times, the limit is %d", len(r.GetAccesses()), MaxAccesses)
	}
	for _, a := range r.GetAccesses() {
		id := dfs.InodeID(a.GetInode())
		n, ok, err := o.t.Inode(id)
		switch {
		case err != nil:
			return nil, err
		case !ok || a.GetAtNs() <= n.Atime || n.Flags&namespace.NoAtime != 0:
		case o.t.rules.accessTimes && a.GetAtNs() > 0:
			o.t.setReadAt(id, a.GetAtNs())
		default:
			n.Atime = a.GetAtNs()
			o.t.SetInode(id, n)
		}
	}
	return &dfsv1.Result{}, nil
}

// accessTimes returns the times in the record of an inode and its neighbours. They are shared.
func (r *reader) accessTimes(id dfs.InodeID) []int64 {
	r.buf = schema.AppendAccessKey(r.buf[:0], id)
	return schema.Record[*dfsv1.AccessTimes](r.load, r.buf).GetAtNs()
}

// readAfter returns the recorded time of an inode's last read, if that is later than atime. A
// snapshot shows only the times in its inodes.
func (r *reader) readAfter(id dfs.InodeID, atime int64) (at int64, ok bool) {
	if r.past != nil || r.ignoresReads {
		return 0, false
	}
	if times, i := r.accessTimes(id), int(id%schema.InodesPerAccessKey); i < len(times) {
		at = times[i]
	}
	return at, at != 0 && at > atime
}

// setReadAt records the time of an inode's last read, or removes it if at is 0.
func (t *txn) setReadAt(id dfs.InodeID, at int64) {
	var all [schema.InodesPerAccessKey]int64
	copy(all[:], t.accessTimes(id))
	all[id%schema.InodesPerAccessKey] = at
	times := all[:]
	for len(times) > 0 && times[len(times)-1] == 0 {
		times = times[:len(times)-1]
	}
	t.buf = schema.AppendAccessKey(t.buf[:0], id)
	if len(times) == 0 {
		t.dirty.set(t.buf, nil)
		return
	}
	t.dirty.set(t.buf, &dfsv1.AccessTimes{AtNs: slices.Clone(times)})
}

// forgetReadAfter removes the time of an inode's last read if it would override atime.
func (t *txn) forgetReadAfter(id dfs.InodeID, atime int64) {
	if _, ok := t.readAfter(id, atime); ok {
		t.setReadAt(id, 0)
	}
}
