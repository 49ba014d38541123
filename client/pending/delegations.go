package pending

import (
	"slices"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// delegationsMax bounds the inodes on which a client holds delegations.
const delegationsMax = 1 << 15

// state is the state of a delegation. lost is final.
type state uint8

const (
	active state = iota
	ending       // no new write-back starts under it
	lost         // in addition, no write is resent
)

// delegation permits write-back on an inode: on a directory's entries or a file's bytes.
// Delegations on different inodes can have the same number.
type delegation struct {
	inode    dfs.InodeID
	number   uint64
	gen      uint64 // the Tree generation in which it is confirmed
	state    state
	recalled bool // the leader waits for it; it is returned once nothing is pending
	pending  int  // changes and writes in flight under it

	dir        bool
	made       *change // the change that created the directory; nil if the leader granted this
	below      int     // number of ancestors that write-back created, too
	queryLimit int     // how many of its files the latest request asked the leader about
}

func (d *delegation) message() *dfsv1.BehindRight {
	return &dfsv1.BehindRight{Inode: uint64(d.inode), Number: d.number}
}

// usableLocked reports whether new write-back may start under d, which may be nil.
func (l *Log) usableLocked(d *delegation) bool {
	return d != nil && d.state == active && l.confirmedLocked(d)
}

// confirmedLocked reports whether the leader cannot have revoked a delegation.
func (l *Log) confirmedLocked(d *delegation) bool {
	gen, ok := l.cfg.Tree.Trusted()
	return ok && gen == d.gen && d.state != lost
}

// newestLocked returns the latest delegation on an inode, or nil.
func (l *Log) newestLocked(inode dfs.InodeID) *delegation {
	if list := l.delegations[inode]; len(list) > 0 {
		return list[len(list)-1]
	}
	return nil
}

// findLocked returns the delegation that a message names, or nil.
func (l *Log) findLocked(m *dfsv1.BehindRight) *delegation {
	for _, d := range l.delegations[dfs.InodeID(m.GetInode())] {
		if d.number == m.GetNumber() {
			return d
		}
	}
	return nil
}

// allLocked returns a snapshot of all delegations, so the caller may end them while it iterates.
func (l *Log) allLocked() (all []*delegation) {
	for _, list := range l.delegations {
		all = append(all, list...)
	}
	return all
}

// addLocked installs a new delegation and ends the previous one on its inode. At the limit it also
// drops an arbitrary idle one. The leader recalls that one when another session needs the inode.
func (l *Log) addLocked(d *delegation) {
	l.endLocked(l.newestLocked(d.inode))
	if len(l.delegations) >= delegationsMax {
		for _, list := range l.delegations {
			if list[0].pending == 0 {
				l.endLocked(list[0])
				break
			}
		}
	}
	l.delegations[d.inode] = append(l.delegations[d.inode], d)
}

// endLocked stops new write-back under d, which may be nil. Once nothing is pending, it drops d,
// and returns it to the leader if it was recalled.
func (l *Log) endLocked(d *delegation) {
	if d == nil {
		return
	}
	if d.state = max(d.state, ending); d.pending > 0 {
		return
	}
	if l.delegations[d.inode] = slices.DeleteFunc(l.delegations[d.inode], func(o *delegation) bool { return o == d }); len(l.delegations[d.inode]) == 0 {
		delete(l.delegations, d.inode)
	}
	if d.recalled {
		d.recalled = false
		l.giveBack(d.message())
	}
}

// releaseLocked records that one change or write under these delegations has ended.
func (l *Log) releaseLocked(delegations ...*delegation) {
	for _, d := range delegations {
		if d.pending--; d.state != active {
			l.endLocked(d)
		}
	}
}

// grantRequest is an RPC in flight whose reply may grant a delegation.
type grantRequest struct {
	inode  dfs.InodeID // 0 for the directory that the request creates
	stream uint64
	gen    uint64
	tree   bool          // the reply may also grant delegations on any other directories
	ended  []dfs.InodeID // inodes whose delegations may have ended or been replaced before the reply
}

// askLocked registers a grantRequest, or returns nil if a delegation would be unusable now. The
// caller must call answeredLocked.
func (l *Log) askLocked(inode dfs.InodeID) *grantRequest {
	if !l.cfg.Caches {
		return nil
	}
	l.cfg.Masters.Wake()
	gen, ok := l.cfg.Tree.Trusted()
	q := &grantRequest{inode: inode, gen: gen, stream: l.cfg.Masters.Stream()}
	if !ok || q.stream == 0 {
		return nil
	}
	for other := range l.grantRequests {
		if other.tree {
			other.ended = append(other.ended, inode)
		}
	}
	l.grantRequests[q] = struct{}{}
	return q
}

// answeredLocked unregisters a grantRequest and returns the delegation granted on inode. It returns
// nil if number is 0 or the delegation is not confirmed.
func (l *Log) answeredLocked(q *grantRequest, inode dfs.InodeID, number uint64) *delegation {
	delete(l.grantRequests, q)
	d := &delegation{inode: inode, number: number, gen: q.gen}
	if number == 0 || slices.Contains(q.ended, inode) || !l.confirmedLocked(d) {
		return nil
	}
	return d
}
