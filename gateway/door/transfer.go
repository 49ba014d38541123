package door

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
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

// Send answers with n bytes of a file from off on; the caller has set all headers but the length.
// After an error nothing has been sent, and the caller answers. A read that fails later cuts the
// connection, by a panic with http.ErrAbortHandler, so that nobody takes a part for the whole.
func (v *Visit) Send(w http.ResponseWriter, r *http.Request, status int, f *client.File, off, n int64) error {
	begin := func() {
		w.Header().Set("Content-Length", strconv.FormatInt(n, 10))
		w.WriteHeader(status)
	}
	if r.Method == http.MethodHead || n == 0 {
		begin()
		return nil
	}
	l, err := v.Lanes.enter(r.Context(), v.User.UID)
	if err != nil {
		return err
	}
	defer l.leave()
	var fetches sync.WaitGroup
	defer fetches.Wait()
	ctx, cancel := context.WithCancel(r.Context())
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
	for begun := false; next < end || len(ahead) > 0; begun = true {
		for next < end && (len(ahead) == 0 || len(ahead) < piecesOfUser && l.widen()) {
			ahead = append(ahead, fetch())
		}
		t := ahead[0]
		ahead = ahead[1:]
		if <-t.done; t.err == nil {
			t.err = v.goOn(ctx, w, false)
		}
		if !begun && t.err != nil {
			return t.err
		}
		if !begun {
			begin()
		}
		if t.err == nil {
			_, t.err = w.Write(t.buf[:t.n])
		}
		if t.err != nil {
			panic(http.ErrAbortHandler)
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
// was opened with O_APPEND. It neither syncs nor closes, and leaves the position where it is. An
// error of the body wraps ErrBody; the file has what came before it.
func (v *Visit) Receive(w http.ResponseWriter, r *http.Request, f *client.File, body io.Reader) (n int64, _ error) {
	ctx := r.Context()
	l, err := v.Lanes.enter(ctx, v.User.UID)
	if err != nil {
		return 0, err
	}
	defer l.leave()
	buf := l.pieces.Get().(*piece)
	defer l.pieces.Put(buf)
	defer func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(stalled)) }() // for the answer
	out := f.WithContext(ctx).Buffered()
	for {
		got, ended := v.fill(ctx, w, buf[:], body)
		err := l.atCluster(ctx, func() error {
			if _, err := out.Write(buf[:got]); err != nil || ended == nil && l.widen() {
				return err
			}
			return out.Flush(ctx)
		})
		n += int64(got)
		switch {
		case ended != nil && ended != io.EOF:
			return n, fmt.Errorf("%w: %w", ErrBody, ended)
		case err != nil || ended != nil:
			return n, err
		}
	}
}

// fill reads until p is full. Unlike io.ReadFull it tells a body's end from its being cut short.
func (v *Visit) fill(ctx context.Context, w http.ResponseWriter, p []byte, body io.Reader) (n int, err error) {
	var renewed time.Time
	for n < len(p) && err == nil {
		if time.Since(renewed) > time.Second {
			if err := v.goOn(ctx, w, true); err != nil {
				return n, err
			}
			renewed = time.Now()
		}
		var got int
		got, err = body.Read(p[n:])
		n += got
	}
	return n, err
}
