package raftlog

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// peerTransport is Raft's transport to the other masters. It tracks which followers have
// acknowledged which messages, retries unreachable followers, and bounds the size of messages.
type peerTransport struct {
	*raft.NetworkTransport
	logger  hclog.Logger
	raft    atomic.Pointer[raft.Raft] // nil until Raft has started
	ctx     context.Context           // ends when the node closes
	mayVote func() error              // an error if this node must not vote now
	layer   *layer
	acked   chan struct{} // holds one token when a follower has replied

	rpcs       chan raft.RPC // to the main loop
	heartbeats chan raft.RPC // holds one answered heartbeat that the main loop has yet to see

	senders     sync.WaitGroup // of early messages, and of the heartbeats of askNearest
	idleSenders chan func()    // hands a message to a sender that has none

	mu    sync.Mutex
	sent  uint64                          // the last sequence number issued. Guarded by mu.
	acks  map[raft.ServerID]ack           // Guarded by mu.
	tips  map[raft.ServerID]logTip        // Guarded by mu.
	early map[raft.ServerID]*earlyMessage // those that Raft has not sent yet. Guarded by mu.

	echoes map[raft.ServerID]echo // without a follower that owes an answer to askNearest. Guarded by mu.

	heardTerm uint64    // the highest term of a heartbeat that has arrived. Guarded by mu.
	heardAt   time.Time // when the last one of that term arrived. Guarded by mu.
}

// ack records the newest message that a follower acknowledged in the sender's term.
type ack struct {
	term, message uint64
	at            time.Time
	// matched is the index up to which the follower's log is known to match the leader's. The
	// length that the follower reports proves nothing: its tail may come from a deposed leader, and
	// be about to be truncated.
	matched dfs.Index
}

const (
	// maxMessage bounds the bytes of entries in one message, so that it arrives before the
	// transport times out. A single larger entry is sent alone.
	maxMessage = 1 << 20
	// rpcTimeout bounds a dial, and each exchange that is not a snapshot.
	rpcTimeout = 10 * time.Second
	// redialPause is the delay before an unreachable follower is retried.
	redialPause = 50 * time.Millisecond
)

// AppendEntries sends a message, and retries while this node is the leader. Raft itself would back
// off for up to ten seconds after a few failures, even if the follower has returned.
func (t *peerTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	bound(args)
	for failed := false; ; failed = true {
		sentAt := time.Now()
		message, err := t.exchange(id, target, args, resp)
		if err == nil {
			if failed {
				t.logger.Info("another master is reachable again", "master", id, "addr", target)
			}
			if resp.Term == args.Term { // otherwise it does not follow this leader
				if lastOf(args) == 0 {
					t.recordEcho(id, echo{target, *args, time.Since(sentAt)})
				}
				t.recordAck(id, args.Term, message, func(matched uint64) uint64 {
					if resp.Success {
						return max(matched, lastOf(args))
					}
					return min(matched, resp.LastLog)
				})
			}
			if resp.Success {
				t.recordTip(id, target, args)
			}
			return nil
		}
		if t.layer.ctx.Err() != nil { // this node has hung up
			return err
		}
		if !failed && t.leads(id, args.Term) {
			t.logger.Warn("cannot reach another master", "master", id, "addr", target, "error", err)
		}
		select {
		case <-time.After(redialPause):
		case <-t.ctx.Done():
			return err
		}
		if !t.leads(id, args.Term) {
			return err
		}
	}
}

// leads reports whether this node is the leader in term and id is a member of the group.
func (t *peerTransport) leads(id raft.ServerID, term uint64) bool {
	r := t.raft.Load()
	return r != nil && r.State() == raft.Leader && r.CurrentTerm() == term &&
		slices.ContainsFunc(r.GetConfiguration().Configuration().Servers, func(s raft.Server) bool { return s.ID == id })
}

// bound trims entries from the end of an oversized message. Raft checks which entries remain in it,
// and sends the rest next.
func bound(args *raft.AppendEntriesRequest) {
	size := 0
	for i, l := range args.Entries {
		if size += len(l.Data) + len(l.Extensions); size > maxMessage && i > 0 {
			args.Entries = args.Entries[:i]
			return
		}
	}
}

// next returns the next sequence number. A message with a higher number is sent after this call.
func (t *peerTransport) next() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sent++
	return t.sent
}

// recordAck records a follower's reply to a message. match updates how far its log matches.
func (t *peerTransport) recordAck(id raft.ServerID, term, message uint64, match func(before uint64) uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.acks[id]
	switch {
	case term < h.term:
		return
	case term > h.term:
		h = ack{term: term}
	}
	h.message, h.at, h.matched = max(h.message, message), time.Now(), dfs.Index(match(uint64(h.matched)))
	t.acks[id] = h
	async.Wake(t.acked)
}

func (t *peerTransport) lastAck(id raft.ServerID) ack {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.acks[id]
}

// confirm reports whether a quorum has acknowledged messages of term that were sent after
// requestSeq. self counts if it is a voter. None of these voters can have voted for a newer leader
// before requestSeq was issued.
func (t *peerTransport) confirm(requestSeq, term uint64, self raft.ServerID) bool {
	voters, yes := 0, 0
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.raft.Load().GetConfiguration().Configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if h := t.acks[s.ID]; s.ID == self || h.term == term && h.message > requestSeq {
			yes++
		}
	}
	return yes > voters/2
}

// confirmTimeout is how long to wait for acknowledgements before asking Raft again whether this
// node is still the leader.
const confirmTimeout = 10 * time.Millisecond

// awaitConfirm is confirm, but waits for acknowledgements in flight. Calls must not overlap.
func (t *peerTransport) awaitConfirm(requestSeq, term uint64, self raft.ServerID, timeout time.Duration) bool {
	late := time.NewTimer(timeout)
	defer late.Stop()
	for !t.confirm(requestSeq, term, self) {
		select {
		case <-t.acked:
		case <-late.C:
			return false
		}
	}
	return true
}

// appendTimeout is how long an append may take on a leader that the other masters can replace.
const appendTimeout = 2 * time.Second

// timeoutSteps is the number of parts in which everyRunning waits.
const timeoutSteps = 8

// everyRunning calls f each time this process has run for d, until f is done or stop is called. It
// waits in steps, so that a pause of the process counts as only one of them, however long it is.
func everyRunning(d time.Duration, after func(time.Duration, func()) *time.Timer, f func() (done bool)) (stop func()) {
	var stopped atomic.Bool
	steps := 0
	var step func()
	step = func() {
		if steps++; stopped.Load() || steps%timeoutSteps == 0 && f() {
			return
		}
		after(d/timeoutSteps, step)
	}
	first := after(d/timeoutSteps, step)
	return func() {
		stopped.Store(true)
		first.Stop()
	}
}

// watchAppend closes the latch if an append hangs and the other masters form a quorum without this
// node. Heartbeats need no disk, so the node would otherwise stay the leader. A follower may come
// or go during the append, so the check repeats, each time with new acknowledgements.
func (t *peerTransport) watchAppend(l *latch) (end func()) {
	r := t.raft.Load()
	if r == nil {
		return func() {}
	}
	since, term := t.next(), r.CurrentTerm()
	return everyRunning(appendTimeout, time.AfterFunc, func() bool {
		if !t.confirm(since, term, "") {
			since = t.next()
			return t.ctx.Err() != nil
		}
		_ = l.fail(dfserr.Errorf(dfserr.ErrDiskFailed,
			"raft log: an append has taken at least %v, and the other masters can continue without this one", appendTimeout))
		return true
	})
}
