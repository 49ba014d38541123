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

func (r *delegation) message() *dfsv1.BehindRight {
	return &dfsv1.BehindRight{Inode: uint64(r.inode), Number: r.number}
}

// usableLocked reports whether new write-back may start under r, which may be nil.
func (l *Log) usableLocked(r *delegation) bool {
	return r != nil && r.state == active && l.confirmedLocked(r)
}

// confirmedLocked reports whether the leader cannot have revoked a delegation.
func (l *Log) confirmedLocked(r *delegation) bool {
	gen, ok := l.cfg.Tree.Trusted()
	return ok && gen == r.gen && r.state != lost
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
	for _, r := range l.delegations[dfs.InodeID(m.GetInode())] {
		if r.number == m.GetNumber() {
			return r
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
func (l *Log) addLocked(r *delegation) {
	l.endLocked(l.newestLocked(r.inode))
	if len(l.delegations) >= delegationsMax {
		for _, list := range l.delegations {
			if list[0].pending == 0 {
				l.endLocked(list[0])
				break
			}
		}
	}
	l.delegations[r.inode] = append(l.delegations[r.inode], r)
}

// endLocked stops new write-back under r, which may be nil. Once nothing is pending, it drops r,
// and returns it to the leader if it was recalled.
func (l *Log) endLocked(r *delegation) {
	if r == nil {
		return
	}
	if r.state = max(r.state, ending); r.pending > 0 {
		return
	}
	if l.delegations[r.inode] = slices.DeleteFunc(l.delegations[r.inode], func(o *delegation) bool { return o == r }); len(l.delegations[r.inode]) == 0 {
		delete(l.delegations, r.inode)
	}
	if r.recalled {
		r.recalled = false
		l.giveBack(r.message())
	}
}

// releaseLocked records that one change or write under these delegations has ended.
func (l *Log) releaseLocked(delegations ...*delegation) {
	for _, r := range delegations {
		if r.pending--; r.state != active {
			l.endLocked(r)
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
	r := &delegation{inode: inode, number: number, gen: q.gen}
	if number == 0 || slices.Contains(q.ended, inode) || !l.confirmedLocked(r) {
		return nil
	}
	return r
}
