package chunkserver

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	grpcpeer "google.golang.org/grpc/peer"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
)

// This file measures how busy readers keep the server's link, so that it can decline a read that
// another replica would serve sooner (docs/design/read-path.md).

const (
	// backlogReply is the size above which a reply counts.
	backlogReply = 64 * dfs.KiB
	// The link counts as congested once a connection has had replies queued for congestedAfter, and
	// for congestedFor after that. On a link with capacity to spare, replies leave sooner.
	congestedAfter = 5 * time.Millisecond
	congestedFor   = time.Second
	// backlogExpiry is how long a connection counts as waiting while none of its replies moves. Its
	// client may be frozen, and gRPC does not release the replies of a closed connection.
	backlogExpiry = 3 * time.Second
	// maxWaiting is where counting stops.
	maxWaiting = 64
)

// source identifies the connection of a call, and the machine at its other end.
type source struct {
	conn net.Addr
	ip   netip.Addr
	host string
}

func sourceOf(ctx context.Context) (s source) {
	if p, ok := grpcpeer.FromContext(ctx); ok {
		s.conn = p.Addr
	}
	s.ip, s.host = rpc.CallerIP(ctx)
	return s
}

// sharesLink reports whether both are on one machine, and so gain nothing by avoiding each other.
func (s source) sharesLink(other source) bool { return s.ip == other.ip && s.host == other.host }

// backlog tracks the large replies that gRPC has not yet written to their sockets. The zero value
// is ready, and it is safe for concurrent use.
type backlog struct {
	mu          sync.Mutex
	queues      map[source]*replyQueue // guarded by mu, as are their fields
	congestedAt time.Time              // guarded by mu
}

// replyQueue describes the replies for one connection.
type replyQueue struct {
	replies int
	since   time.Time // when the first of an unbroken run of replies was queued
	movedAt time.Time // when a reply was last queued or written
}

// add records a reply for a connection. The caller calls written at most once.
func (b *backlog) add(from source) (written func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now, q := time.Now(), b.queues[from]
	if q == nil || now.Sub(q.movedAt) > backlogExpiry {
		if b.queues == nil {
			b.queues = map[source]*replyQueue{}
		}
		q = &replyQueue{since: now}
		b.queues[from] = q
	}
	q.replies, q.movedAt = q.replies+1, now
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		q.replies, q.movedAt = q.replies-1, time.Now()
		if b.observeLocked(q, q.movedAt); q.replies == 0 && b.queues[from] == q {
			delete(b.queues, from)
		}
	}
}

// observeLocked records congestion if a queue has lasted until now.
func (b *backlog) observeLocked(q *replyQueue, now time.Time) {
	if now.Sub(q.since) >= congestedAfter {
		b.congestedAt = now
	}
}

// waiting returns how many other machines than from's have replies queued, or 0 unless the link is
// congested. Even a reply that was queued just now counts then. Otherwise readers that arrive
// together would all find the link idle.
func (b *backlog) waiting(from source) uint32 {
	b.mu.Lock()
	defer b.mu.Unlock()
	now, machines := time.Now(), make([]source, 0, maxWaiting)
	for other, q := range b.queues {
		if now.Sub(q.movedAt) > backlogExpiry {
			delete(b.queues, other)
		} else if b.observeLocked(q, now); !other.sharesLink(from) && !slices.ContainsFunc(machines, other.sharesLink) {
			if machines = append(machines, other); len(machines) == maxWaiting {
				break
			}
		}
	}
	if now.Sub(b.congestedAt) > congestedFor {
		return 0
	}
	return uint32(len(machines))
}
