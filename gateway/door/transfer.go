package door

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

// stalled is for how long a connection may carry nothing during a transfer. Programs keep a log
// open, and write to it now and then.
const stalled = 10 * time.Minute

// ErrBody is a body that is shorter than announced, or has stopped.
var ErrBody = errors.New("the request's body has not arrived whole")

// goOn returns when the transfer may move another piece, and gives its connection more time.
func (v *Visit) goOn(ctx context.Context, w http.ResponseWriter, reads bool) error {
	if v.Confirmed != nil {
		if err := v.Confirmed(ctx); err != nil {
			return err
		}
	}
	// A writer without deadlines has no connection that could stall.
	conn, until := http.NewResponseController(w), time.Now().Add(stalled)
	_ = conn.SetWriteDeadline(until)
	if reads {
		_ = conn.SetReadDeadline(until)
	}
	return context.Cause(ctx) // only now: what ends the context moves the deadlines, too
}

// fetched is a piece that is being read. The rest may be used once done is closed.
type fetched struct {
	buf  *piece
	n    int
	err  error
	done chan struct{}
}

// Read gives n bytes of a file from off on to each, in order, as a transfer of the request that w
// answers. Pieces are cut at multiples of 512 KiB in the file, and each does not keep them.
func (v *Visit) Read(ctx context.Context, w http.ResponseWriter, f *client.File, off, n int64, each func([]byte) error) error {
	l, err := v.Lanes.enter(ctx, v.User.UID)
	if err != nil {
		return err
	}
	defer l.leave()
	var fetches sync.WaitGroup
	defer fetches.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	next, end := off, off+n
	fetch := func() *fetched {
		at := next
		t := &fetched{buf: l.pieces.Get().(*piece), n: int(min(pieceBytes-at%pieceBytes, end-at)), done: make(chan struct{})}
		next += int64(t.n)
		fetches.Go(func() {
			defer close(t.done)
			t.err = l.atCluster(ctx, func() error { return readPiece(ctx, f, t.buf[:t.n], at, at == off) })
		})
		return t
	}
	var ahead []*fetched
	for next < end || len(ahead) > 0 {
		for next < end && (len(ahead) == 0 || len(ahead) < piecesOfUser && l.widen()) {
			ahead = append(ahead, fetch())
		}
		t := ahead[0]
		ahead = ahead[1:]
		if <-t.done; t.err == nil {
			t.err = v.goOn(ctx, w, false)
		}
		if t.err == nil {
			t.err = each(t.buf[:t.n])
		}
		if t.err != nil {
			return t.err
		}
		l.pieces.Put(t.buf)
	}
	return nil
}

// readPiece fills p. The first piece decides what the answer is, and so has little time.
func readPiece(ctx context.Context, f *client.File, p []byte, off int64, first bool) error {
	if first {
		var cancel context.CancelFunc
		ctx, cancel = Quick(ctx)
		defer cancel()
	}
	n, err := f.WithContext(ctx).ReadAt(p, off)
	switch {
	case n == len(p):
		return nil
	case err == io.EOF:
		return fmt.Errorf("%s has become shorter while it was read: %w", f.Name(), io.ErrUnexpectedEOF)
	}
	return err
}

// Receive writes a request's body, or a part of it, to a file: at its position, or at its end if it
// was opened with O_APPEND. It neither syncs nor closes, and leaves the position where it is. What
// has arrived is written within a second or two, however slow the rest is. An error of the body
// wraps ErrBody; the file has what came before it.
func (v *Visit) Receive(w http.ResponseWriter, r *http.Request, f *client.File, body io.Reader) (n int64, _ error) {
	ctx := r.Context()
	l, err := v.Lanes.enter(ctx, v.User.UID)
	if err != nil {
		return 0, err
	}
	defer l.leave()
	defer func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(stalled)) }() // for the answer
	// A write that was given up could land later, behind those of the file's next writer.
	lasting := context.WithoutCancel(ctx)
	u := &upload{lane: l, ctx: lasting, out: f.WithContext(lasting).Buffered(), buf: l.pieces.Get().(*piece)}
	u.mu.Lock()
	u.lull = time.AfterFunc(lull, u.flushInLull)
	u.mu.Unlock()
	var ended error
	for renewed := (time.Time{}); ended == nil && err == nil; {
		got := 0
		if time.Since(renewed) > time.Second {
			ended, renewed = v.goOn(ctx, w, true), time.Now()
		}
		if ended == nil {
			got, ended = body.Read(u.buf[u.filled:])
		}
		n += int64(got)
		err = u.arrived(got, ended != nil)
	}
	switch {
	case ended == nil || ended == io.EOF:
		return n, err
	case Status(ended) != 0, Away(ended) && ctx.Err() == nil:
		return n, ended
	}
	return n, fmt.Errorf("%w: %w", ErrBody, ended)
}

// lull is for how long an upload's piece may stay short before what it has is written.
const lull = time.Second

// upload is the piece that Receive fills. Its timer writes the part that has arrived while a read
// waits for the rest.
type upload struct {
	*lane
	ctx context.Context
	out *client.BufferedWriter
	buf *piece

	mu           sync.Mutex
	lull         *time.Timer // guarded by mu; nil: the upload is over
	sent, filled int         // guarded by mu, and only Receive changes filled: bytes of buf
	err          error       // guarded by mu
}

// arrived takes n more bytes. After the last ones, or an error, the upload is over.
func (u *upload) arrived(n int, last bool) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.filled += n; u.filled == pieceBytes || last {
		u.sendLocked(last || !u.widen())
		u.sent, u.filled = 0, 0
		u.lull.Reset(lull)
	}
	if last || u.err != nil {
		u.lull.Stop()
		u.lull = nil
		u.pieces.Put(u.buf)
	}
	return u.err
}

func (u *upload) flushInLull() {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.lull != nil {
		u.sendLocked(true)
		u.lull.Reset(lull)
	}
}

// sendLocked writes what has arrived; with flush it waits until the replicas have it.
func (u *upload) sendLocked(flush bool) {
	if u.err != nil {
		return
	}
	u.err = u.atCluster(u.ctx, func() error {
		if _, err := u.out.Write(u.buf[u.sent:u.filled]); err != nil || !flush {
			return err
		}
		return u.out.Flush(u.ctx)
	})
	u.sent = u.filled
}
