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
func (l *Log) awaitLogged(ctx context.Context, seq uint64) error {
	for {
		l.mu.Lock()
		logged, logging := max(l.doneSeq, l.intents.logged) >= seq, l.intents.logging
		if !logged && logging == nil {
			l.intents.logging = make(chan struct{})
		}
		l.mu.Unlock()
		switch {
		case logged:
			return nil
		case logging == nil:
			ok := l.sendIntents(ctx, seq)
			l.mu.Lock()
			close(l.intents.logging)
			l.intents.logging = nil
			l.mu.Unlock()
			if !ok {
				return l.awaitCommitToClose(ctx, seq)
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
func (l *Log) mayBeClosed(ch *change) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return ch.seq <= max(l.intents.logged, l.closes.seq) || l.intents.logging != nil
}

// sendIntents logs the changes up to seq at the leader, and reports whether that succeeded.
func (l *Log) sendIntents(ctx context.Context, seq uint64) bool {
	s := l.cfg.Masters.Session()
	req, upTo := l.intentsFor(s, seq)
	if req == nil {
		return false
	}
	req.Header = &dfsv1.MutationHeader{Session: s.ID}
	err := l.cfg.Masters.NoBarrier().Once(ctx, func(ctx context.Context, m dfsv1.MasterClient) error {
		_, err := m.ChangeNames(ctx, req)
		return err
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.intents.logged = max(l.intents.logged, upTo)
	} else if errors.Is(err, dfserr.ErrInvalid) {
		l.intents.unsupportedIn = s
	}
	return err == nil
}

// intentsFor returns a request with the changes that are neither committed nor logged, as many as
// fit, and the seq of the last. It returns nil if the leader takes no intents in this session, or
// if the request would not reach seq.
func (l *Log) intentsFor(s *masters.Session, seq uint64) (req *dfsv1.ChangeNamesRequest, upTo uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s == nil || l.intents.unsupportedIn == s {
		return nil, 0
	}
	req = &dfsv1.ChangeNamesRequest{Intents: true}
	bytes := 0
	for _, ch := range slices.Concat(l.committing, l.queue) {
		if ch.seq > l.intents.logged && !ch.void {
			if bytes += proto.Size(ch.msg); full(req, len(req.GetChanges()), ch, bytes) {
				break
			}
			l.carryLocked(req, ch)
		}
		upTo = ch.seq
	}
	if max(upTo, l.doneSeq, l.intents.logged) < seq {
		return nil, 0
	}
	l.intents.sent = max(l.intents.sent, upTo)
	return req, upTo
}
