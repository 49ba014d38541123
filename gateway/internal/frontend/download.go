package frontend

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"dfs/client"
	"dfs/internal/async"
)

// Read passes n bytes of a file, starting at off, to each in order. It runs as a transfer of the
// request that w answers. It splits the bytes only at multiples of 32 KiB in the file, and each
// must not retain them. It returns ErrOverloaded if the transfer gets no slot.
func (p *Principal) Read(ctx context.Context, w http.ResponseWriter, f *client.File, off, n int64, each func([]byte) error) error {
	tr, err := p.Scheduler.enter(ctx, p.User.UID, n)
	if err != nil {
		return err
	}
	defer tr.leave()
	d := &download{
		transfer: tr, off: off, end: off + n, proceed: func(ctx context.Context) error { return p.continueTransfer(ctx, w, false) },
		read:    func(ctx context.Context, buf []byte, at int64) error { return readPiece(ctx, f, buf, at, at == off) },
		stalled: p.FS.Inodes().AwaitsChunkserver,
	}
	return d.run(ctx, each)
}

// readPiece fills p. The first piece determines the response's status, so it has a short timeout.
func readPiece(ctx context.Context, f *client.File, p []byte, off int64, first bool) error {
	if first {
		var cancel context.CancelFunc
		ctx, cancel = WithMasterTimeout(ctx)
		defer cancel()
	}
	n, err := f.WithContext(ctx).ReadAt(p, off)
	switch {
	case n == len(p):
		return nil
	case err == io.EOF:
		return fmt.Errorf("%s was truncated while it was being read: %w", f.Name(), io.ErrUnexpectedEOF)
	}
	return err
}

// download is the state of one Read. While a write to the HTTP client is in progress, the idle
// timer owns the state.
type download struct {
	*transfer
	read    func(ctx context.Context, p []byte, off int64) error
	proceed func(context.Context) error
	stalled func() bool // reports whether any transfer waits for a chunkserver
	probed  bool        // standBy has just read the next byte

	off, end int64      // file offsets of the bytes still to be sent
	sent     int64      // bytes
	ahead    []*fetched // consecutive pieces, of which the first contains off
	fetches  sync.WaitGroup
	relay    []byte
}

// fetched is a piece that is being read. buf and err may be used once done is closed.
type fetched struct {
	from, to int64 // in the file
	buf      *piece
	err      error
	done     chan struct{}
	cancel   context.CancelFunc
}

func (d *download) run(ctx context.Context, each func([]byte) error) error {
	defer d.fetches.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dropped := make(chan struct{}, 1)
	idle := time.AfterFunc(stallTimeout, func() {
		d.fetches.Wait()
		d.ahead = nil
		d.idle()
		dropped <- struct{}{}
	})
	idle.Stop()
	for d.off < d.end {
		p, err := d.next(ctx)
		if err != nil {
			return err
		}
		d.off += int64(len(p))
		d.sent += int64(len(p))
		idle.Reset(idleAfter)
		if err = each(p); err != nil {
			cancel() // The timer may be waiting for fetches.
		}
		if !idle.Stop() {
			<-dropped
		} else if d.off == d.ahead[0].to {
			d.pieces.Put(d.ahead[0].buf)
			d.ahead = slices.Delete(d.ahead, 0, 1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// next returns the next bytes to send.
func (d *download) next(ctx context.Context) ([]byte, error) {
	if len(d.ahead) == 0 {
		if d.sent == 0 && !d.probed && d.stalled() {
			if err := d.standBy(ctx); err != nil {
				return nil, err
			}
		}
		if err := d.ensureSlot(ctx); err != nil {
			return nil, err
		}
		d.fetch(ctx, d.off)
	}
	t := d.ahead[0]
	if d.off == t.from {
		for len(d.ahead) < d.depth() && d.ahead[len(d.ahead)-1].to < d.end && d.tryPipeline() {
			d.fetch(ctx, d.ahead[len(d.ahead)-1].to)
		}
		if !d.await(t) {
			if err := d.standBy(ctx); err != nil {
				return nil, err
			}
			return d.next(ctx)
		}
		if d.probed = false; t.err != nil {
			return nil, t.err
		}
		if err := d.proceed(ctx); err != nil {
			return nil, err
		}
	}
	p := t.buf[d.off-t.from : t.to-t.from]
	if d.isDirect {
		return p, nil
	}
	d.relay = append(d.relay[:0], p[:min(int64(len(p)), relayBytes-d.off%relayBytes)]...)
	return d.relay, nil
}

// await waits for the next piece. It returns false if the piece is late, and may be waiting for a
// chunkserver that is down.
func (d *download) await(t *fetched) bool {
	for {
		if done, _ := async.WaitFor(context.Background(), t.done, maxPieceHold); done { // A fetch ends with its own context.
			return true
		}
		if !d.probed && d.stalled() {
			return false
		}
	}
}

// standBy leaves the download's slot and memory to others, until its next byte can be read.
func (d *download) standBy(ctx context.Context) error {
	for _, t := range d.ahead {
		t.cancel()
	}
	d.fetches.Wait()
	d.ahead, d.probed = nil, true
	d.idle()
	d.serialFor = 0 // The connection has not been slow.
	return d.read(ctx, make([]byte, 1), d.off)
}

// depth returns how many pieces the download may hold. It triples with each round trip, because
// many clients ask for the rest of a file, take a little, and hang up.
func (d *download) depth() int {
	if total := d.sent + d.end - d.off; total <= 2*pieceBytes {
		return maxPiecesPerUser
	}
	return int(min(1+2*(d.sent/pieceBytes), maxPiecesPerUser))
}

// fetch begins to read the piece that starts at from.
func (d *download) fetch(ctx context.Context, from int64) {
	t := &fetched{from: from, to: from + min(pieceBytes-from%pieceBytes, d.end-from), buf: d.pieces.Get().(*piece), done: make(chan struct{})}
	ctx, t.cancel = context.WithCancel(ctx)
	d.ahead = append(d.ahead, t)
	d.fetches.Go(func() {
		defer close(t.done)
		defer t.cancel()
		t.err = d.doIO(ctx, func() error { return d.read(ctx, t.buf[:t.to-t.from], t.from) })
	})
}
