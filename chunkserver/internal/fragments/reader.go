package fragments

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/erasure"
	dfsv1 "dfs/proto/dfs/v1"
)

// Reader reads the fragments of one stripe, wherever they are. It is immutable, and so safe for
// concurrent use.
type Reader struct {
	*stripe
	s       *Service
	coder   *erasure.Coder
	servers []*dfsv1.ServerAddr // in the order of their fragments, with permits
	own     int                 // the fragment that this server has; -1 if none

	// forLog says that the bytes go into a new log. The leader has then just said which servers are
	// alive.
	forLog bool
	// careful verifies what other servers send. A client does that for itself.
	careful bool
	// patient waits for a silent server until it counts as stopped.
	patient bool
	// copied, if not nil, counts the bytes that other servers send.
	copied *atomic.Int64
	// givenUp are servers that it does not ask.
	givenUp []dfs.ServerID
	// share is its share of the fragments' disks.
	share dfs.Share
	// latencies says when a source is late for its kind of work.
	latencies *latencies
}

// Open returns a Reader for a coded configuration. It does no I/O. The error wraps ErrInvalid.
func (s *Service) Open(cfg *dfsv1.ChunkConfig) (*Reader, error) {
	st, err := parseStripe(cfg.GetStripe())
	if err != nil {
		return nil, err
	}
	if st.chunk != dfs.ChunkID(cfg.GetChunk()) || cfg.GetVersion() == 0 || slices.Contains(cfg.GetPins(), 0) {
		return nil, st.invalid("the configuration is that of another chunk, or has no version, or has the pin 0")
	}
	return s.newReader(st, cfg.GetReplicas())
}

func (s *Service) newReader(st *stripe, servers []*dfsv1.ServerAddr) (r *Reader, err error) {
	if len(servers) != st.Code.Fragments() {
		return nil, st.invalid("%d servers for the code %s", len(servers), st.Code)
	}
	r = &Reader{stripe: st, s: s, servers: servers, latencies: s.forReads}
	r.own = slices.IndexFunc(servers, func(a *dfsv1.ServerAddr) bool { return dfs.ServerID(a.GetServer()) == s.cfg.Server })
	r.coder, err = s.coder(st.Code)
	return r, err
}

// Member reports whether the configuration lists this server.
func (r *Reader) Member() bool { return r.own >= 0 }

// Disk returns the name of the disk with this server's fragment, or "" if it has none.
func (r *Reader) Disk() string {
	rep, err := r.s.cfg.Store.Replica(r.id)
	if err != nil {
		return ""
	}
	return rep.Disk()
}

// Prefetch is store.Replica.Prefetch for a range of the chunk that begins in this server's
// fragment.
func (r *Reader) Prefetch(want dfs.Range) (accepted bool) {
	sp := r.SpanAt(want.Off, want.Len)
	rep, err := r.s.cfg.Store.Replica(r.id)
	if err == nil && want.Off < r.Length && sp.Fragment == r.own {
		accepted, _ = rep.Prefetch(0, dfs.Range{Off: headerBytes + sp.Off, Len: sp.Len}, 0)
	}
	return accepted
}

// HasState reports whether the stripe has the chunk as it is in a snapshot, or in the present if
// asOf is 0.
func (r *Reader) HasState(asOf dfs.Index) bool {
	return asOf == 0 || asOf > dfs.Index(r.summary.Newest)
}

// Careful returns a Reader that also verifies the bytes that it merely passes on. It is for a
// caller that does not send their checksums along.
func (r *Reader) Careful() *Reader {
	careful := *r
	careful.careful = true
	return &careful
}

// Read returns n bytes at off of the chunk, or fewer where the chunk ends. The blocks that they
// touch must fit into dfs.FrameSize. If too few fragments have the range, the error names their
// servers. It is ErrNoPermit if one has refused its permit, else ErrCorrupt if waiting cannot help,
// and else ErrNoReplica.
func (r *Reader) Read(ctx context.Context, off, n int64) (Piece, error) {
	if n = min(n, r.Length-off); n <= 0 {
		return Piece{}, nil
	}
	return r.readPayload(ctx, off, n)
}

