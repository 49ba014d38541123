package pending

import (
	"slices"
	"time"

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

// delegationTable holds the client's delegations, its requests for more, and the files that they
// keep private (private.go). Log.mu guards it. Its invariants are:
//   - Of an inode's delegations, only the newest can be active.
//   - A delegation stays in the table while anything is pending under it, so that a recall or a new
//     stream finds it.
//   - A recalled delegation is returned only when nothing is pending under it.
type delegationTable struct {
	*shared
	byInode       map[dfs.InodeID][]*delegation // active, or with pending write-back; oldest first
	grantRequests map[*grantRequest]struct{}
	giveBack      func(*dfsv1.BehindRight) // returns a delegation on the latest stream
	homes         map[dfs.InodeID]home     // may include files whose delegation has ended
	sweepHomesAt  int                      // the size at which setHomeLocked drops those

	removed   *dfsv1.Removed // the directory that was removed last; see askTree
	removedAt time.Time
}

// usableLocked reports whether new write-back may start under d, which may be nil.
func (t *delegationTable) usableLocked(d *delegation) bool {
	return d != nil && d.state == active && t.confirmedLocked(d)
}

// confirmedLocked reports whether the leader cannot have revoked a delegation.
func (t *delegationTable) confirmedLocked(d *delegation) bool {
	gen, ok := t.cfg.Tree.Trusted()
	return ok && gen == d.gen && d.state != lost
}

// newestLocked returns the latest delegation on an inode, or nil.
func (t *delegationTable) newestLocked(inode dfs.InodeID) *delegation {
	if list := t.byInode[inode]; len(list) > 0 {
		return list[len(list)-1]
	}
	return nil
}

// findLocked returns the delegation that a message names, or nil.
func (t *delegationTable) findLocked(m *dfsv1.BehindRight) *delegation {
	for _, d := range t.byInode[dfs.InodeID(m.GetInode())] {
		if d.number == m.GetNumber() {
			return d
		}
	}
	return nil
}

// allLocked returns a snapshot of all delegations, so the caller may end them while it iterates.
func (t *delegationTable) allLocked() (all []*delegation) {
	for _, list := range t.byInode {
		all = append(all, list...)
	}
	return all
}

// anyDirLocked reports whether the client holds a directory delegation.
func (t *delegationTable) anyDirLocked() bool {
	for _, list := range t.byInode {
		if list[0].dir {
			return true
		}
	}
	return false
}

// addLocked installs a new delegation and ends the previous one on its inode. At the limit it also
// drops an arbitrary idle one. The leader recalls that one when another session needs the inode.
func (t *delegationTable) addLocked(d *delegation) {
	t.endLocked(t.newestLocked(d.inode))
	if len(t.byInode) >= delegationsMax {
		for _, list := range t.byInode {
			if list[0].pending == 0 {
				t.endLocked(list[0])
				break
			}
		}
	}
	t.byInode[d.inode] = append(t.byInode[d.inode], d)
}

// endLocked stops new write-back under d, which may be nil. Once nothing is pending, it drops d,
// and returns it to the leader if it was recalled.
func (t *delegationTable) endLocked(d *delegation) {
	if d == nil {
		return
	}
	if d.state = max(d.state, ending); d.pending > 0 {
		return
	}
	if t.byInode[d.inode] = slices.DeleteFunc(t.byInode[d.inode], func(o *delegation) bool { return o == d }); len(t.byInode[d.inode]) == 0 {
		delete(t.byInode, d.inode)
	}
	if d.recalled {
		d.recalled = false
		t.giveBack(d.message())
	}
}

// releaseLocked records that one change or write under these delegations has ended.
func (t *delegationTable) releaseLocked(delegations ...*delegation) {
	for _, d := range delegations {
		if d.pending--; d.state != active {
			t.endLocked(d)
		}
	}
}

// grantRequest is an RPC in flight whose reply may grant a delegation.
//
// A recall can overtake the reply that grants its delegation. Without ended:
//  1. The leader grants a delegation, and its reply is delayed.
//  2. The recall arrives on the stream. The client does not know the delegation, and returns it at
//     once.
//  3. The leader lets another session use the inode.
//  4. The reply arrives, and the client starts write-back under a delegation that it has returned.
type grantRequest struct {
	inode  dfs.InodeID // 0 for the directory that the request creates
	stream uint64
	gen    uint64
	tree   bool          // the reply may also grant delegations on any other directories
	ended  []dfs.InodeID // inodes whose delegations may have ended or been replaced before the reply
}

// askLocked registers a grantRequest, or returns nil if a delegation would be unusable now. The
// caller must call answeredLocked.
func (t *delegationTable) askLocked(inode dfs.InodeID) *grantRequest {
	if !t.cfg.Caches {
		return nil
	}
	t.cfg.Masters.Wake()
	gen, ok := t.cfg.Tree.Trusted()
	q := &grantRequest{inode: inode, gen: gen, stream: t.cfg.Masters.Stream()}
	if !ok || q.stream == 0 {
		return nil
	}
	for other := range t.grantRequests {
		if other.tree {
			other.ended = append(other.ended, inode)
		}
	}
	t.grantRequests[q] = struct{}{}
	return q
}

// answeredLocked unregisters a grantRequest and returns the delegation granted on inode. It returns
// nil if number is 0 or the delegation is not confirmed.
func (t *delegationTable) answeredLocked(q *grantRequest, inode dfs.InodeID, number uint64) *delegation {
	delete(t.grantRequests, q)
	d := &delegation{inode: inode, number: number, gen: q.gen}
	if number == 0 || slices.Contains(q.ended, inode) || !t.confirmedLocked(d) {
		return nil
	}
	return d
}
