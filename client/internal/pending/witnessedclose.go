package pending

import (
	"context"
	"errors"
	"slices"
	"time"

	"dfs/client/internal/masters"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// The close of a new small file sends the file's bytes to the masters as an intent, and returns
// while they are still on their way to the chunk (docs/design/intents.md). From then on a leader
// may replace the chunk by those bytes, for as long as the file waits for its first ones. Nothing
// else must therefore be written to the file, by this client or another, until a commit has ended
// that wait. A Write without bytes ensures this: barriers wait for it, and it holds the delegation
// on the file's directory.

// WitnessedClose is the rest of such a close. Log.mu guards it.
type WitnessedClose struct {
	write   *Write
	held    *Write // the write of the bytes to the chunk
	content *dfsv1.NewContent
	seq     uint64 // of the file's latest change

	outcome outcome
	ended   bool
	then    []func()
}

// outcome says whether the masters have logged the content.
type outcome uint8

const (
	undecided outcome = iota
	logged
	notLogged
)

// BeginWitnessedClose starts the close of a file that has only the bytes of m. It returns nil if
// the close must wait for the replicas instead. Otherwise the caller calls Written, then Recorded
// or Store, and then Finish.
func (m *Move) BeginWitnessedClose() *WitnessedClose {
	f, l := m.f, m.f.l
	l.mu.Lock()
	defer l.mu.Unlock()
	in, now, home := &l.queue.intents, time.Now(), l.delegations.homeLocked(f.inode)
	if !l.cfg.Masters.Witnesses() || in.paused(now) || now.Before(in.noContentsUntil) || l.queue.closes.witnessed >= closesMax {
		return nil
	}
	if m.HeldWrite.ending || len(f.inFlight) > 1 || !l.delegations.usableLocked(home) {
		return nil
	}
	m.grows, m.HeldWrite.awaited, f.creation.urgent = false, true, false
	c := &WitnessedClose{
		write: l.writes.addLocked(f, 0, 0, home), held: m.HeldWrite, seq: max(f.creation.seq, l.queue.last[f.inode]),
		content: &dfsv1.NewContent{Inode: uint64(f.inode), Data: m.Held, Created: f.creation.seq, Home: home.message()},
	}
	c.write.closes, c.write.awaited = true, true
	f.closing, in.contents = c, append(in.contents, c)
	l.queue.closes.witnessed++
	return c
}

// takeContentsLocked moves waiting contents to a round that has the given size so far.
func (q *changeQueue) takeContentsLocked(r *round, bytes int) {
	q.intents.contents = slices.DeleteFunc(q.intents.contents, func(c *WitnessedClose) bool {
		fits := len(r.contents) == 0 || bytes+len(c.content.GetData()) <= batchBytes && len(r.names.GetRights()) < batchChanges
		if !fits || c.seq > max(r.upTo, q.doneSeq) {
			return false
		}
		bytes += len(c.content.GetData())
		r.contents = append(r.contents, c)
		q.listDelegationsLocked(r.names, c.write.delegations)
		return true
	})
}

func (c *WitnessedClose) endRoundLocked(ok bool) {
	if c.outcome = notLogged; ok {
		c.outcome, c.write.f.closedEarly = logged, true
	}
}

// Await returns once the file would survive this client's death: the masters have logged it, or the
// rest of the close has ended.
func (c *WitnessedClose) Await(ctx context.Context) error {
	l, early := c.write.f.l, false
	decided := func() bool {
		early = c.outcome == logged && !c.ended
		return c.outcome != undecided || c.ended
	}
	if l.queue.awaitRounds(ctx, c.seq, decided, func() { l.queue.hurryLocked(c.write.f) }) && early {
		return nil
	}
	if err := c.AwaitEnd(ctx); err != nil {
		return err
	}
	return c.write.err
}

// AwaitEnd waits for the rest of the close.
func (c *WitnessedClose) AwaitEnd(ctx context.Context) error {
	return c.write.f.l.writes.await(ctx, []*Write{c.write})
}

// hurryLocked ends the delay of a file's changes, also of those that its witnessed close will make.
func (q *changeQueue) hurryLocked(f *File) {
	f.hurried = true
	q.sendNow()
}

// Then calls fn when the close has ended.
func (c *WitnessedClose) Then(fn func()) {
	l := c.write.f.l
	l.mu.Lock()
	ended := c.ended
	if !ended {
		c.then = append(c.then, fn)
	}
	l.mu.Unlock()
	if ended {
		fn()
	}
}

// Written waits for the write to the chunk, and reports whether the replicas have the bytes.
func (c *WitnessedClose) Written() bool {
	return c.held.Outcome(c.write.f.l.cfg.Tasks.Life) == nil
}

// Recorded waits for any write-back record of the file's length, and reports whether that has been
// committed.
func (c *WitnessedClose) Recorded() bool {
	f, l := c.write.f, c.write.f.l
	l.mu.Lock()
	record, hurried := f.recording, f.hurried
	l.mu.Unlock()
	if record == nil {
		return true
	}
	return l.queue.awaitCommit(l.cfg.Tasks.Life, record.seq, hurried) == nil && record.lost == nil
}

// Store has the leader commit the bytes, unless the file has them already. Like a change, it keeps
// trying for as long as the client lives.
func (c *WitnessedClose) Store() error {
	f, l := c.write.f, c.write.f.l
	life, pause := l.cfg.Tasks.Life, masters.NewBackoff()
	for {
		req := &dfsv1.StoreContentRequest{Session: l.cfg.Masters.SessionID(), Content: c.content}
		_, err := masters.Ask(life, l.cfg.Masters, masters.Committed, dfsv1.MasterClient.StoreContent, req, f.inode)
		if err == nil { // The leader also says so of a file that does not exist.
			return f.creation.lost
		}
		if masters.Refused(err) || errors.Is(err, dfserr.ErrUnknownSession) || pause.Wait(life) != nil {
			return err
		}
	}
}

// Finish ends the close. err is the error that it would have returned if it had waited.
func (c *WitnessedClose) Finish(err error) {
	f, l := c.write.f, c.write.f.l
	if err != nil {
		f.loseBytes(err)
		l.queue.loseClosed(f, err)
	}
	l.mu.Lock()
	c.ended, f.closing = true, nil
	l.queue.closes.witnessed--
	l.queue.intents.contents = slices.DeleteFunc(l.queue.intents.contents, func(other *WitnessedClose) bool { return other == c })
	l.queue.answer.Notify()
	l.mu.Unlock()
	c.write.Finish(err)
	for _, fn := range c.then {
		fn()
	}
}

// Witnessed reports whether the write has the bytes of a witnessed close. w may be nil.
func (w *Write) Witnessed() bool {
	if w == nil {
		return false
	}
	w.f.l.mu.Lock()
	defer w.f.l.mu.Unlock()
	return w.f.closing != nil && w.f.closing.held == w
}
