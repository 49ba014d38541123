package coherence

import (
	"container/heap"
	"time"

	"dfs/internal/dfs"
)

// Expire drops the leases of lapsed sessions that have unconfirmed recalls. It returns the delay
// until it should be called again. Every waiting call calls it, so it looks only at the sessions
// that can lapse first.
func (t *Table) Expire(now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.expiries) > 0 {
		first := &t.expiries[0]
		switch s := first.session; {
		case len(s.recalls) == 0:
			s.inExpiries = false
			heap.Pop(&t.expiries)
		case s.lapsed(now):
			t.dropLeasesLocked(first.id, s)
		case !first.renewedAt.Equal(s.renewedAt):
			first.renewedAt = s.renewedAt
			heap.Fix(&t.expiries, 0)
		default:
			return min(dfs.CacheWait, s.renewedAt.Add(dfs.CacheWait).Sub(now)) + time.Millisecond
		}
	}
	return dfs.CacheWait + time.Millisecond
}

// watchExpiryLocked makes Expire consider a session that has got a recall.
func (t *Table) watchExpiryLocked(id dfs.SessionID, s *session) {
	if !s.inExpiries {
		s.inExpiries = true
		heap.Push(&t.expiries, expiry{id, s, s.renewedAt})
	}
}

// expiry is a session that had an unconfirmed recall. Expire updates or removes the entry only when
// it comes first, so that renewals and confirmations need not.
type expiry struct {
	id        dfs.SessionID
	session   *session
	renewedAt time.Time // the session may have been renewed since
}

// expiryHeap is a heap with the earliest renewal first.
type expiryHeap []expiry

func (h expiryHeap) Len() int           { return len(h) }
func (h expiryHeap) Less(i, j int) bool { return h[i].renewedAt.Before(h[j].renewedAt) }
func (h expiryHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *expiryHeap) Push(e any)        { *h = append(*h, e.(expiry)) }

func (h *expiryHeap) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last], *h = expiry{}, (*h)[:last]
	return e
}
