package memnet

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// pipeWindow is how many bytes one direction of a connection holds before its writer waits, besides
// those that fill the path (windowLocked).
const pipeWindow = 256 * dfs.KiB

// pipe is one direction of a connection.
//
// Lock order: Mem.mu, then pipe.mu, then line.mu. A pipe never takes Mem.mu while it holds its own.
type pipe struct {
	m     *Mem
	id    uint64 // in order of creation
	link  memLink
	lines [2]*line // the writer's and the reader's

	mu   sync.Mutex
	cond sync.Cond // on mu: any change below, and timers

	segs      []segment // guarded by mu, as all below: oldest first
	size      int       // bytes in segs
	stalled   bool      // nothing arrives: the direction is cut or an end is paused
	delay     time.Duration
	closed    bool // by the writer: io.EOF after segs
	abandoned bool // by the reader: writes fail
	broken    bool // the writer's host died: report a reset once the pipe is not stalled
	ended     bool // a write in the other direction has met a reset
	readBy    deadline
	writeBy   deadline
}

// segment is a piece of written data and its arrival time.
type segment struct {
	data    []byte
	readyAt time.Time // zero: at once
	carried bool      // queued on the lines; readyAt includes their delay
}

func newPipe(m *Mem, from, to *memHost) *pipe {
	p := &pipe{m: m, link: memLink{from.name, to.name}, lines: [2]*line{from.out, to.in}}
	p.cond.L = &p.mu
	return p
}

func (p *pipe) setFaults(stalled bool, delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stalled, p.delay = stalled, delay
	p.cond.Broadcast()
}

// reset breaks the pipe. On the host that died, reads and writes fail at once. The peer sees the
// reset once the path is not stalled.
func (p *pipe) reset(writerDied bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.broken = true
	if writerDied {
		p.segs, p.size = nil, 0
	}
	p.cond.Broadcast()
}

// end makes reads stop waiting, because the reader's host has received a reset. Data that was on
// its way arrives at once, unless the path is stalled.
func (p *pipe) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended = true
	if p.stalled {
		p.segs, p.size = nil, 0
	}
	for i := range p.segs {
		p.segs[i].readyAt, p.segs[i].carried = time.Time{}, true
	}
	p.cond.Broadcast()
}

// abandon makes writes fail and reads return nothing.
func (p *pipe) abandon() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.abandoned = true
	p.segs, p.size = nil, 0
	p.cond.Broadcast()
}

func (p *pipe) closeWrite() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.cond.Broadcast()
}

// wake wakes all waiters. Timers call it.
func (p *pipe) wake() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cond.Broadcast()
}

func (p *pipe) errReset(op string) error {
	return dfserr.Errorf(dfserr.ErrUnavailable, "%s between %s and %s: connection reset", op, p.link.from, p.link.to)
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		var due time.Time
		switch {
		case p.abandoned:
			return 0, net.ErrClosed
		case p.readBy.passed():
			return 0, os.ErrDeadlineExceeded
		case p.stalled && !p.ended:
		case p.broken:
			return 0, p.errReset("read")
		case len(p.segs) > 0:
			due = p.carryLocked(&p.segs[0])
			if p.segs[0].carried && !time.Now().Before(due) {
				return p.takeLocked(b), nil
			}
		case p.closed:
			return 0, io.EOF
		case p.ended:
			return 0, p.errReset("read")
		}
		if len(b) == 0 {
			return 0, nil
		}
		p.waitLocked(due)
	}
}

// waitLocked waits for a change, or for due when it is set.
func (p *pipe) waitLocked(due time.Time) {
	if due.IsZero() {
		p.cond.Wait()
		return
	}
	t := time.AfterFunc(time.Until(due), p.wake)
	p.cond.Wait()
	t.Stop()
}

// carryLocked queues the first segment on the lines, unless it is already queued, and returns its
// arrival time. Queueing one segment at a time makes connections share a line fairly, as TCP does.
// A segment is queued only after its delay, because the lines would stand idle until then; before
// that, carryLocked returns the end of the delay.
func (p *pipe) carryLocked(s *segment) time.Time {
	if !s.carried && !time.Now().Before(s.readyAt) {
		s.carried = true
		for _, l := range p.lines {
			s.readyAt = l.carry(len(s.data), s.readyAt)
		}
	}
	return s.readyAt
}

