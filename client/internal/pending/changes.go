package pending

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/client/internal/masters"
	"dfs/client/internal/metacache"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/lru"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file holds the queue of write-back changes made under directory delegations
// (docs/design/delegations.md). The client commits them in order, in batches. Another session
// that asks about such a directory waits until they are committed.

const (
	// batchChanges and batchBytes bound the changes and the approximate bytes in one message. They
	// are below the leader's limits.
	batchChanges = 200
	batchBytes   = 512 * dfs.KiB
	// changesMax bounds the uncommitted changes. Further changes go to the leader synchronously,
	// and wait for the earlier ones.
	changesMax = 8 * batchChanges
	// changesNotice is how long a commit may take before the client logs a warning.
	changesNotice = 10 * time.Second
	// fullMasterPause is the pause before changes are sent again to a master whose disk is full.
	fullMasterPause = 250 * time.Millisecond
)

// change is one uncommitted write-back change.
type change struct {
	seq          uint64
	msg          *dfsv1.NameChange
	delegations  []*delegation    // that it needs
	inodes       []dfs.InodeID    // that it changes
	usageQueries []dfs.InodeID    // files in the first directory; the leader is asked which of them are unused
	attr         metacache.Attr   // of inodes[0], after the change
	chunk        *dfsv1.MadeChunk // first chunk of the file that it creates, or nil; valid after the commit

	file     *File             // the file that it creates or writes, or nil
	handle   uint64            // the handle that creates the file or records its length
	closed   bool              // that handle is closed
	fallback func(closed bool) // records the length if the leader refuses the change

	queuedAt time.Time
	urgent   bool // it never waits for longDelay

	sent    bool
	closing bool  // a close began to wait for it while it was queued
	void    bool  // not to be sent, because a Move replaces it
	awaited bool  // the caller waits for the commit, and reads lost itself
	lost    error // why the change failed
}

// changeQueue holds the uncommitted changes, and commits them. Log.mu guards it, except for the
// atomic counter and the two signals. Its invariants are:
//   - committing, followed by unsent, holds exactly the changes from doneSeq+1 to seq, in order.
//   - One batch is in flight at a time, so the leader applies the changes in that order.
//   - The send goroutine runs while any change is uncommitted.
//   - Each change counts as pending in its delegations until its batch has ended.
//   - uncommitted counts a change from before the cache shows it until its batch has ended, so a
//     barrier that reads 0 needs no lock.
type changeQueue struct {
	*shared
	delegations *delegationTable
	uncommitted atomic.Int64
	hurry       chan struct{} // signals that a call waits for queued changes
	closing     chan struct{} // signals that a close does

	unsent     []*change
	committing []*change                   // sent, and not answered yet
	sending    bool                        // the send goroutine is running
	seq        uint64                      // number of the latest change
	named      uint64                      // number of the latest change of names or attributes
	doneSeq    uint64                      // changes up to this seq are committed or lost
	answer     async.Broadcast             // notified when doneSeq grows, or intents make progress
	last       map[dfs.InodeID]uint64      // seq of each inode's latest uncommitted change
	queried    map[dfs.InodeID]*delegation // the usage queries of the batch in committing
	intents    intents
	gathering  gathering

	// What the leader's replies have allowed in this session.
	numbers inodeNumbers
	dirs    bool // write-back creation of directories
	oldDirs bool // write-back removal of older directories

	closes asyncCloses
	lost   map[dfs.InodeID]error // directories with lost changes, until SyncDir reports them; at most changesMax

	lastLoss    uint64                             // see Log.LastLoss
	lostRenames lru.Map[metacache.Name, time.Time] // see Log.RenameLost; by the old name
}

// uncommittedLocked reports whether a change is neither committed nor lost. ch may be nil.
func (q *changeQueue) uncommittedLocked(ch *change) bool {
	return ch != nil && ch.seq > q.doneSeq && ch.lost == nil
}

// inodeNumbers are the inode numbers that the leader has reserved for a session's new files.
type inodeNumbers struct {
	next, end dfs.InodeID
	spare     dfs.InodeID // start of the next range of dfs.InodeSpan numbers, or 0
}

