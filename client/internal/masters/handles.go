package masters

import (
	"context"
	"errors"
	"maps"
	"sync"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Handles tracks the client's open files as the leader counts them. The leader keeps an orphan for
// as long as it has handles, and the client announces all handles to each new leader.
//
// A caching client opens files for reading without an RPC (docs/design/caching.md).
// Most such handles are closed before the leader needs to know of them. The client reports the
// others in the next keep-alive message, and any message that gives up a lease reports the handles
// opened under it. The leader therefore knows of a handle before any change to which it matters. A
// caching client also reports closes on the keep-alive stream.
type Handles struct {
	m *Conn

	mu    sync.Mutex
	open  map[dfs.InodeID]int // guarded by mu: handles that the leader counts, and unreported ones
	count int                 // guarded by mu: sum of open

	// Reports on the keep-alive stream of a caching client.
	stream     uint64                     // guarded by mu: number of the current stream
	unreported map[uint64]*unreportedOpen // guarded by mu: opens not acknowledged yet, by handle
	closes     []*unreportedClose         // guarded by mu: closes not acknowledged yet, oldest first

	// A close by RPC can overtake the stream's announcement, so the stream also reports when an
	// announced inode has no handles left.
	announced    map[dfs.InodeID]bool // guarded by mu: those that still have handles
	closedInodes []uint64             // guarded by mu: the others, until they are reported
	wake         chan struct{}        // guarded by mu: makes the stream send its updates

	// Closes that background goroutines report by RPC.
	queue   []*dfsv1.CloseRequest // guarded by mu
	running int                   // guarded by mu: number of goroutines
	stopped bool                  // guarded by mu
}

// unreportedOpen is a read handle that the leader has not acknowledged.
type unreportedOpen struct {
	inode    dfs.InodeID
	mayWrite bool
	sent     bool   // sent on some stream, so the leader may know it
	number   uint64 // message on the current stream whose reply acknowledges it; 0 if not sent on it
}

// unreportedClose is a close that the leader has not acknowledged.
type unreportedClose struct {
	req    *dfsv1.CloseRequest
	number uint64 // as in unreportedOpen
}

const (
	closesPerMessage = 4096
	maxCloses        = 4 * closesPerMessage
	// closersMax bounds the concurrent Close RPCs.
	closersMax = 8
)

func newHandles(m *Conn) *Handles {
	return &Handles{m: m, open: map[dfs.InodeID]int{}, unreported: map[uint64]*unreportedOpen{}}
}

// Full reports whether the client has reached the limit of open handles. Opens must then go to the
// leader, so that it can refuse them.
func (h *Handles) Full() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.count >= dfs.MaxOpen
}

// Opened counts a handle that the leader has counted too.
func (h *Handles) Opened(inode dfs.InodeID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.countLocked(inode)
}

// OpenedUnreported counts a read handle that the leader does not know yet. mayWrite says that its
// first change will exchange it for a write handle.
func (h *Handles) OpenedUnreported(inode dfs.InodeID, handle uint64, mayWrite bool) {
	h.mu.Lock()
	h.countLocked(inode)
	h.unreported[handle] = &unreportedOpen{inode: inode, mayWrite: mayWrite}
	h.mu.Unlock()
	h.m.WakeIfIdle()
}

func (h *Handles) countLocked(inode dfs.InodeID) {
	h.open[inode]++
	h.count++
}

// Closed stops counting a handle that the leader no longer counts.
func (h *Handles) Closed(inode dfs.InodeID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.uncountLocked(inode)
}

func (h *Handles) uncountLocked(inode dfs.InodeID) {
	if h.open[inode] > 0 {
		h.count--
	}
	if h.open[inode]--; h.open[inode] <= 0 {
		delete(h.open, inode)
		if h.announced[inode] {
			delete(h.announced, inode)
			h.closedInodes = append(h.closedInodes, uint64(inode))
			async.Wake(h.wake)
		}
	}
}

// takeClosedInodes returns the announced inodes that have lost their last handle since the last
// call.
func (h *Handles) takeClosedInodes() (list []uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	list, h.closedInodes = h.closedInodes, nil
	return list
}

func (h *Handles) none() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.open) == 0
}

// IsOpen reports whether an inode has handles, reported or not.
func (h *Handles) IsOpen(inode dfs.InodeID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.open[inode] > 0
}

// HasUnreported reports whether an inode has handles that the leader may not know.
func (h *Handles) HasUnreported(inode dfs.InodeID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.open[inode] > 0 {
		for _, u := range h.unreported {
			if u.inode == inode {
				return true
			}
		}
	}
	return false
}

// Abandon cleans up after an open that failed with err. Unless the leader refused the open, it may
// have counted the handle, so Abandon reports a close.
func (h *Handles) Abandon(handle uint64, err error) {
	if s := h.m.Session(); s != nil && !Refused(err) {
		h.closeByCall(&dfsv1.CloseRequest{Session: s.ID, Handle: handle})
	}
}

// Release reports a close to the leader. A caching client reports it in the next keep-alive
// message. Other clients report write handles synchronously, and read handles in the background.
func (h *Handles) Release(ctx context.Context, inode dfs.InodeID, handle uint64, write bool) {
	u := h.takeUnreported(handle)
	if u != nil && !u.sent {
		return
	}
	s := h.m.Session()
	if s == nil {
		h.Closed(inode)
		return
	}
	r := &dfsv1.CloseRequest{Session: s.ID, Inode: uint64(inode), Write: write, Handle: handle, Unannounced: u != nil && u.number == 0}
	if h.m.cache != nil && h.closeOnStream(s, r) {
		return
	}
	if u != nil {
		r.Inode = 0 // if this overtakes the report of the open, the leader must not uncount another handle
	}
	h.Closed(inode)
	if write && h.sendClose(ctx, r) == nil {
		return
	}
	h.closeByCall(r) // the data is safe; only the handle count is late
}

