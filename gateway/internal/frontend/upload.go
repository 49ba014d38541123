package frontend

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"dfs/client"
)

// ErrBody is a request body that is shorter than announced, or has stalled.
var ErrBody = errors.New("the request body is incomplete")

// Receive writes a request's body, or a part of it, to a file: at the file's position, or at its
// end if it was opened with O_APPEND. It does not sync or close the file, and leaves its position
// unchanged. Received bytes are written within a second or two, however slowly the rest arrives. An
// error in the body is ErrDigest or wraps ErrBody; the file then holds the bytes before it. Receive
// returns ErrOverloaded if the transfer gets no slot.
func (p *Principal) Receive(w http.ResponseWriter, r *http.Request, f *client.File, body io.Reader) (n int64, _ error) {
	ctx := r.Context()
	tr, err := p.Scheduler.enter(ctx, p.User.UID, r.ContentLength)
	if err != nil {
		return 0, err
	}
	defer tr.leave()
	defer func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(stallTimeout)) }() // for the response
	// Writes are never cancelled: an abandoned write could be applied after those of the file's
	// next writer.
	detached := context.WithoutCancel(ctx)
	u := &upload{transfer: tr, detached: detached, out: f.WithContext(detached).Buffered()}
	return u.run(ctx, body, func() error { return p.continueTransfer(ctx, w, true) })
}

// flushDelay is how long a partial piece may wait before it is written. An upload that receives
// nothing for another flushDelay is idle.
const flushDelay = idleAfter / 2

// upload is the state of one Receive. Its timer writes the received part of a piece while a read
// waits for the rest.
type upload struct {
	*transfer // guarded by mu
	detached  context.Context
	out       interface {
		io.Writer
		Flush(context.Context) error
	}
	relay []byte

	mu           sync.Mutex
	flushTimer   *time.Timer // guarded by mu; nil after the upload has ended
	flushAt      time.Time   // guarded by mu
	buf          *piece      // guarded by mu; may be nil
	sent, filled int         // guarded by mu: offsets in buf
	isIdle       bool        // guarded by mu
	err          error       // guarded by mu
}

func (u *upload) run(ctx context.Context, body io.Reader, proceed func() error) (n int64, err error) {
	u.mu.Lock()
	u.flushTimer = time.AfterFunc(flushDelay, u.timedFlush)
	u.mu.Unlock()
	var ended error
	for renewed := (time.Time{}); ended == nil && err == nil; {
		got := 0
		if time.Since(renewed) > time.Second {
			ended, renewed = proceed(), time.Now()
		}
		p, relayed := u.target()
		if ended == nil {
			got, ended = body.Read(p)
		}
		n += int64(got)
		err = u.arrived(ctx, p[:got], relayed, ended != nil)
	}
	switch {
	case ended == nil || ended == io.EOF:
		return n, err
	case Status(ended) != 0, IsUnavailable(ended) && ctx.Err() == nil:
		return n, ended
	}
	return n, fmt.Errorf("%w: %w", ErrBody, ended)
}

// target returns the buffer for the next read: the rest of the piece, or else the relay buffer.
func (u *upload) target() (_ []byte, relayed bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.isDirect {
		return u.restLocked(), false
	}
	if u.relay == nil {
		u.relay = make([]byte, relayBytes)
	}
	return u.relay[:min(relayBytes, pieceBytes-u.filled)], true
}

// restLocked returns the part of the piece that is not filled yet.
func (u *upload) restLocked() []byte {
	if u.buf == nil {
		u.buf = u.pieces.Get().(*piece)
	}
	return u.buf[u.filled:]
}

// arrived accepts the bytes that were read into the buffer from target. The upload ends after the
// last bytes or an error.
func (u *upload) arrived(ctx context.Context, p []byte, relayed, last bool) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(p) > 0 && u.err == nil && (u.isIdle || u.filled == 0) {
		u.err, u.isIdle = u.ensureSlot(ctx), false
		u.resetTimerLocked()
	}
	if len(p) > 0 && u.err == nil {
		if relayed {
			copy(u.restLocked(), p)
		}
		u.filled += len(p)
	}
	if u.filled == pieceBytes || last {
		u.sendLocked(last || !u.tryPipeline())
		u.resetTimerLocked()
	}
	over := last || u.err != nil
	if over {
		u.flushTimer.Stop()
		u.flushTimer = nil
	}
	if over || u.filled == pieceBytes {
		u.dropPieceLocked()
	}
	return u.err
}

func (u *upload) dropPieceLocked() {
	if u.buf != nil {
		u.pieces.Put(u.buf)
	}
	u.buf, u.sent, u.filled = nil, 0, 0
}

func (u *upload) resetTimerLocked() {
	u.flushAt = time.Now().Add(flushDelay)
	u.flushTimer.Reset(flushDelay)
}

func (u *upload) timedFlush() {
	u.mu.Lock()
	defer u.mu.Unlock()
	// The timer may have fired during a slow write to the cluster, which does not mean that the
	// client has paused.
	if u.flushTimer == nil || time.Now().Before(u.flushAt) {
		return
	}
	nothingNew := u.sent == u.filled
	if u.sendLocked(true); !nothingNew {
		u.resetTimerLocked()
		return
	}
	if !u.isDirect { // Otherwise the blocked read still uses the piece.
		u.dropPieceLocked()
	}
	u.isIdle = true
	u.idle()
}

// sendLocked writes the received bytes. With flush, it waits until the replicas have them.
func (u *upload) sendLocked(flush bool) {
	if u.err != nil {
		return
	}
	u.err = u.doIO(u.detached, func() (err error) {
		if u.sent < u.filled {
			_, err = u.out.Write(u.buf[u.sent:u.filled])
		}
		if err != nil || !flush {
			return err
		}
		return u.out.Flush(u.detached)
	})
	u.sent = u.filled
}
