package pending

import (
	"slices"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// delegationsMax bounds the inodes on which a client has rights.
const delegationsMax = 1 << 15

// state is how a right stands. It never goes back from lost.
type state uint8

const (
	active state = iota
	ending         // nothing new is done under it
	lost           // and nothing is sent again
)

// delegation lets the client change an inode before the cluster knows: the names in a directory, or the
// bytes of a file. Several inodes can have rights of the same number.
type delegation struct {
	inode   dfs.InodeID
	number  uint64
	gen     uint64 // of the Tree under which the client is sure of it
	state   state
	recalled  bool // the master waits for it, and is told when nothing is pending any more
	pending int  // changes and flights under it

	dir   bool
	made  *change // that made the directory; nil: the master has granted the right
	below int     // how many directories above it were made so
	asks  int     // of how many files in it the master was asked last whether others use them
}

func (r *delegation) message() *dfsv1.BehindRight {
	return &dfsv1.BehindRight{Inode: uint64(r.inode), Number: r.number}
}

// usableLocked reports whether something new may be done under a right; nil is none.
func (l *Log) usableLocked(r *delegation) bool { return r != nil && r.state == active && l.confirmedLocked(r) }

// confirmedLocked reports whether the client is sure to have a right.
func (l *Log) confirmedLocked(r *delegation) bool {
	gen, ok := l.cfg.Tree.Trusted()
	return ok && gen == r.gen && r.state != lost
}

// newestLocked returns the latest right on an inode, nil when there is none.
func (l *Log) newestLocked(inode dfs.InodeID) *delegation {
	if list := l.delegations[inode]; len(list) > 0 {
		return list[len(list)-1]
	}
	return nil
}

// findLocked returns the right that a message names, nil when there is none.
func (l *Log) findLocked(m *dfsv1.BehindRight) *delegation {
	for _, r := range l.delegations[dfs.InodeID(m.GetInode())] {
		if r.number == m.GetNumber() {
			return r
		}
	}
	return nil
}

// allLocked returns all rights, in a list that stays when they end.
func (l *Log) allLocked() (all []*delegation) {
	for _, list := range l.delegations {
		all = append(all, list...)
	}
	return all
}

// addLocked takes a new right, which ends the one before on its inode. With too many it ends any
// one under which nothing is pending: the master asks for that when somebody wants the inode.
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

// endLocked ends a right as far as the client is concerned; nil is none.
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

// releaseLocked notes that something is not pending any more under rights.
func (l *Log) releaseLocked(delegations ...*delegation) {
	for _, r := range delegations {
		if r.pending--; r.state != active {
			l.endLocked(r)
		}
	}
}

// grantRequest is a request to a master that may be answered with a right.
type grantRequest struct {
	inode  dfs.InodeID // 0: the directory that the request makes
	stream uint64
	gen    uint64
	tree   bool          // the answer may have rights on any directories besides
	ended  []dfs.InodeID // whose rights may have ended, or been replaced, before the answer comes
}

// askLocked begins a question; nil: no right could be used now. answeredLocked follows.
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

// answeredLocked ends a question. It returns the right on an inode that the answer grants, nil if
// its number is 0 or the client cannot be sure of it.
func (l *Log) answeredLocked(q *grantRequest, inode dfs.InodeID, number uint64) *delegation {
	delete(l.grantRequests, q)
	r := &delegation{inode: inode, number: number, gen: q.gen}
	if number == 0 || slices.Contains(q.ended, inode) || !l.confirmedLocked(r) {
		return nil
	}
	return r
}
