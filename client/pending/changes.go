package pending

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/client/masters"
	"dfs/client/metacache"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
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
	fallback func(closed bool) // fallback that records the length if the leader refuses the change

	queuedAt time.Time
	urgent   bool // it never waits for longDelay

	sent    bool
	closing bool  // a close began to wait for it while it was queued
	void    bool  // not to be sent, because a Move replaces it
	awaited bool  // the caller waits for the commit, and reads lost itself
	lost    error // why the change failed
}

// uncommittedLocked reports whether a change is neither committed nor lost. ch may be nil.
func (l *Log) uncommittedLocked(ch *change) bool {
	return ch != nil && ch.seq > l.doneSeq && ch.lost == nil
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
func (l *Log) awaitCommit(ctx context.Context, seq uint64, hurried bool) error {
	missing := func() <-chan struct{} {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.doneSeq >= seq {
			return nil
		}
		return l.answer
	}
	wake := missing()
	if wake == nil {
		return nil
	}
	ctx, cancel := l.cfg.Tasks.Op(ctx)
	defer cancel()
	for ; wake != nil; wake = missing() {
		if hurried {
			l.Hurry()
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return l.cfg.Masters.GaveUp(ctx.Err(), dfserr.Errorf(dfserr.ErrUnavailable, "earlier write-back changes have not reached a master yet"))
		}
	}
	return nil
}

// sendLocked starts the send goroutine, unless it is running.
func (l *Log) sendLocked() {
	if !l.sending {
		l.sending = true
		l.cfg.Tasks.Go(l.send)
	}
}

// send commits the queued changes in order and reserves inode numbers, until nothing is left to do.
func (l *Log) send() {
	for {
		l.awaitBatch()
		l.mu.Lock()
		req, batch, sent := l.batchLocked()
		l.sending = len(batch) > 0 || req.GetReserve()
		done := !l.sending
		l.mu.Unlock()
		if done {
			return
		}
		s, sentAt := l.cfg.Masters.Session(), time.Now()
		var reply *dfsv1.ChangeNamesReply
		var err error
		if len(sent) > 0 || req.GetReserve() {
			reply, err = l.call(s, req, sent)
		}
		l.takeAnswer(sent, reply, err)
		l.endBatch(s, batch, sentAt, reply, err)
	}
}

// batchLocked takes one message's worth of changes off the queue. sent omits the void ones.
func (l *Log) batchLocked() (req *dfsv1.ChangeNamesRequest, batch, sent []*change) {
	req = &dfsv1.ChangeNamesRequest{Reserve: l.numbers.low() && l.anyDirLocked()}
	bytes := 0
	for _, ch := range l.queue {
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
		l.carryLocked(req, ch)
		for _, inode := range ch.usageQueries[:min(len(ch.usageQueries), dfs.FilesAsked-len(req.GetFiles()))] {
			req.Files = append(req.Files, uint64(inode))
			l.queried[inode] = ch.delegations[0]
		}
	}
	l.queue, l.committing = l.queue[len(batch):], batch
	return req, batch, sent
}

// anyDirLocked reports whether the client holds a directory delegation.
func (l *Log) anyDirLocked() bool {
	for _, list := range l.delegations {
		if list[0].dir {
			return true
		}
	}
	return false
}

// full reports whether a message with n changes is too full for ch. bytes is its size including ch.
func full(req *dfsv1.ChangeNamesRequest, n int, ch *change, bytes int) bool {
	return n == batchChanges || len(req.GetRights())+len(ch.delegations) > batchChanges || bytes > batchBytes
}

// carryLocked adds a change and its delegations to a message.
func (l *Log) carryLocked(req *dfsv1.ChangeNamesRequest, ch *change) {
	req.Changes = append(req.Changes, proto.CloneOf(ch.msg)) // a copy, because permits are attached to each message
	l.listDelegationsLocked(req, ch.delegations)
}

// listDelegationsLocked adds delegations to a message. For a directory whose creation is
// uncommitted, it also adds the delegations under which the directory was created.
func (l *Log) listDelegationsLocked(req *dfsv1.ChangeNamesRequest, delegations []*delegation) {
	for _, d := range delegations {
		if slices.ContainsFunc(req.GetRights(), func(b *dfsv1.BehindRight) bool { return b.GetInode() == uint64(d.inode) }) {
			continue
		}
		m := d.message()
		req.Rights = append(req.Rights, m)
		if m.Untold = l.uncommittedLocked(d.made); m.GetUntold() {
			l.listDelegationsLocked(req, d.made.delegations)
		}
	}
}

// call sends a batch, and retries for as long as the client lives: changes that have returned to
// the application are not dropped because no master answers. Nor is a closed file dropped because
// the leader's disk has filled since the close.
func (l *Log) call(s *masters.Session, req *dfsv1.ChangeNamesRequest, sent []*change) (reply *dfsv1.ChangeNamesReply, err error) {
	if s == nil {
		return nil, dfserr.Errorf(dfserr.ErrUnknownSession, "the session was lost")
	}
	m := l.cfg.Masters
	notice := time.AfterFunc(changesNotice, func() {
		l.cfg.Logger.Warn("no master has accepted the pending metadata changes yet; retrying",
			"changes", l.uncommitted.Load(), "error", m.LastFailure())
	})
	defer notice.Stop()
	stream := m.Stream()
	for {
		err = s.ChangeNames(l.cfg.Tasks.Life, func(ctx context.Context, c dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
			h.Cache, req.Header = stream, h
			reply, err = c.ChangeNames(ctx, req)
			return err
		})
		if !errors.Is(err, dfserr.ErrNoSpace) || len(sent) == 0 || !l.mayBeClosed(sent[0]) {
			break
		}
		select {
		case <-time.After(fullMasterPause):
		case <-l.cfg.Tasks.Life.Done():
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
func (l *Log) takeAnswer(sent []*change, reply *dfsv1.ChangeNamesReply, err error) {
	made := reply.GetChunks()
	for _, ch := range sent {
		if err != nil {
			l.lose(ch, err)
		} else if len(made) > 0 && made[0].GetChunk().GetInode() == uint64(ch.inodes[0]) && ch.msg.GetCreate() != nil {
			ch.chunk, made = made[0], made[1:]
		}
	}
	for _, r := range reply.GetRefused() {
		l.lose(sent[r.GetAt()], dfserr.FromReason(r.GetErrorReason(), r.GetErrorText()))
	}
	for _, inode := range reply.GetUnleased() {
		l.cfg.Tree.Drop(dfs.InodeID(inode))
	}
}

// lose handles a write-back change that failed. The affected file and directories report the error
// later.
func (l *Log) lose(ch *change, err error) {
	l.cfg.Tree.Drop(ch.inodes...)
	l.mu.Lock()
	awaited, closed := ch.awaited, ch.closed
	ch.lost = err
	if ch.fallback == nil && !awaited && len(l.lost) < changesMax {
		for _, d := range ch.delegations {
			l.lost[d.inode] = err
		}
	}
	l.mu.Unlock()
	if ch.fallback != nil {
		l.cfg.Tasks.Go(func() { ch.fallback(closed) })
		return
	}
	if !awaited {
		l.cfg.Logger.Warn("write-back directory operation failed and is lost", "change", ch.msg.String(), "error", err)
	}
	if ch.file != nil {
		ch.file.User.Lost(err)
		l.loseClosed(ch.file, err)
	}
}

// endBatch applies the reply to a batch, and wakes the calls that wait for it.
func (l *Log) endBatch(s *masters.Session, batch []*change, sentAt time.Time, reply *dfsv1.ChangeNamesReply, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ch := range batch {
		if ch.lost == nil && !ch.void {
			l.committedLocked(s, ch, reply)
		} else if d := l.newestLocked(ch.inodes[0]); d != nil && d.made == ch {
			l.endLocked(d) // the directory was never created
		}
		for _, inode := range ch.inodes {
			if l.last[inode] == ch.seq {
				delete(l.last, inode)
			}
		}
		l.releaseLocked(ch.delegations...)
		l.doneSeq = ch.seq
	}
	for _, f := range reply.GetUnused() {
		l.unusedLocked(dfs.InodeID(f), l.queried[dfs.InodeID(f)])
	}
	if len(reply.GetUnused()) == 0 {
		for _, d := range l.queried {
			d.queryLimit = 0
		}
	}
	clear(l.queried)
	present := l.cfg.Masters.Session() == s // otherwise the reply's grants have ended, or are about to (Lose)
	if present {
		l.dirs, l.oldDirs = l.dirs || reply.GetDirs(), l.oldDirs || reply.GetOldDirs()
	}
	switch first := dfs.InodeID(reply.GetReserved()); {
	case err != nil:
		l.numbers = inodeNumbers{} // the leader may have reserved more, which invalidates the oldest range
	case first != 0 && present:
		l.numbers.spare = first
	}
	if err != nil || reply.GetEnough() {
		for _, d := range l.allLocked() {
			if d.dir {
				l.endLocked(d)
			}
		}
	}
	l.committing = nil
	l.gathering.committed(closesOf(batch), sentAt, time.Now())
	l.uncommitted.Add(-int64(len(batch)))
	close(l.answer)
	l.answer = make(chan struct{})
}

// committedLocked updates the handle counts and the cache for a committed change.
func (l *Log) committedLocked(s *masters.Session, ch *change, reply *dfsv1.ChangeNamesReply) {
	inode, index := ch.inodes[0], dfs.Index(reply.GetIndex())
	commit, handles := ch.msg.GetCommit(), l.cfg.Masters.Handles
	switch made := ch.msg.GetCreate(); {
	case commit != nil && ch.closed:
		handles.ClosedSoon(s, inode, ch.handle)
	case made != nil && !ch.closed:
		handles.Opened(inode)
	case made.GetOpen():
		handles.Opened(inode)
		handles.ClosedSoon(s, inode, ch.handle)
	}
	l.cfg.Tree.Revise(inode, func(a *metacache.Attr) {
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
