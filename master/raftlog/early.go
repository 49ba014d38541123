package raftlog

import (
	"slices"

	"github.com/hashicorp/raft"
)

// Raft sends entries only after the leader has synced them, so a commit would wait for two syncs in
// turn. The transport therefore sends Raft's next message early, while the leader is still writing,
// and keeps the reply until Raft sends that message itself (docs/design/masters.md).
//
// Raft thus sees no reply before the leader's own sync has ended, and counts the same copies toward
// a commit as without this file. If the leader crashes first, a follower may have entries that the
// leader lacks. They are uncommitted entries of a finished term, which the next leader keeps or
// replaces like any others.

// logTip is the end of a follower's log, according to its latest reply.
type logTip struct {
	target raft.ServerAddress
	next   raft.AppendEntriesRequest // the message that continues the log, without entries
}

// earlyMessage is a message that was sent before Raft asked for it.
type earlyMessage struct {
	req    raft.AppendEntriesRequest
	number uint64 // from peerTransport.next

	done chan struct{} // closed when resp and err are set
	resp raft.AppendEntriesResponse
	err  error
}

// failed reports whether the message is already known to get no reply.
func (m *earlyMessage) failed() bool {
	select {
	case <-m.done:
		return m.err != nil
	default:
		return false
	}
}

// recordTip records that a follower has accepted a message.
func (t *peerTransport) recordTip(id raft.ServerID, target raft.ServerAddress, accepted *raft.AppendEntriesRequest) {
	if lastOf(accepted) == 0 { // a heartbeat says nothing about the log
		return
	}
	next := *accepted
	if n := len(accepted.Entries); n > 0 {
		next.PrevLogEntry, next.PrevLogTerm, next.Entries = lastOf(accepted), accepted.Entries[n-1].Term, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.tips[id] = logTip{target, next}
}

// sendEarly sends the commands that a leader is about to append to each voter that has all earlier
// entries. It runs on Raft's main loop, and does not block.
func (t *peerTransport) sendEarly(logs []*raft.Log) {
	r := t.raft.Load()
	if r == nil || r.State() != raft.Leader || len(logs) == 0 ||
		slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type != raft.LogCommand }) {
		return
	}
	servers := r.GetConfiguration().Configuration().Servers
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range servers {
		tip, ok := t.tips[s.ID]
		if !ok || s.Suffrage != raft.Voter || tip.next.Term != logs[0].Term || tip.next.PrevLogEntry+1 != logs[0].Index {
			continue
		}
		t.sent++
		m := &earlyMessage{req: tip.next, number: t.sent, done: make(chan struct{})}
		m.req.Entries, m.req.LeaderCommitIndex = logs, r.CommitIndex()
		bound(&m.req)
		t.early[s.ID] = m
		t.send(func() {
			defer close(m.done)
			m.err = t.NetworkTransport.AppendEntries(s.ID, tip.target, &m.req, &m.resp)
		})
	}
}

// send runs an exchange on an idle sender, or on a new one. Senders stay until the node closes,
// because a new goroutine would have to grow its stack for every message.
func (t *peerTransport) send(exchange func()) {
	select {
	case t.idleSenders <- exchange:
		return
	default:
	}
	t.senders.Go(func() {
		for {
			exchange()
			select {
			case exchange = <-t.idleSenders:
			case <-t.ctx.Done():
				return
			}
		}
	})
}

// takeEarly returns the early message with which args begins, or nil. A leader creates only one
// entry for each index in its term, so the term and the indexes identify the entries.
func (t *peerTransport) takeEarly(id raft.ServerID, args *raft.AppendEntriesRequest) *earlyMessage {
	if len(args.Entries) == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.early[id]
	delete(t.early, id)
	if m == nil || m.req.Term != args.Term || m.req.PrevLogEntry != args.PrevLogEntry || len(m.req.Entries) > len(args.Entries) {
		return nil
	}
	return m
}

// exchange gets the reply to a message, and returns the number under which the message was sent. If
// its first entries were sent early, exchange trims args to those, as bound does.
func (t *peerTransport) exchange(
	id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (number uint64, err error) {
	m := t.takeEarly(id, args)
	if m == nil || m.failed() { // the follower may have returned since
		number = t.next()
		return number, t.NetworkTransport.AppendEntries(id, target, args, resp)
	}
	<-m.done
	args.Entries, *resp = args.Entries[:len(m.req.Entries)], m.resp
	return m.number, m.err
}