// takeLocked moves what has arrived into b.
func (p *pipe) takeLocked(b []byte) int {
	n := 0
	now := time.Now()
	for n < len(b) && len(p.segs) > 0 {
		s := &p.segs[0]
		if due := p.carryLocked(s); !s.carried || now.Before(due) {
			break
		}
		c := copy(b[n:], s.data)
		n += c
		s.data = s.data[c:]
		if len(s.data) > 0 {
			break
		}
		p.segs[0] = segment{}
		p.segs = p.segs[1:]
	}
	p.size -= n
	p.cond.Broadcast()
	return n
}

func (p *pipe) write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for {
		switch window := p.windowLocked(); {
		case p.closed:
			return n, net.ErrClosed
		case (p.broken || p.abandoned) && !p.stalled: // a stalled path does not deliver the reset
			return n, p.errReset("write")
		case p.writeBy.passed():
			return n, os.ErrDeadlineExceeded
		case n == len(b):
			return n, nil
		case p.size < window:
			c := min(len(b)-n, window-p.size, packet)
			p.putLocked(b[n : n+c])
			n += c
		default:
			p.cond.Wait()
		}
	}
}

// windowLocked returns how many bytes the pipe holds. On a path with a rate and a delay it grows by
// their product, as the buffers of TCP do, so that one connection can fill the path.
func (p *pipe) windowLocked() int {
	if p.delay == 0 {
		return pipeWindow
	}
	return pipeWindow + max(p.lines[0].bytesIn(p.delay), p.lines[1].bytesIn(p.delay))
}

// putLocked appends a copy of b.
func (p *pipe) putLocked(b []byte) {
	s := segment{data: append([]byte(nil), b...)}
	if p.delay > 0 {
		s.readyAt = time.Now().Add(p.delay)
	}
	if k := len(p.segs); k > 0 && s.readyAt.Before(p.segs[k-1].readyAt) {
		s.readyAt = p.segs[k-1].readyAt // bytes never overtake one another
	}
	p.segs = append(p.segs, s)
	p.size += len(b)
	p.cond.Broadcast()
}

// deadline wakes the pipe's waiters when it expires. The pipe's mu guards it.
type deadline struct {
	at    time.Time
	timer *time.Timer
}

func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func (d *deadline) set(p *pipe, at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	d.stop()
	d.at = at
	if wait := time.Until(at); !at.IsZero() && wait > 0 {
		d.timer = time.AfterFunc(wait, p.wake)
	}
	p.cond.Broadcast()
}

func (d *deadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
}

// memConn is one end of a connection.
type memConn struct {
	in, out       *pipe
	local, remote memAddr
	closeOnce     sync.Once
}

func (c *memConn) Read(b []byte) (int, error) { return c.in.read(b) }
func (c *memConn) LocalAddr() net.Addr        { return c.local }
func (c *memConn) RemoteAddr() net.Addr       { return c.remote }

// Write ends the other direction too if it meets a reset, as TCP does.
func (c *memConn) Write(b []byte) (int, error) {
	n, err := c.out.write(b)
	if errors.Is(err, dfserr.ErrUnavailable) {
		c.in.end()
	}
	return n, err
}

func (c *memConn) Close() error {
	c.closeOnce.Do(func() {
		c.out.closeWrite()
		c.in.abandon()
		c.in.mu.Lock()
		c.in.readBy.stop()
		c.in.mu.Unlock()
		c.out.mu.Lock()
		c.out.writeBy.stop()
		c.out.mu.Unlock()
		c.in.m.forget(c.in)
	})
	return nil
}

// reset breaks both directions; Mem.mu may be held.
func (c *memConn) reset() {
	c.in.reset(true)
	c.out.reset(true)
}

func (c *memConn) SetDeadline(t time.Time) error {
	c.in.readBy.set(c.in, t)
	c.out.writeBy.set(c.out, t)
	return nil
}

func (c *memConn) SetReadDeadline(t time.Time) error {
	c.in.readBy.set(c.in, t)
	return nil
}

func (c *memConn) SetWriteDeadline(t time.Time) error {
	c.out.writeBy.set(c.out, t)
	return nil
}
