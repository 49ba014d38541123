package masters

import (
	"context"
	"errors"
	"maps"
	"sync"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Handles are a client's open files as the masters count them. They keep a file that has no name
// any more for as long as it has handles, and new masters are told of all of them.
//
// A client that caches opens files for reading without a call
// (docs/adr/0026-opens-under-a-lease.md). Most of them are closed again before the masters could
// make use of knowing. They are told of the others with the next message on the stream, and
// whatever gives a lease up tells them of the handles that were opened under it. So the masters
// know of a handle before anything happens to a file for which it matters. Closes are told on the
// stream, too.
type Handles struct {
	m *Conn

	mu    sync.Mutex
	open  map[dfs.InodeID]int // guarded by mu: handles that the masters count, and those in untold
	count int                 // guarded by mu: in open

	// On the stream of a client that caches.
	stream uint64                 // guarded by mu: number of the one on which they are told
	unreported map[uint64]*unreportedOpen // guarded by mu: by handle, those of which the masters may not know
	closes []*unreportedClose         // guarded by mu: of which they may not know, oldest first

	// By calls, in the background.
	queue   []*dfsv1.CloseRequest // guarded by mu
	running int                   // guarded by mu: goroutines at work
	stopped bool                  // guarded by mu
}

// unreportedOpen is a handle for reading of which the masters do not know, as far as they have said.
type unreportedOpen struct {
	inode  dfs.InodeID
	sent   bool   // on some stream: they may know
	number uint64 // of the message on the present stream whose answer will say that they know; 0: none has told it
}

// unreportedClose is a closed handle of which the masters do not know, as far as they have said.
type unreportedClose struct {
	req    *dfsv1.CloseRequest
	number uint64 // as of untoldOpen
}

const (
	closesPerMessage = 4096
	maxCloses        = 4 * closesPerMessage
	// closersMax is how many closes are told at a time by calls.
	closersMax = 8
)

func newHandles(m *Conn) *Handles {
	return &Handles{m: m, open: map[dfs.InodeID]int{}, unreported: map[uint64]*unreportedOpen{}}
}

// Full reports whether the masters are to refuse the next handle, and not to learn of it when it is
// open.
func (h *Handles) Full() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.count >= dfs.MaxOpen
}

// Opened counts a handle that the masters have counted, too.
func (h *Handles) Opened(inode dfs.InodeID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.countLocked(inode)
}

// OpenedUnreported counts a handle for reading of which the masters do not know.
func (h *Handles) OpenedUnreported(inode dfs.InodeID, handle uint64) {
	h.mu.Lock()
	h.countLocked(inode)
	h.unreported[handle] = &unreportedOpen{inode: inode}
	h.mu.Unlock()
	if h.m.idle.Load() {
		h.m.Wake()
	}
}

func (h *Handles) countLocked(inode dfs.InodeID) {
	h.open[inode]++
	h.count++
}

// Closed takes back a handle that the masters do not count any more.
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
	}
}

func (h *Handles) none() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.open) == 0
}

// IsOpen reports whether there are handles on an inode. The masters may not know of all of them
// yet.
func (h *Handles) IsOpen(inode dfs.InodeID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.open[inode] > 0
}

// HasUnreported reports whether there are handles on an inode of which the masters may not know.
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

// Abandon tells the masters that a handle is not in use whose open has failed with err, unless that
// was their answer.
func (h *Handles) Abandon(handle uint64, err error) {
	if s := h.m.Session(); s != nil && !Refused(err) {
		h.closeByCall(&dfsv1.CloseRequest{Session: s.ID, Handle: handle})
	}
}

// Release ends the masters' count of a handle: with the next keep-alive message of a client that
// caches, else at once when it was for writing, or in the background.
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
		r.Inode = 0 // else the master, if this overtakes the message about the open, would take another handle for it
	}
	h.Closed(inode)
	if write && h.sendClose(ctx, r) == nil {
		return
	}
	h.closeByCall(r) // the data is safe: only the count is late
}

// takeUnreported takes a handle off the list of those that the masters may not know of, and returns
// what was known of it; nil: it is not on the list. One that was never told is not counted any
// more.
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

// closeOnStream has the masters told of a close with the next message, within half a second as a
// rule. false: too many wait already, or the session has ended.
func (h *Handles) closeOnStream(s *Session, r *dfsv1.CloseRequest) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.closes) >= maxCloses || h.m.Session() != s {
		return false
	}
	h.closeLocked(r)
	return true
}

// ClosedSoon takes back a handle for writing that the masters count. They are told with the next
// message.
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

// closing reports whether there are closes on the stream that the masters have not confirmed.
func (h *Handles) closing() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.closes) > 0
}

// lost forgets what the masters were to be told of a session that has ended: with it went its
// handles.
func (h *Handles) lost() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closes = nil
}

// announce begins a stream, and returns the handles that are open, an inode as often as it is, but
// for those that toTell is about to return.
func (h *Handles) announce(stream uint64) (list []uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stream = stream
	counts := maps.Clone(h.open)
	for _, u := range h.unreported {
		u.number = 0 // the answer may be lost, so it is told again, as are closes
		counts[u.inode]--
	}
	for _, c := range h.closes {
		c.number = 0
		c.req = &dfsv1.CloseRequest{
			Session: c.req.GetSession(), Inode: c.req.GetInode(), Write: c.req.GetWrite(), Handle: c.req.GetHandle(),
			Unannounced: true, // it is not in the list
		}
	}
	for inode, n := range counts {
		for range n {
			list = append(list, uint64(inode))
		}
	}
	return list
}

// toReport returns the handles that the masters have not been told of on a stream, for a message that
// is about to be sent on it. The answer to message number will come after it. An error: another
// stream has begun, and the message must not be sent, for it could confirm a recall without them.
func (h *Handles) toReport(stream, number uint64) (list []*dfsv1.OpenedHandle, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.stream != stream {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "the keep-alive stream has been given up")
	}
	for handle, u := range h.unreported {
		if u.number == 0 {
			u.sent, u.number = true, number
			list = append(list, &dfsv1.OpenedHandle{Inode: uint64(u.inode), Handle: handle})
		}
	}
	return list, nil
}

// toClose returns the closes to be told with a message on a stream.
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

// acknowledged notes that a message was answered.
func (h *Handles) acknowledged(number uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for len(h.closes) > 0 && h.closes[0].number != 0 && h.closes[0].number <= number {
		h.closes = h.closes[1:]
	}
	maps.DeleteFunc(h.unreported, func(_ uint64, u *unreportedOpen) bool { return u.number != 0 && u.number <= number })
}

// closeByCall tells the masters of a close, soon.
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
			h.m.cfg.Logger.Debug("the master was not told of a close", "inode", r.GetInode(), "error", err)
		}
	}
}

// sendClose makes the call.
func (h *Handles) sendClose(ctx context.Context, r *dfsv1.CloseRequest) error {
	ctx, cancel := h.m.opContext(ctx)
	defer cancel()
	return h.m.NoBarrier().Call(ctx, func(ctx context.Context, c dfsv1.MasterClient) error {
		_, err := c.Close(ctx, r)
		if errors.Is(err, dfserr.ErrUnknownSession) {
			return nil // with the session went its handles
		}
		return err
	})
}

// stop ends telling by calls.
func (h *Handles) stop() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopped, h.queue = true, nil
}
