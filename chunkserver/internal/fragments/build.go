package fragments

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/erasure"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file makes the log of a fragment.

// build is one call of Build.
type build struct {
	*stripe
	s       *Service
	index   int
	version dfs.Version
	share   dfs.Share
}

// Build returns a sealed draft of a fragment, which the caller must commit or abort. It returns
// none if the server has the fragment intact, whose log then has the request's version durably.
// Errors: ErrNoReplica, which names the sources that have failed; ErrStaleVersion if they or the
// local log have moved on; ErrCorrupt if a block is lost; ErrNoSpace; ErrInvalid; others of the
// store.
func (s *Service) Build(ctx context.Context, req *dfsv1.BuildFragmentRequest) (*store.Draft, error) {
	st, err := parseFragment(req.GetStripe(), req.GetIndex())
	if err != nil {
		return nil, err
	}
	if (len(req.GetReplicas()) == 0) == (len(req.GetFragments()) == 0) {
		return nil, st.invalid("the request must name either replicas or fragments")
	}
	release, err := takeSlot(ctx, s.builds)
	if err != nil {
		return nil, err
	}
	defer release()
	b := &build{st, s, int(req.GetIndex()), dfs.Version(req.GetVersion()), dfs.Share(req.GetShare())}
	if kept, err := b.keep(ctx); kept || err != nil {
		return nil, err
	}
	if len(req.GetReplicas()) > 0 {
		return b.fromReplicas(ctx, req.GetReplicas())
	}
	return b.fromFragments(ctx, req.GetFragments())
}

// keep gives the local log the new version if it is the fragment, and intact.
func (b *build) keep(ctx context.Context) (bool, error) {
	rep, err := b.s.cfg.Store.Replica(b.id)
	if err != nil || rep.OnFailedDisk() {
		return false, nil
	}
	in, err := b.s.inspect(b.id)
	if err != nil || in.damage != nil || in.index != b.index || !proto.Equal(in.header.GetStripe(), b.wire) {
		return false, nil
	}
	if state, err := rep.State(); err != nil || state.Corrupt || b.s.reportIfCorrupt(b.id, rep.Verify(ctx, nil)) != nil {
		return false, ctx.Err()
	}
	if err = rep.SetVersion(b.version); err == nil {
		err = rep.Sync()
	}
	switch {
	case errors.Is(err, dfserr.ErrStaleVersion):
		return false, err
	case err == nil && rep.Discarded():
		return false, dfserr.Errorf(dfserr.ErrStaleVersion, "keep fragment %d of stripe %s: version %d has been deleted", b.index, b.id, b.version)
	}
	return err == nil, nil // after any other error, another disk may take a new log
}

// sourceError is a failure for which the source of a fragment may be to blame.
type sourceError struct{ error }

func (e sourceError) Unwrap() error { return e.error }

// draft stores the pieces that fill supplies, compares them with the stripe, and seals the log.
func (b *build) draft(ctx context.Context, useReserve bool, fill func(add func(Piece) error) error) (_ *store.Draft, err error) {
	header, err := b.header(b.index)
	if err != nil {
		return nil, err
	}
	d, err := b.s.cfg.Store.DraftFragment(ctx, b.id, b.version, headerBytes+b.Size(b.index), useReserve)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			d.Abort()
		}
	}()
	if err := d.Add([][]byte{header}, dfs.BlockCRCs(0, header)); err != nil {
		return nil, err
	}
	var crcs []uint32
	var storeErr error
	err = fill(func(p Piece) error {
		if p.Len() == 0 || p.Len()%dfs.BlockSize != 0 {
			return dfserr.Errorf(dfserr.ErrCorrupt, "it has sent %d bytes, which are not whole blocks", p.Len())
		}
		if err := d.Spend(ctx, b.share, p.Len()); err != nil {
			return err
		}
		crcs = append(crcs, p.CRCs...)
		storeErr = d.Add(p.views(), p.CRCs)
		return storeErr
	})
	switch {
	case storeErr != nil && !errors.Is(storeErr, dfserr.ErrInvalid):
		return nil, storeErr
	case err != nil:
		return nil, sourceError{err}
	case erasure.Sum(crcs) != b.crcs[b.index]:
		b.s.cfg.Logger.Error("new fragment does not match its checksum and is not stored", "chunk", b.chunk, "stripe", b.id, "fragment", b.index)
		return nil, sourceError{dfserr.Errorf(dfserr.ErrCorrupt, "fragment %d of stripe %s does not match its checksum", b.index, b.id)}
	}
	if err = d.Seal(ctx); isCorrupt(err) { // reading back is also the check of the bytes' transit
		err = sourceError{err}
	}
	if err != nil {
		return nil, err
	}
	return d, nil
}

