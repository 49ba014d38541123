package chunkio

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Piece holds the verified bytes that one read returned. The caller must call Free.
type Piece struct {
	Off         int64 // in the chunk, of the first byte
	Len         int64 // bytes; fewer than asked for only where the chunk ends
	ChunkLength int64 // committed length of the chunk when it was read
	Version     dfs.Version
	DiskTime    time.Duration // how long the chunkserver took to get the bytes; 0 if unknown
	data        mem.BufferSlice
}

// CopyTo copies the bytes from skip on to dst and returns how many.
func (p *Piece) CopyTo(dst []byte, skip int64) int {
	n := 0
	for _, b := range p.data {
		d := b.ReadOnlyData()
		if skip >= int64(len(d)) {
			skip -= int64(len(d))
			continue
		}
		n += copy(dst[n:], d[skip:])
		skip = 0
		if n == len(dst) {
			break
		}
	}
	return n
}

// AppendViews appends to views the slices that hold n bytes from skip on. They are valid until
// Free, and must not be modified.
func (p *Piece) AppendViews(views [][]byte, skip int64, n int) [][]byte {
	views = slices.Grow(views, len(p.data))
	for _, b := range p.data {
		d := b.ReadOnlyData()
		cut := min(skip, int64(len(d)))
		if d, skip = d[cut:], skip-cut; len(d) > 0 && n > 0 {
			d = d[:min(n, len(d))]
			views, n = append(views, d), n-len(d)
		}
	}
	return views
}

// Free gives the buffers back; the Piece is empty afterwards.
func (p *Piece) Free() {
	p.data.Free()
	p.data, p.Len = nil, 0
}

// Read returns [off, off+n) of a chunk, or the part of it that exists; n is at most dfs.FrameSize.
// It tries every replica and every newer configuration until ctx ends or the operation times out.
// If all reachable replicas are corrupt within the range, Read assembles it from parts, which is
// not atomic with respect to concurrent writes. It returns ErrNotExist if the file no longer has
// the chunk, ErrCorrupt with the affected file range if no replica has it intact, ErrStateLost if
// none has it as of the snapshot, and ErrInvalid for a bad range.
func (x *IO) Read(ctx context.Context, l Location, off, n int64) (*Piece, error) {
	if n > dfs.FrameSize || !dfs.CheckRange(off, n, l.ChunkSize) {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "read %d bytes at %d of chunk %s", n, off, l.Chunk)
	}
	deadline := time.Now().Add(x.cfg.OpTimeout)
	p := newBackoff()
	var last error
	for round := 0; ; round++ {
		piece, err := x.readSplit(ctx, &l, off, n)
		if err == nil {
			x.read.Add(piece.Len)
			return piece, nil
		}
		last = err
		switch {
		case ctx.Err() != nil:
			return nil, dfserr.Errorf(ctx.Err(), "read chunk %s: %v", l.Chunk, err)
		case x.ctx.Err() != nil:
			return nil, dfserr.Errorf(dfserr.ErrClosed, "read chunk %s: client", l.Chunk)
		case errors.Is(err, dfserr.ErrInvalid):
			return nil, err
		case (errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrStateLost)) && round > 0:
			return nil, err
		case l.Lost && round > 0:
			return nil, l.lostError()
		case time.Now().After(deadline):
			return nil, dfserr.Errorf(dfserr.ErrNoReplica, "read chunk %s: gave up after %v: %v", l.Chunk, x.cfg.OpTimeout, last)
		}
		if round == 0 {
			x.retrying.Add(1)
			defer x.retrying.Add(-1)
		} else if err := p.Wait(ctx); err != nil {
			return nil, dfserr.Errorf(err, "read chunk %s: %v", l.Chunk, last)
		}
		if l, err = x.src.Locate(ctx, l, false); err != nil {
			return nil, err
		}
		if l.Seed != nil {
			return seedPiece(&l, off, n), nil
		}
	}
}

// seedPiece returns [off, off+n) of a location's seed, or the part of it that exists.
func seedPiece(l *Location, off, n int64) *Piece {
	length := int64(len(l.Seed))
	data := l.Seed[min(off, length):min(off+n, length)]
	return &Piece{Off: off, Len: int64(len(data)), ChunkLength: length, Version: l.Version, data: mem.BufferSlice{mem.SliceBuffer(data)}}
}