// takeUnreported removes a handle from the unreported opens and returns its entry, or nil if it has
// none. It also uncounts a handle that was never sent.
func (h *Handles) takeUnreported(handle uint64) *unreportedOpen {
	h.mu.Lock()
	defer h.mu.Unlock()
	u := h.unreported[handle]
	delete(h.unreported, handle)
	if u != nil && !u.sent {
		h.uncountLocked(u.inode)
	}
	return u
}

// closeOnStream queues a close for the next keep-alive message, which normally leaves within half a
// second. It returns false if the queue is full or the session has ended.
func (h *Handles) closeOnStream(s *Session, r *dfsv1.CloseRequest) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.closes) >= maxCloses || h.m.Session() != s {
		return false
	}
	h.closeLocked(r)
	return true
}

// ClosedSoon uncounts a write handle that the leader counts, and queues the close for the next
// keep-alive message.
func (h *Handles) ClosedSoon(s *Session, inode dfs.InodeID, handle uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closeLocked(&dfsv1.CloseRequest{Session: s.ID, Inode: uint64(inode), Write: true, Handle: handle})
}

func (h *Handles) closeLocked(r *dfsv1.CloseRequest) {
	h.closes = append(h.closes, &unreportedClose{req: r})
	h.uncountLocked(dfs.InodeID(r.GetInode()))
	h.m.Wake()
}

// closing reports whether any close on the stream is unacknowledged.
func (h *Handles) closing() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.closes) > 0
}

// lost discards the queued closes of a lost session, whose handles ended with it.
func (h *Handles) lost() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closes = nil
}

// announce switches to a new stream and returns the open inodes, once per handle. It omits the
// handles that toReport is about to return.
func (h *Handles) announce(stream uint64, wake chan struct{}) (list []uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stream, h.wake = stream, wake
	h.announced, h.closedInodes = map[dfs.InodeID]bool{}, nil
	counts := maps.Clone(h.open)
	for _, u := range h.unreported {
		u.number = 0 // the reply may have been lost, so opens and closes are sent again
		counts[u.inode]--
	}
	for _, c := range h.closes {
		c.number = 0
		c.req = &dfsv1.CloseRequest{
			Session: c.req.GetSession(), Inode: c.req.GetInode(), Write: c.req.GetWrite(), Handle: c.req.GetHandle(),
			Unannounced: true, // the handle is not in the returned list
		}
	}
	for inode, n := range counts {
		for range n {
			list = append(list, uint64(inode))
			h.announced[inode] = true
		}
	}
	return list
}

// toReport returns the opens not yet sent on the stream, for inclusion in its next message. The
// reply to message number will acknowledge them. toReport fails if another stream has begun. The
// caller must then drop the message, which could otherwise confirm a recall without these opens.
func (h *Handles) toReport(stream, number uint64) (list []*dfsv1.OpenedHandle, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.stream != stream {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "the keep-alive stream was abandoned")
	}
	for handle, u := range h.unreported {
		if u.number == 0 {
			u.sent, u.number = true, number
			list = append(list, &dfsv1.OpenedHandle{Inode: uint64(u.inode), Handle: handle, MayWrite: u.mayWrite})
		}
	}
	return list, nil
}

// toClose returns the closes to include in the stream's next message.
func (h *Handles) toClose(stream, number uint64) (list []*dfsv1.CloseRequest) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range h.closes {
		if h.stream == stream && c.number == 0 && len(list) < closesPerMessage {
			c.number = number
			list = append(list, c.req)
		}
	}
	return list
}

// acknowledged drops the opens and closes that the reply to message number covers.
func (h *Handles) acknowledged(number uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for len(h.closes) > 0 && h.closes[0].number != 0 && h.closes[0].number <= number {
		h.closes = h.closes[1:]
	}
	maps.DeleteFunc(h.unreported, func(_ uint64, u *unreportedOpen) bool { return u.number != 0 && u.number <= number })
}

// closeByCall reports a close by a background RPC.
func (h *Handles) closeByCall(r *dfsv1.CloseRequest) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.stopped {
		return
	}
	h.queue = append(h.queue, r)
	if h.running < closersMax {
		h.running++
		h.m.wg.Go(h.work)
	}
}

func (h *Handles) work() {
	for {
		h.mu.Lock()
		if len(h.queue) == 0 || h.stopped {
			h.running--
			h.mu.Unlock()
			return
		}
		r := h.queue[0]
		h.queue = h.queue[1:]
		h.mu.Unlock()
		if err := h.sendClose(h.m.ctx, r); err != nil {
			h.m.cfg.Logger.Debug("cannot report a closed file to the master", "inode", r.GetInode(), "error", err)
		}
	}
}

// sendClose makes the Close RPC.
func (h *Handles) sendClose(ctx context.Context, r *dfsv1.CloseRequest) error {
	ctx, cancel := h.m.opContext(ctx)
	defer cancel()
	return h.m.NoBarrier().Call(ctx, func(ctx context.Context, c dfsv1.MasterClient) error {
		_, err := c.Close(ctx, r)
		if errors.Is(err, dfserr.ErrUnknownSession) {
			return nil // the handles ended with the session
		}
		return err
	})
}

// stop discards the queued Close RPCs and prevents new ones.
func (h *Handles) stop() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopped, h.queue = true, nil
}