// fromReplicas has one replica after the other compute the fragment, until its result is right.
func (b *build) fromReplicas(ctx context.Context, replicas []*dfsv1.ServerAddr) (*store.Draft, error) {
	alive := slices.DeleteFunc(slices.Clone(replicas), func(a *dfsv1.ServerAddr) bool { return !a.GetAlive() })
	var reasons []string
	for _, a := range append(alive, slices.DeleteFunc(slices.Clone(replicas), (*dfsv1.ServerAddr).GetAlive)...) {
		req := &dfsv1.ComputeFragmentRequest{Stripe: b.wire, Index: uint32(b.index), Version: uint64(b.version), Permit: a.GetPermit()}
		d, err := b.draft(ctx, true, func(add func(Piece) error) error {
			if server := dfs.ServerID(a.GetServer()); server != b.s.cfg.Server {
				return b.s.cfg.Peers.Compute(ctx, server, req, func(p Piece) error {
					return cmp.Or(add(p), b.s.cfg.Store.SpendReceiving(ctx, b.share, p.Len()))
				})
			}
			return b.s.Compute(ctx, req, add)
		})
		if _, blamed := errors.AsType[sourceError](err); !blamed || ctx.Err() != nil || errors.Is(err, dfserr.ErrStaleVersion) {
			return d, err
		}
		reasons = append(reasons, explain(a, err))
	}
	return nil, dfserr.Errorf(dfserr.ErrNoReplica, "no replica of chunk %s can compute fragment %d: %s", b.chunk, b.index, strings.Join(reasons, "; "))
}

// fromFragments copies the fragment, and reconstructs what it cannot copy.
func (b *build) fromFragments(ctx context.Context, servers []*dfsv1.ServerAddr) (*store.Draft, error) {
	r, err := b.s.newReader(b.stripe, servers)
	if err != nil {
		return nil, err
	}
	r.forLog, r.careful, r.patient, r.copied = true, true, true, b.s.cfg.Copied
	r.share = b.share
	sources := int64(b.Code.Data)
	if r.latencies = b.s.forRebuilds; servers[b.index].GetAlive() && !r.isLocal(b.index) {
		r.latencies, sources = b.s.forCopies, 1
	}
	if in, err := b.s.inspect(b.id); err == nil && r.own < 0 { // a stray, which the new log will replace
		if r.own = in.index; r.own < 0 || r.own >= len(servers) {
			r.own = slices.Index(b.crcs, in.crc)
		}
	}
	return b.draft(ctx, false, func(add func(Piece) error) error {
		read := func(ctx context.Context, off, n int64) (Piece, error) {
			if err := b.s.cfg.Store.SpendReceiving(ctx, b.share, sources*n); err != nil {
				return Piece{}, err
			}
			return r.readBlocks(ctx, erasure.Span{Fragment: b.index, Off: off, Len: n})
		}
		if err := pipe(ctx, b.FragmentBytes(), read, add); err != nil || b.index < b.Code.Data {
			return err
		}
		lists := make([][]uint32, b.Code.Data)
		for i := range lists {
			var fails failures
			if lists[i], fails = r.blockCRCs(ctx, i); fails != nil {
				return r.tooFew(ctx, erasure.Span{Off: b.TableOffset(i)}, fails)
			}
		}
		return addBlocks(erasure.Table(lists), add)
	})
}

// pipeDepth is how many frames of a new log are being read at a time.
const pipeDepth = 3

// pipe reads n bytes in frames, several at a time, and lends them to add in order.
func pipe(ctx context.Context, n int64, read func(ctx context.Context, off, n int64) (Piece, error), add func(Piece) error) error {
	type result struct {
		Piece
		err error
	}
	ctx, cancel := context.WithCancel(ctx)
	var queue []chan result
	defer func() {
		cancel()
		for _, pending := range queue {
			res := <-pending
			res.Free()
		}
	}()
	for next := int64(0); next < n || len(queue) > 0; {
		for ; next < n && len(queue) < pipeDepth; next += dfs.FrameSize {
			off, pending := next, make(chan result, 1)
			queue = append(queue, pending)
			go func() {
				p, err := read(ctx, off, min(dfs.FrameSize, n-off))
				pending <- result{p, err}
			}()
		}
		res := <-queue[0]
		if queue = queue[1:]; res.err == nil {
			res.err = ctx.Err()
		}
		if res.err == nil {
			res.err = add(res.Piece)
		}
		if res.Free(); res.err != nil {
			return res.err
		}
	}
	return nil
}