// readRound asks each replica once, until one has the bytes.
func (x *IO) readRound(ctx context.Context, l *Location, off, n int64) (*Piece, error) {
	x.earnHedge(n)
	replicas := x.orderFor(ctx, l, off, n)
	if len(replicas) == 0 {
		return nil, dfserr.Errorf(dfserr.ErrNoReplica, "chunk %s: no live chunkserver is known to have a replica", l.Chunk)
	}
	piece, damaged, worst := x.askEach(ctx, l, replicas, off, n)
	switch {
	case worst == nil || ctx.Err() != nil:
		return piece, worst
	case damaged && dfs.BlockPieces(off, n) > 1:
		return x.readHalves(ctx, l, off, n)
	case errors.Is(worst, dfserr.ErrCorrupt):
		at := l.Index*l.ChunkSize + off
		return nil, dfserr.Errorf(dfserr.ErrCorrupt,
			"bytes %d to %d of the file are corrupt in every replica of chunk %s, on servers %s", at, at+n, l.Chunk, names(replicas))
	}
	return nil, worst
}

// crowdedReads is how many reads of one chunk go on at a time after a near replica has declined
// them. Two keep a short link busy. The others choose their replica when their turn comes, by the
// load at that time.
const crowdedReads = 2

// askEach asks the replicas until one returns the bytes. Otherwise it returns the error that gives
// the most hope, and whether any replica was corrupt. It holds no turn when it returns.
func (x *IO) askEach(ctx context.Context, l *Location, replicas candidates, off, n int64) (_ *Piece, damaged bool, worst error) {
	for hasTurn := false; len(replicas) > 0; {
		asked := time.Now()
		piece, errs := x.readHedged(ctx, l, replicas, off, n, replicas.declineAt())
		if errs == nil {
			return piece, false, nil
		}
		err := errs[0]
		if ctx.Err() != nil {
			return nil, false, err
		}
		if waiting, ok := errors.AsType[errDeclined](err); ok {
			replicas.declined(uint32(waiting))
			if !hasTurn && x.roundTripOf(time.Since(asked)) < rpc.LongRoundTrip {
				done, free := x.turns.TryLock(l.Chunk)
				if !free {
					if done, err = x.turns.Lock(ctx, l.Chunk); err != nil {
						return nil, false, err
					}
					replicas = x.orderFor(ctx, l, off, n)
				}
				defer done()
				hasTurn = true
			}
			continue
		}
		for _, err := range errs {
			// Do not report a loss while other replicas are unreachable: they may come back.
			corrupt := errors.Is(err, dfserr.ErrCorrupt)
			namesLost := l.Coded() && errors.Is(worst, dfserr.ErrNoReplica) // a fragment server has listed all that are missing
			if worst == nil || !corrupt && !errors.Is(err, dfserr.ErrStateLost) && !namesLost {
				worst = err
			}
			damaged, replicas = damaged || corrupt, replicas[1:]
		}
	}
	return nil, damaged, worst
}

// readHalves splits a range that no replica has intact at a block boundary, so that different
// replicas can serve the halves.
func (x *IO) readHalves(ctx context.Context, l *Location, off, n int64) (*Piece, error) {
	mid := max((off+n/2)/dfs.BlockSize, off/dfs.BlockSize+1) * dfs.BlockSize
	first, err := x.readRound(ctx, l, off, mid-off)
	if err != nil || first.Len < mid-off {
		return first, err
	}
	second, err := x.readRound(ctx, l, mid, off+n-mid)
	if err != nil {
		first.Free()
		return nil, err
	}
	first.Len += second.Len
	first.ChunkLength, first.Version = second.ChunkLength, max(first.Version, second.Version)
	first.data = append(first.data, second.data...)
	return first, nil
}

// names lists the servers of replicas.
func names(replicas candidates) string {
	var list []string
	for _, r := range replicas {
		list = append(list, r.Server.String()+" at "+r.Addr)
	}
	return strings.Join(list, ", ")
}

// errOvertaken cancels a read whose hedge has returned the bytes.
var errOvertaken = dfserr.Errorf(context.Canceled, "another replica has answered first")

// readHedged reads from the first replica, and also from the others if the first is late or silent.
// It returns the bytes, or an error for each replica that it has tried. Only the first may decline.
func (x *IO) readHedged(ctx context.Context, l *Location, replicas candidates, off, n int64, declineAt uint32) (*Piece, []error) {
	r := replicas[0].Replica
	first := x.recordAddr(r)
	actx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	h := &hedge{x: x, first: r.Server, off: off, n: n, answer: x.expect(r, first, n), begun: time.Now(), done: make(chan struct{})}
	if len(replicas) > 1 && x.cfg.HedgeAfter >= 0 {
		h.after = x.hedgeAfter(l, first, replicas[1].Server, n)
		h.try = func() { h.run(ctx, cancel, l, replicas[1:], off) }
		h.watch()
	}
	piece, err := x.readReplica(actx, l, r, off, n, declineAt)
	_, declined := errors.AsType[errDeclined](err)
	if h.try != nil && h.end(err == nil || declined) {
		<-h.done
	}
	switch {
	case err == nil:
		if h.piece != nil {
			h.piece.Free()
		}
		return piece, nil
	case h.piece != nil:
		return h.piece, nil
	}
	return nil, append([]error{err}, h.errs...)
}

