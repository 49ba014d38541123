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
	// sharedSlots is the number of slots that the flows share.
	sharedSlots = 48
	// slotExpiry is how long a read can keep its slot. Its disk may hang, and gRPC does not always
	// release a reply that it drops.
	slotExpiry = 5 * time.Second
)

// flow identifies the reads of one connection from one disk.
type flow struct {
	source
	disk string // empty if the server has no log of the chunk
}

// flowOf returns the flow of a read of n bytes. A large read waits for the chunk's activation here,
// so that it holds no slot while other servers open their logs.
func (c *chunk) flowOf(ctx context.Context, from source, want readState, n int64) (flow, error) {
	f := flow{source: from}
	if n <= largeRead {
		return f, nil
	}
	err := c.readEither(ctx, want, func() error {
		v, err := c.viewFor(ctx, want)
		if err == nil {
			f.disk = v.rep.Disk()
		}
		return err
	}, func(v *codedView) error {
		f.disk = v.Disk()
		return nil
	})
	return f, err
}

// readSlots bounds the memory of large reads. Each holds a slot from before it reads the disk until
// its reply is in the socket. A flow always gets one slot, so that it waits for no other client or
// disk (docs/design/read-path.md). The zero value is ready, and it is safe for concurrent use.
type readSlots struct {
	mu    sync.Mutex
	used  int                 // guarded by mu
	flows map[flow]*flowSlots // guarded by mu, as are their fields; each holds a slot
}

// flowSlots has the large reads of one flow.
type flowSlots struct {
	used    int
	waiting []chan struct{} // in order of arrival; closed when the read has its slot
}

// acquire waits until a flow may read n bytes. release may be called more than once, and does
// not block.
func (s *readSlots) acquire(ctx context.Context, from flow, n int64) (release func(), err error) {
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
func (s *readSlots) enter(from flow) (granted chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.flows[from]
	if c == nil {
		if s.flows == nil {
			s.flows = map[flow]*flowSlots{}
		}
		c = &flowSlots{}
		s.flows[from] = c
	}
	granted = make(chan struct{})
	c.waiting = append(c.waiting, granted)
	s.admitLocked(c)
	return granted
}

// leave removes a read from its queue, or frees its slot.
func (s *readSlots) leave(from flow, granted chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.flows[from]
	if i := slices.Index(c.waiting, granted); i >= 0 {
		c.waiting = slices.Delete(c.waiting, i, i+1)
		return
	}
	c.used, s.used = c.used-1, s.used-1
	if s.admitLocked(c); c.used == 0 {
		delete(s.flows, from)
	}
}

// admitLocked gives a flow up to twice as many slots as remain free. Busy flows thus
// end up with equal shares, as in window.fitsLocked.
func (s *readSlots) admitLocked(c *flowSlots) {
	for len(c.waiting) > 0 && c.used < max(1, 2*(sharedSlots-s.used)) {
		close(c.waiting[0])
		c.waiting, c.used, s.used = c.waiting[1:], c.used+1, s.used+1
	}
}
