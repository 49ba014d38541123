package lockwait

import (
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/state/locks"
)

// Request describes a waiter.
type Request struct {
	Kind    locks.Kind
	Want    locks.Lock
	Arrived time.Time
}

// Waiting returns the waiters of a file, in the order of arrival.
func (q *Queues) Waiting(inode dfs.InodeID) (list []Request) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, w := range q.files[inode] {
		list = append(list, Request{w.kind, w.want, w.arrived})
	}
	return list
}

// WaitsBySession counts the waiters of each session.
func (q *Queues) WaitsBySession() map[dfs.SessionID]int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	counts := map[dfs.SessionID]int64{}
	for place := range q.places {
		counts[place.Session]++
	}
	return counts
}