// hedge is a possible second attempt of a read. piece and errs are valid once done is closed.
type hedge struct {
	x     *IO
	first dfs.ServerID // the server of the first attempt
	off   int64        // in the chunk
	n     int64        // bytes
	begun time.Time
	after time.Duration // when the first attempt is late
	try   func()        // runs the second attempt
	done  chan struct{}
	piece *Piece
	errs  []error

	mu       sync.Mutex
	answer   arrival            // guarded by mu: progress of the first attempt
	timer    *time.Timer        // guarded by mu: triggers the next look
	tried    bool               // guarded by mu: the second attempt has started
	over     bool               // guarded by mu: the first attempt has ended
	answered bool               // guarded by mu: the first replica returned the bytes, or declined
	cancel   context.CancelFunc // guarded by mu: cancels the second attempt; nil before it runs
}

// watch starts the timer that checks whether a second attempt is due.
func (h *hedge) watch() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.timer = time.AfterFunc(min(h.after, dfs.ReadAskAfter), h.look)
}

// look starts the second attempt if the first is slower than usual and the budget allows it, or if
// the first hangs or its server is silent.
func (h *hedge) look() {
	waited := time.Since(h.begun)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.over {
		return
	}
	if h.answer.look() > 0 {
		h.x.detector.Heard(h.first)
	}
	coming := time.Since(h.answer.at) < dfs.ReadLateAfter
	late := waited >= dfs.ReadAskAfter && h.x.detector.Late(h.first)
	if !late && waited >= h.after && !coming {
		late = h.x.takeHedge(hedgeCost(h.off, h.n)) || min(waited, time.Since(h.answer.at)) >= h.answer.s.hungAfter(h.n)
	}
	if late {
		h.tried = h.x.start(h.try)
		return
	}
	next := dfs.ReadAskAfter / 2
	if waited < h.after {
		next = min(next, h.after-waited)
	}
	h.timer.Reset(next)
}

// end records the end of the first attempt, and reports whether a second one has started. If the
// first replica has answered, with the bytes or by declining, end cancels the second attempt.
func (h *hedge) end(answered bool) (tried bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.over, h.answered = true, answered
	h.timer.Stop()
	if answered && h.cancel != nil {
		h.cancel()
	}
	return h.tried
}

// run reads from the other replicas in turn, and cancels the first attempt if one succeeds. Those
// reads are hedged too, because several servers may be late.
func (h *hedge) run(ctx context.Context, cancelFirst func(error), l *Location, others candidates, off int64) {
	defer close(h.done)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	h.mu.Lock()
	h.cancel = cancel
	if h.answered {
		cancel()
	}
	h.mu.Unlock()
	for len(h.errs) < len(others) && ctx.Err() == nil {
		var errs []error
		if h.piece, errs = h.x.readHedged(ctx, l, others[len(h.errs):], off, h.n, 0); errs == nil {
			cancelFirst(errOvertaken)
			return
		}
		h.errs = append(h.errs, errs...)
	}
}

// readReplica reads from one replica and verifies the reply. Unless declineAt is 0, it returns
// errDeclined if that many other machines wait for the replica's server.
func (x *IO) readReplica(ctx context.Context, l *Location, r Replica, off, n int64, declineAt uint32) (*Piece, error) {
	s := x.recordAddr(r)
	header := &dfsv1.ReadHeader{}
	f := rpc.Frame{Header: header}
	begun, class := time.Now(), sizeClass(n)
	asked, trial := s.asked.Add(n), !l.Coded() && s.beginTrial(class)
	defer s.asked.Add(-n)
	readCtx, cancel := x.await(ctx, r, s, n)
	defer cancel()
	err := x.callRead(readCtx, r, s, &f, &dfsv1.ReadRequest{
		Chunk: uint64(l.Chunk), Version: uint64(l.Version), Offset: off, Length: n, Permit: []byte(r.Permit), AsOf: uint64(l.AsOf),
		DeclineAt: declineAt,
	})
	if err == nil && declineAt > 0 && header.GetDeclined() > 0 {
		f.Free()
		x.detector.Heard(r.Server)
		return nil, errDeclined(header.GetDeclined())
	}
	if err == nil {
		err = verify(header, f.Data, l.Chunk, off, n)
	}
	took, asked := time.Since(begun), max(asked, s.asked.Load())
	if err != nil {
		f.Free()
		if cause := context.Cause(readCtx); errors.Is(cause, errOverdue) {
			err = cause
		} else if errors.Is(cause, errOvertaken) && !x.detector.Avoid(r.Server) {
			x.recordSpeed(l, s, class, 2*perFrame(took, asked), false) // presume that it was half done
		}
		x.readFailed(ctx, l, r, s, err)
		return nil, err
	}
	x.cfg.PowerFailedAt(header.GetPowerFailedAt())
	s.answered(n, took)
	x.recordSpeed(l, s, class, perFrame(took, asked), trial)
	x.detector.Heard(r.Server)
	return &Piece{
		Off: off, Len: header.GetLength(), ChunkLength: header.GetChunkLength(), Version: dfs.Version(header.GetVersion()),
		DiskTime: time.Duration(header.GetDiskNs()), data: f.Take(),
	}, nil
}

