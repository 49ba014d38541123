package chunkserver

import (
	"context"
	"slices"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

const (
	// largeRead is the length above which the store gives a read the buffer of a whole frame.
	largeRead = 128 * dfs.KiB
	// sharedSlots is the number of slots that the connections share.
	sharedSlots = 48
	// slotExpiry is how long a read can keep its slot. Its disk may hang, and gRPC does not always
	// release a reply that it drops. A client waits twice as long for the reads behind it.
	slotExpiry = 5 * time.Second
)

// readSlots bounds the memory of large reads. Each holds a slot from before it reads the disk until
// its reply is in the socket. A connection always gets one slot, so that it never waits for another
// client (docs/design/read-path.md). The zero value is ready, and it is safe for concurrent use.
type readSlots struct {
	mu    sync.Mutex
	used  int                   // guarded by mu
	conns map[source]*connSlots // guarded by mu, as are their fields; each holds a slot
}

// connSlots has the large reads of one connection.
type connSlots struct {
	used    int
	waiting []chan struct{} // in order of arrival; closed when the read has its slot
}

// acquire waits until a connection may read n bytes. release may be called more than once, and does
// not block.
func (s *readSlots) acquire(ctx context.Context, from source, n int64) (release func(), err error) {
	if n <= largeRead {
		return func() {}, nil
	}
	granted := s.enter(from)
	select {
	case <-granted:
	case <-ctx.Done():
		s.leave(from, granted)
		return nil, dfserr.Errorf(ctx.Err(), "wait for read memory")
	}
	expiry := time.AfterFunc(slotExpiry, func() { s.leave(from, granted) })
	return func() {
		if expiry.Stop() {
			s.leave(from, granted)
		}
	}, nil
}

// enter queues a read.
func (s *readSlots) enter(from source) (granted chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.conns[from]
	if c == nil {
		if s.conns == nil {
			s.conns = map[source]*connSlots{}
		}
		c = &connSlots{}
		s.conns[from] = c
	}
	granted = make(chan struct{})
	c.waiting = append(c.waiting, granted)
	s.admitLocked(c)
	return granted
}

// leave removes a read from its queue, or frees its slot.
func (s *readSlots) leave(from source, granted chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.conns[from]
	if i := slices.Index(c.waiting, granted); i >= 0 {
		c.waiting = slices.Delete(c.waiting, i, i+1)
		return
	}
	c.used, s.used = c.used-1, s.used-1
	if s.admitLocked(c); c.used == 0 {
		delete(s.conns, from)
	}
}

// admitLocked gives a connection up to twice as many slots as remain free. Busy connections thus
// end up with equal shares, as in window.fitsLocked.
func (s *readSlots) admitLocked(c *connSlots) {
	for len(c.waiting) > 0 && c.used < max(1, 2*(sharedSlots-s.used)) {
		close(c.waiting[0])
		c.waiting, c.used, s.used = c.waiting[1:], c.used+1, s.used+1
	}
}
