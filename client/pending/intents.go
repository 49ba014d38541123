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

// intents are changes that the client has left with the master, which makes them should the client
// not tell them (docs/adr/0044-intents.md).
type intents struct {
	logged    uint64           // changes up to here are with the master, or known to it, or void
	sent    uint64           // changes up to here may be with the master
	logging chan struct{}    // closed when more may have been left; nil: nobody is at it
	unsupportedIn *masters.Session // in which the masters take none: they are older ones, or several
}

// awaitLogged is Await's wait until a change, and those before it, outlive this client: the master has
// them, if only as intents.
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
				return l.awaitCommit(ctx, seq, true)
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

// mayBeIntent reports whether the master has accepted a change as an intent, or may be doing so
// now. A close may then have succeeded that depends on the change.
func (l *Log) mayBeIntent(ch *change) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return ch.seq <= l.intents.logged || l.intents.logging != nil
}

// sendIntents reports whether the master has got a change and those before it.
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

// intentsFor returns what the master is to keep: all changes that it neither knows nor has, as far
// as they go into one message, and the number of the last. nil: it takes none in this session, or
// would not have the change seq after that.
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