// callStreamRead is the largest read that travels on the call stream. Larger replies would delay
// the calls behind them, and their copies would cost more than a stream of their own.
const callStreamRead = 16 * dfs.KiB

// callRead sends a request for at most a frame. The method is declared as a stream, but such a
// request is answered with exactly one message, so a unary call fits and spares a goroutine.
func (x *IO) callRead(ctx context.Context, r Replica, s *server, f *rpc.Frame, req *dfsv1.ReadRequest) error {
	if req.GetLength() <= callStreamRead {
		calls, err := x.pool.GetCalls(r.Addr, r.Server)
		if err != nil {
			return err
		}
		return calls.Invoke(ctx, dfsv1.Chunk_Read_FullMethodName, req, f)
	}
	cc, err := x.readConn(r, s, req.GetLength())
	if err != nil {
		return err
	}
	return cc.Invoke(ctx, dfsv1.Chunk_Read_FullMethodName, req, f)
}

// readConn returns the connection for a read of n bytes. Reads take all lanes only to a server that
// answers quickly. On a slow link, several connections would just make one another pause, which
// causes hedged reads.
func (x *IO) readConn(r Replica, s *server, n int64) (*grpc.ClientConn, error) {
	if s.isQuick(n) {
		return x.pool.GetServer(r.Addr, r.Server)
	}
	return x.pool.GetLane(r.Addr, r.Server, 0)
}

// readFailed updates a server's health after a failed read, and reports bad replicas to the leader.
func (x *IO) readFailed(ctx context.Context, l *Location, r Replica, s *server, err error) {
	switch {
	case errors.Is(err, dfserr.ErrCorrupt), errors.Is(err, dfserr.ErrDiskFailed):
		x.log.Warn("bad replica", "chunk", l.Chunk, "server", r.Server, "address", r.Addr, "error", err)
		x.report(*l, Failure{Server: r.Server, Reason: err.Error(), Corrupt: errors.Is(err, dfserr.ErrCorrupt)})
		s.failed()
		if errors.Is(err, dfserr.ErrCorrupt) {
			s.markCorrupt(l)
		}
	case errors.Is(err, dfserr.ErrUnavailable):
		s.failed()
	case dfserr.Sentinel(err) == context.DeadlineExceeded && !errors.Is(context.Cause(ctx), context.Canceled):
		s.failed()
	}
}

// verify checks a reply against the request, and its bytes against their checksums.
func verify(h *dfsv1.ReadHeader, data mem.BufferSlice, chunk dfs.ChunkID, off, n int64) error {
	got := int64(data.Len())
	crcs := h.GetCrcs()
	if h.GetOffset() != off || h.GetLength() != got || got > n || len(crcs) != dfs.BlockPieces(off, got) || h.GetChunkLength() < 0 {
		return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s: requested %d bytes at offset %d, but the reply declares %d at offset %d and has %d bytes and %d checksums",
			chunk, n, off, h.GetLength(), h.GetOffset(), got, len(crcs))
	}
	crc, piece, left := uint32(0), 0, int(dfs.BlockSize-off%dfs.BlockSize)
	left = min(left, int(got))
	for _, b := range data {
		d := b.ReadOnlyData()
		for len(d) > 0 {
			m := min(left, len(d))
			crc = dfs.UpdateCRC(crc, d[:m])
			d, left = d[m:], left-m
			got -= int64(m)
			if left > 0 {
				continue
			}
			if crc != crcs[piece] {
				return dfserr.Errorf(dfserr.ErrCorrupt, "chunk %s: checksum mismatch in the block at offset %d", chunk, (off/dfs.BlockSize+int64(piece))*dfs.BlockSize)
			}
			crc, piece = 0, piece+1
			left = min(dfs.BlockSize, int(got))
		}
	}
	return nil
}