// take returns the next number, or 0 if none is left.
func (n *inodeNumbers) take() dfs.InodeID {
	if n.next == n.end {
		if n.spare == 0 {
			return 0
		}
		n.next, n.end, n.spare = n.spare, n.spare+dfs.InodeSpan, 0
	}
	n.next++
	return n.next - 1
}

// low reports whether it is time to reserve more numbers.
func (n *inodeNumbers) low() bool { return n.spare == 0 && n.end-n.next < dfs.InodeSpan/2 }

// awaitCommit waits until all changes up to seq are committed or lost, for at most the operation
// timeout. If hurried is set, their batch leaves without the usual delay.
func (q *changeQueue) awaitCommit(ctx context.Context, seq uint64, hurried bool) error {
	missing := func() <-chan struct{} {
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.doneSeq >= seq {
			return nil
		}
		return q.answer.Next()
	}
	wake := missing()
	if wake == nil {
		return nil
	}
	ctx, cancel := q.cfg.Tasks.Op(ctx)
	defer cancel()
	for ; wake != nil; wake = missing() {
		if hurried {
			q.sendNow()
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return q.cfg.Masters.GaveUp(ctx.Err(), dfserr.Errorf(dfserr.ErrUnavailable, "earlier write-back changes have not reached a master yet"))
		}
	}
	return nil
}

// sendLocked starts the send goroutine, unless it is running.
func (q *changeQueue) sendLocked() {
	if !q.sending {
		q.sending = true
		q.cfg.Tasks.Go(q.send)
	}
}

// send commits the queued changes in order and reserves inode numbers, until nothing is left to do.
func (q *changeQueue) send() {
	for {
		q.awaitBatch()
		q.mu.Lock()
		req, batch, sent := q.batchLocked()
		q.sending = len(batch) > 0 || req.GetReserve()
		done := !q.sending
		q.mu.Unlock()
		if done {
			return
		}
		s, sentAt := q.cfg.Masters.Session(), time.Now()
		var reply *dfsv1.ChangeNamesReply
		var err error
		if len(sent) > 0 || req.GetReserve() {
			reply, err = q.call(s, req, sent)
		}
		q.takeAnswer(sent, reply, err)
		q.endBatch(s, batch, sentAt, reply, err)
	}
}

// batchLocked takes one message's worth of changes off the queue. sent omits the void ones.
func (q *changeQueue) batchLocked() (req *dfsv1.ChangeNamesRequest, batch, sent []*change) {
	req = &dfsv1.ChangeNamesRequest{Reserve: q.numbers.low() && q.delegations.anyDirLocked()}
	bytes := 0
	for _, ch := range q.unsent {
		if bytes += proto.Size(ch.msg); len(batch) > 0 && full(req, len(batch), ch, bytes) {
			break
		}
		ch.sent = true
		batch = append(batch, ch)
		if ch.void {
			continue
		}
		if r := ch.msg.GetCreate(); r != nil && ch.closed {
			r.Open, r.Handle = false, 0
		}
		sent = append(sent, ch)
		q.carryLocked(req, ch)
		for _, inode := range ch.usageQueries[:min(len(ch.usageQueries), dfs.FilesAsked-len(req.GetFiles()))] {
			req.Files = append(req.Files, uint64(inode))
			q.queried[inode] = ch.delegations[0]
		}
	}
	q.unsent, q.committing = q.unsent[len(batch):], batch
	return req, batch, sent
}

// full reports whether a message with n changes is too full for ch. bytes is its size including ch.
func full(req *dfsv1.ChangeNamesRequest, n int, ch *change, bytes int) bool {
	return n == batchChanges || len(req.GetRights())+len(ch.delegations) > batchChanges || bytes > batchBytes
}

// carryLocked adds a change and its delegations to a message.
func (q *changeQueue) carryLocked(req *dfsv1.ChangeNamesRequest, ch *change) {
	req.Changes = append(req.Changes, proto.CloneOf(ch.msg)) // a copy, because permits are attached to each message
	q.listDelegationsLocked(req, ch.delegations)
}