// Checksums returns the checksums of the blocks that n bytes at off of the chunk touch, and how
// many of these bytes they cover, which may be fewer. The chunk's last block counts as filled up
// with zeros. The caller must not modify the result. Errors are those of Read.
func (r *Reader) Checksums(ctx context.Context, off, n int64) (crcs []uint32, covered int64, err error) {
	if n = min(n, r.Length-off); n <= 0 {
		return nil, 0, nil
	}
	sp := r.SpanAt(off, n)
	crcs, fails := r.blockCRCs(ctx, sp.Fragment)
	if crcs == nil {
		return nil, 0, r.tooFew(ctx, sp, fails)
	}
	return crcs[sp.Off/dfs.BlockSize:][:dfs.BlockPieces(sp.Off, sp.Len)], sp.Len, nil
}

// readPayload is Read for a range of the payload, which must not be empty.
func (r *Reader) readPayload(ctx context.Context, off, n int64) (Piece, error) {
	if sp := r.SpanAt(off, n); sp.Len == n {
		return r.readSpan(ctx, sp)
	}
	var spans []erasure.Span
	for end := off + n; off < end; off += spans[len(spans)-1].Len {
		spans = append(spans, r.SpanAt(off, end-off))
	}
	pieces, errs := make([]Piece, len(spans)), make([]error, len(spans))
	concurrently(len(spans), func(i int) { pieces[i], errs[i] = r.readSpan(ctx, spans[i]) })
	var all Piece
	for i, p := range pieces {
		if errs[i] != nil {
			freeAll(pieces)
			return Piece{}, errs[i]
		}
		all.append(p)
	}
	return all, nil
}

// concurrently calls f with each number below n, which is at least 1, and waits for the calls.
func concurrently(n int, f func(int)) {
	var wg sync.WaitGroup
	for i := 1; i < n; i++ {
		wg.Go(func() { f(i) })
	}
	f(0)
	wg.Wait()
}

// blocksOf returns the whole blocks that a span touches.
func blocksOf(sp erasure.Span) erasure.Span {
	off := sp.Off - sp.Off%dfs.BlockSize
	return erasure.Span{Fragment: sp.Fragment, Off: off, Len: erasure.RoundUp(sp.Off+sp.Len) - off}
}

// readSpan is readBlocks for any span.
func (r *Reader) readSpan(ctx context.Context, sp erasure.Span) (Piece, error) {
	whole := blocksOf(sp)
	p, err := r.readBlocks(ctx, whole)
	if head := sp.Off - whole.Off; err == nil {
		err = p.trim(r.s.cfg.Buffers, int(head), int(whole.Len-head-sp.Len))
	}
	return p, err
}

// readBlocks returns whole blocks of a fragment: from its server if possible, and otherwise
// reconstructed. It narrows the range around damage, because the fragments may be damaged in
// different blocks.
func (r *Reader) readBlocks(ctx context.Context, sp erasure.Span) (Piece, error) {
	p, fails := r.tryBlocks(ctx, sp)
	switch {
	case fails == nil:
		return p, nil
	case ctx.Err() != nil:
	case fails.has(isCorrupt) && sp.Len > dfs.BlockSize:
		return r.readHalves(ctx, sp)
	case fails.has(isUnanswered) && !r.patient: // a server may only be slow, or have just restarted
		patient := *r
		patient.patient = true
		return patient.readBlocks(ctx, sp)
	}
	return Piece{}, r.tooFew(ctx, sp, fails)
}

// tryBlocks is one attempt of readBlocks. It returns failures only if it has no result.
func (r *Reader) tryBlocks(ctx context.Context, sp erasure.Span) (result Piece, fails failures) {
	order := []int{sp.Fragment, otherFragments}
	if r.avoids(sp.Fragment) {
		slices.Reverse(order)
	}
	fails = r.firstAnswers(ctx, 1, order, func(ctx context.Context, i int) (Piece, failures) {
		if i == otherFragments {
			return r.reconstruct(ctx, sp)
		}
		p, err := r.fetch(ctx, sp)
		return p, failureOf(i, err)
	}, func(_ int, p Piece) { result = p })
	return result, fails
}

func (r *Reader) readHalves(ctx context.Context, sp erasure.Span) (Piece, error) {
	half := erasure.RoundUp(sp.Len / 2)
	first, err := r.readBlocks(ctx, erasure.Span{Fragment: sp.Fragment, Off: sp.Off, Len: half})
	if err != nil {
		return Piece{}, err
	}
	second, err := r.readBlocks(ctx, erasure.Span{Fragment: sp.Fragment, Off: sp.Off + half, Len: sp.Len - half})
	if err != nil {
		first.Free()
		return Piece{}, err
	}
	first.append(second)
	return first, nil
}

func isCorrupt(err error) bool { return errors.Is(err, dfserr.ErrCorrupt) }
