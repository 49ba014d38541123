// Package keyed provides one mutex per key, to serialize changes to one object without blocking
// changes to others. It is implementation and may change.
package keyed

import (
	"context"
	"sync"
)

// Locks is a set of locks, one per key, that exist only while held or waited for.
type Locks[K comparable] struct {
	mu   sync.Mutex
	held map[K]*lock // guarded by mu
}

type lock struct {
	sem  chan struct{} // holds one token while the lock is free
	refs int           // guarded by Locks.mu: holder and waiters
}

// Lock waits for the key's lock until ctx ends, and returns the function that releases it.
func (l *Locks[K]) Lock(ctx context.Context, key K) (unlock func(), err error) {
	k := l.ref(key)
	select {
	case <-k.sem:
		return func() { k.sem <- struct{}{}; l.unref(key, k) }, nil
	case <-ctx.Done():
		l.unref(key, k)
		return nil, ctx.Err()
	}
}

// TryLock takes the key's lock if it is free.
func (l *Locks[K]) TryLock(key K) (unlock func(), ok bool) {
	k := l.ref(key)
	select {
	case <-k.sem:
		return func() { k.sem <- struct{}{}; l.unref(key, k) }, true
	default:
		l.unref(key, k)
		return nil, false
	}
}

func (l *Locks[K]) ref(key K) *lock {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.held == nil {
		l.held = map[K]*lock{}
	}
	k := l.held[key]
	if k == nil {
		k = &lock{sem: make(chan struct{}, 1)}
		k.sem <- struct{}{}
		l.held[key] = k
	}
	k.refs++
	return k
}

func (l *Locks[K]) unref(key K, k *lock) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k.refs--; k.refs == 0 {
		delete(l.held, key)
	}
}