// listDelegationsLocked adds delegations to a message. For a directory whose creation is
// uncommitted, it also adds the delegations under which the directory was created.
func (q *changeQueue) listDelegationsLocked(req *dfsv1.ChangeNamesRequest, delegations []*delegation) {
	for _, d := range delegations {
		if slices.ContainsFunc(req.GetRights(), func(b *dfsv1.BehindRight) bool { return b.GetInode() == uint64(d.inode) }) {
			continue
		}
		m := d.message()
		req.Rights = append(req.Rights, m)
		if m.Untold = q.uncommittedLocked(d.made); m.GetUntold() {
			q.listDelegationsLocked(req, d.made.delegations)
		}
	}
}

// call sends a batch, and retries for as long as the client lives: changes that have returned to
// the application are not dropped because no master answers. Nor is a closed file dropped because
// the leader's disk has filled since the close.
func (q *changeQueue) call(s *masters.Session, req *dfsv1.ChangeNamesRequest, sent []*change) (reply *dfsv1.ChangeNamesReply, err error) {
	if s == nil {
		return nil, dfserr.Errorf(dfserr.ErrUnknownSession, "the session was lost")
	}
	m := q.cfg.Masters
	notice := time.AfterFunc(changesNotice, func() {
		q.cfg.Logger.Warn("no master has accepted the pending metadata changes yet; retrying",
			"changes", q.uncommitted.Load(), "error", m.LastFailure())
	})
	defer notice.Stop()
	stream := m.Stream()
	for {
		err = s.ChangeNames(q.cfg.Tasks.Life, func(ctx context.Context, c dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
			h.Cache, req.Header = stream, h
			reply, err = c.ChangeNames(ctx, req)
			return err
		})
		if !errors.Is(err, dfserr.ErrNoSpace) || len(sent) == 0 || !q.mayBeClosed(sent[0]) {
			break
		}
		select {
		case <-time.After(fullMasterPause):
		case <-q.cfg.Tasks.Life.Done():
			return nil, err
		}
	}
	switch {
	case errors.Is(err, dfserr.ErrUnknownSession):
		m.Lose(s)
	case err != nil && !masters.Refused(err):
		m.DropCache() // the batch may still be applied at any time
	}
	return reply, err
}

// takeAnswer records the outcome of each change that was sent.
func (q *changeQueue) takeAnswer(sent []*change, reply *dfsv1.ChangeNamesReply, err error) {
	made := reply.GetChunks()
	for _, ch := range sent {
		if err != nil {
			q.lose(ch, err)
		} else if len(made) > 0 && made[0].GetChunk().GetInode() == uint64(ch.inodes[0]) && ch.msg.GetCreate() != nil {
			ch.chunk, made = made[0], made[1:]
		}
	}
	for _, r := range reply.GetRefused() {
		q.lose(sent[r.GetAt()], dfserr.FromReason(r.GetErrorReason(), r.GetErrorText()))
	}
	for _, inode := range reply.GetUnleased() {
		q.cfg.Tree.Drop(dfs.InodeID(inode))
	}
	for _, r := range reply.GetReplications() {
		q.cfg.Tree.Revise(dfs.InodeID(r.GetInode()), func(a *metacache.Attr) { a.Replication = r.GetReplication() })
	}
}

// lose handles a write-back change that failed. The affected file and directories report the error
// later.
func (q *changeQueue) lose(ch *change, err error) {
	q.cfg.Tree.Drop(ch.inodes...)
	q.mu.Lock()
	awaited, closed := ch.awaited, ch.closed
	ch.lost = err
	if ch.fallback == nil && !awaited {
		q.noteLossLocked()
		q.noteLostRenameLocked(ch)
	}
	if ch.fallback == nil && !awaited && len(q.lost) < changesMax {
		for _, d := range ch.delegations {
			q.loseInLocked(d.inode, err)
		}
	}
	q.mu.Unlock()
	if ch.fallback != nil {
		q.cfg.Tasks.Go(func() { ch.fallback(closed) })
		return
	}
	if !awaited {
		q.cfg.Logger.Error("write-back directory operation failed and is lost", "change", ch.describe(), "error", err)
	}
	if ch.file != nil {
		ch.file.User.Lost(err)
		q.loseClosed(ch.file, err)
	}
}

