package pending

import (
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/client/masters"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// intents tracks the changes that the client has logged at the leader, which commits them if the
// client does not (docs/design/delegations.md).
type intents struct {
	logged        uint64           // changes up to this seq are logged, committed or void
	sent          uint64           // changes up to this seq may be logged
	logging       chan struct{}    // closed when the logging RPC ends; nil if none is in flight
	unsupportedIn *masters.Session // a session whose masters take no intents: they are older, or several
}

// awaitLogged waits until all changes up to seq would survive this client's death, because the
// leader has committed them or logged them as intents.
func (q *changeQueue) awaitLogged(ctx context.Context, seq uint64) error {
	for {
		q.mu.Lock()
		logged, logging := max(q.doneSeq, q.intents.logged) >= seq, q.intents.logging
		if !logged && logging == nil {
			q.intents.logging = make(chan struct{})
		}
		q.mu.Unlock()
		switch {
		case logged:
			return nil
		case logging == nil:
			ok := q.sendIntents(ctx, seq)
			q.mu.Lock()
			close(q.intents.logging)
			q.intents.logging = nil
			q.mu.Unlock()
			if !ok {
				return q.awaitCommitToClose(ctx, seq)
			}
			return nil
		}
		select {
		case <-logging:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// mayBeClosed reports whether a close that depends on an uncommitted change may have succeeded: the
// close did not wait, or the master has accepted the change as an intent, or may be doing so now.
func (q *changeQueue) mayBeClosed(ch *change) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return ch.seq <= max(q.intents.logged, q.closes.seq) || q.intents.logging != nil
}

// sendIntents logs the changes up to seq at the leader, and reports whether that succeeded.
func (q *changeQueue) sendIntents(ctx context.Context, seq uint64) bool {
	s := q.cfg.Masters.Session()
	req, upTo := q.intentsFor(s, seq)
	if req == nil {
		return false
	}
	req.Header = &dfsv1.MutationHeader{Session: s.ID}
	err := q.cfg.Masters.NoBarrier().Once(ctx, func(ctx context.Context, m dfsv1.MasterClient) error {
		_, err := m.ChangeNames(ctx, req)
		return err
	})
	q.mu.Lock()
	defer q.mu.Unlock()
	if err == nil {
		q.intents.logged = max(q.intents.logged, upTo)
	} else if errors.Is(err, dfserr.ErrInvalid) {
		q.intents.unsupportedIn = s
	}
	return err == nil
}

// intentsFor returns a request with the changes that are neither committed nor logged, as many as
// fit, and the seq of the last. It returns nil if the leader takes no intents in this session, or
// if the request would not reach seq.
func (q *changeQueue) intentsFor(s *masters.Session, seq uint64) (req *dfsv1.ChangeNamesRequest, upTo uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if s == nil || q.intents.unsupportedIn == s {
		return nil, 0
	}
	req = &dfsv1.ChangeNamesRequest{Intents: true}
	bytes := 0
	for _, ch := range slices.Concat(q.committing, q.unsent) {
		if ch.seq > q.intents.logged && !ch.void {
			if bytes += proto.Size(ch.msg); full(req, len(req.GetChanges()), ch, bytes) {
				break
			}
			q.carryLocked(req, ch)
		}
		upTo = ch.seq
	}
	if max(upTo, q.doneSeq, q.intents.logged) < seq {
		return nil, 0
	}
	q.intents.sent = max(q.intents.sent, upTo)
	return req, upTo
}
