package raftlog

import (
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/planted"
)

// peerTransport is Raft's transport to the other masters. It knows who has heard this node since a
// question was asked, waits for those that cannot be reached, and bounds messages in bytes.
type peerTransport struct {
	*raft.NetworkTransport
	logger       hclog.Logger
	raft         atomic.Pointer[raft.Raft] // nil until it has started
	closed       <-chan struct{}
	mayVote      func() error  // why this node must not vote now
	closeInbound func()        // ends the connections of others
	acked        chan struct{} // one token: a follower has answered

	rpcs       chan raft.RPC // to the main loop
	heartbeats chan raft.RPC // holds one answered heartbeat that the main loop has yet to see

	mu   sync.Mutex
	sent uint64                // messages so far. Guarded by mu.
	acks map[raft.ServerID]ack // Guarded by mu.
}

// ack is the newest message that a follower has answered as one of its leader's.
type ack struct {
	term, message uint64
	at            time.Time
	// matched is up to where its log is known to equal the leader's. The length that it reports
	// proves nothing: the tail may be a deposed leader's, and about to be truncated.
	matched dfs.Index
}

const (
	// maxMessage is how many bytes of entries one message has, but for a single larger entry: it
	// must arrive before the transport gives up.
	maxMessage = 1 << 20
	// redialPause is how long after a failure a follower is tried again.
	redialPause = 50 * time.Millisecond
)

// AppendEntries sends a message, and goes on trying while this node leads: Raft would wait for up
// to ten seconds after some failures, although the follower is back.
func (o *peerTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	bound(args)
	for failed := false; ; failed = true {
		message := o.next()
		err := o.NetworkTransport.AppendEntries(id, target, args, resp)
		if err == nil {
			if failed {
				o.logger.Info("another master is reached again", "master", id, "addr", target)
			}
			if resp.Term == args.Term { // else it is not this leader's follower
				o.recordAck(id, args.Term, message, func(matched uint64) uint64 {
					if resp.Success {
						return max(matched, lastOf(args))
					}
					return min(matched, resp.LastLog)
				})
			}
			return nil
		}
		if !failed {
			o.logger.Warn("another master cannot be reached", "master", id, "addr", target, "error", err)
		}
		select {
		case <-time.After(redialPause):
		case <-o.closed:
			return err
		}
		if !o.leads(id, args.Term) {
			return err
		}
	}
}

// InstallSnapshot sends a snapshot.
func (o *peerTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	message := o.next()
	err := o.NetworkTransport.InstallSnapshot(id, target, args, resp, data)
	if err == nil && resp.Success && resp.Term == args.Term {
		o.recordAck(id, args.Term, message, func(uint64) uint64 { return args.LastLogIndex })
	}
	return err
}

// leads reports whether this node leads another one in a term.
func (o *peerTransport) leads(id raft.ServerID, term uint64) bool {
	r := o.raft.Load()
	return r != nil && r.State() == raft.Leader && r.CurrentTerm() == term &&
		slices.ContainsFunc(r.GetConfiguration().Configuration().Servers, func(s raft.Server) bool { return s.ID == id })
}

// bound takes entries off the end of a message that would be too long. Raft looks at what is left
// in it, and sends the others next.
func bound(args *raft.AppendEntriesRequest) {
	size := 0
	for i, l := range args.Entries {
		if size += len(l.Data) + len(l.Extensions); size > maxMessage && i > 0 {
			args.Entries = args.Entries[:i]
			return
		}
	}
}

// next numbers a message, or a question: what has a higher number was sent later.
func (o *peerTransport) next() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.sent++
	return o.sent
}

// recordAck records a follower's answer to a message; match updates how far its log matches.
func (o *peerTransport) recordAck(id raft.ServerID, term, message uint64, match func(before uint64) uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	h := o.acks[id]
	switch {
	case term < h.term:
		return
	case term > h.term:
		h = ack{term: term}
	}
	h.message, h.at, h.matched = max(h.message, message), time.Now(), dfs.Index(match(uint64(h.matched)))
	o.acks[id] = h
	select {
	case o.acked <- struct{}{}:
	default:
	}
}

func (o *peerTransport) lastAck(id raft.ServerID) ack {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.acks[id]
}

// confirm reports whether a majority of the voters has answered messages of a term that were sent
// after a question; self, if it is a voter, counts as one that has. None of them can have voted for
// another leader before the question.
func (o *peerTransport) confirm(requestSeq, term uint64, self raft.ServerID) bool {
	voters, yes := 0, 0
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.raft.Load().GetConfiguration().Configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if h := o.acks[s.ID]; s.ID == self || h.term == term && (h.message > requestSeq || planted.Bug("answers from before the question count")) {
			yes++
		}
	}
	return yes > voters/2
}

// confirmTimeout is for how long answers are waited for before Raft is asked whether this node
// still leads.
const confirmTimeout = 10 * time.Millisecond

// awaitConfirm is confirm for answers that may be on their way. It is called once at a time.
func (o *peerTransport) awaitConfirm(requestSeq, term uint64, self raft.ServerID) bool {
	late := time.NewTimer(confirmTimeout)
	defer late.Stop()
	for !o.confirm(requestSeq, term, self) {
		select {
		case <-o.acked:
		case <-late.C:
			return false
		}
	}
	return true
}

// appendTimeout is how long an append may take at a leader whom others can replace.
const appendTimeout = 2 * time.Second

// watchAppend closes the latch when an append hangs, and the others have a majority without this
// node: heartbeats need no disk, and would keep it in the lead.
func (o *peerTransport) watchAppend(l *latch) (end func()) {
	r := o.raft.Load()
	if r == nil {
		return func() {}
	}
	began, term := o.next(), r.CurrentTerm()
	hangs := time.AfterFunc(appendTimeout, func() {
		if o.confirm(began, term, "") {
			_ = l.fail(dfserr.Errorf(dfserr.ErrDiskFailed, "raft log: an append has taken %v, and the other masters can go on without this one", appendTimeout))
		}
	})
	return func() { hangs.Stop() }
}