// describe returns the change for the log, which must not have the bytes of files.
func (ch *change) describe() string {
	switch c := ch.msg.GetChange().(type) {
	case *dfsv1.NameChange_Write:
		return fmt.Sprintf("write of %d bytes to inode %d", len(c.Write.GetData()), c.Write.GetInode())
	case *dfsv1.NameChange_Create:
		return fmt.Sprintf("creation of %q in directory %d", c.Create.GetName(), c.Create.GetParent().GetInode())
	case *dfsv1.NameChange_Link:
		return fmt.Sprintf("hard link %q in directory %d", c.Link.GetName(), c.Link.GetParent().GetInode())
	case *dfsv1.NameChange_Remove:
		return fmt.Sprintf("removal of %q from directory %d", c.Remove.GetName(), c.Remove.GetParent().GetInode())
	case *dfsv1.NameChange_Rename:
		return fmt.Sprintf("rename of %q in directory %d to %q", c.Rename.GetOldName(), c.Rename.GetOldParent().GetInode(), c.Rename.GetNewName())
	}
	return fmt.Sprintf("change to the attributes of inode %d", ch.inodes[0])
}

// endBatch applies the reply to a batch, and wakes the calls that wait for it.
func (q *changeQueue) endBatch(s *masters.Session, batch []*change, sentAt time.Time, reply *dfsv1.ChangeNamesReply, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, ch := range batch {
		if ch.lost == nil && !ch.void {
			q.committedLocked(s, ch, reply)
		} else if d := q.delegations.newestLocked(ch.inodes[0]); d != nil && d.made == ch {
			q.delegations.endLocked(d) // the directory was never created
		}
		for _, inode := range ch.inodes {
			if q.last[inode] == ch.seq {
				delete(q.last, inode)
			}
		}
		q.delegations.releaseLocked(ch.delegations...)
		if q.doneSeq = ch.seq; ch.file != nil {
			ch.file.saveLocked()
		}
	}
	q.saveRiskLocked()
	for _, f := range reply.GetUnused() {
		q.delegations.unusedLocked(dfs.InodeID(f), q.queried[dfs.InodeID(f)])
	}
	if len(reply.GetUnused()) == 0 {
		for _, d := range q.queried {
			d.queryLimit = 0
		}
	}
	clear(q.queried)
	present := q.cfg.Masters.Session() == s // otherwise the reply's grants have ended, or are about to (Lose)
	if present {
		q.dirs, q.oldDirs = q.dirs || reply.GetDirs(), q.oldDirs || reply.GetOldDirs()
	}
	switch first := dfs.InodeID(reply.GetReserved()); {
	case err != nil:
		q.numbers = inodeNumbers{} // the leader may have reserved more, which invalidates the oldest range
	case first != 0 && present:
		q.numbers.spare = first
	}
	if err != nil || reply.GetEnough() {
		for _, d := range q.delegations.allLocked() {
			if d.dir {
				q.delegations.endLocked(d)
			}
		}
	}
	q.committing = nil
	q.gathering.committed(closesOf(batch), sentAt, time.Now())
	q.uncommitted.Add(-int64(len(batch)))
	q.answer.Notify()
}

// committedLocked updates the handle counts and the cache for a committed change.
func (q *changeQueue) committedLocked(s *masters.Session, ch *change, reply *dfsv1.ChangeNamesReply) {
	inode, index := ch.inodes[0], dfs.Index(reply.GetIndex())
	commit, handles := ch.msg.GetCommit(), q.cfg.Masters.Handles
	switch made := ch.msg.GetCreate(); {
	case commit != nil && ch.closed:
		handles.ClosedSoon(s, inode, ch.handle)
	case made != nil && !ch.closed:
		handles.Opened(inode)
	case made.GetOpen():
		handles.Opened(inode)
		handles.ClosedSoon(s, inode, ch.handle)
	}
	q.cfg.Tree.Revise(inode, func(a *metacache.Attr) {
		if a.Version != ch.attr.Version {
			return // a later change has superseded it
		}
		a.Version = index
		a.TailOpen = a.TailOpen && (commit == nil || slices.Contains(reply.GetTails(), uint64(inode)))
		if f := ch.file; f != nil && f.held.version == ch.attr.Version {
			f.held.version = index
		}
	})
}
