package fragments

import (
	"context"
	"errors"

	"google.golang.org/grpc/mem"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/erasure"
)

// This file handles blocks that too few fragments have intact.

// Loss is what a decode may give up. The zero value allows nothing.
type Loss struct {
	MaxBytes int64
	GivenUp  []dfs.ServerID // they count as having no fragment
}

// lostError is the ErrCorrupt of bytes that are lost: each fragment that has failed is damaged
// there or missing, according to its own server.
type lostError struct{ error }

func (e lostError) Unwrap() error { return e.error }

// garbledError is an ErrCorrupt for which the network or a machine's memory may be to blame.
type garbledError struct{ error }

func (e garbledError) Unwrap() error { return e.error }

func errGarbled(format string, args ...any) error {
	return garbledError{dfserr.Errorf(dfserr.ErrCorrupt, format, args...)}
}

func isLost(err error) bool    { return errors.As(err, new(lostError)) }
func isGarbled(err error) bool { return errors.As(err, new(garbledError)) }

// mayPass reports whether waiting may end the failure of a fragment.
func mayPass(err error) bool { return !isCorrupt(err) && !errors.Is(err, dfserr.ErrNotExist) }

// readMarkingLost is readPayload from a block boundary on. It returns a lost block as the store
// marks it, if allow accepts the loss of that many more bytes.
func (r *Reader) readMarkingLost(ctx context.Context, off, n int64, allow func(n int64) bool) (Piece, error) {
	all, err := r.readPayload(ctx, off, n)
	if !isLost(err) {
		return all, err
	}
	for end := off + n; off < end; off += dfs.BlockSize {
		n := min(dfs.BlockSize, end-off)
		p, err := r.readPayload(ctx, off, n)
		if isLost(err) && allow(n) {
			p = Piece{mem.BufferSlice{make(mem.SliceBuffer, n)}, []uint32{store.LostCRC(n)}}
		} else if err != nil {
			all.Free()
			return Piece{}, err
		}
		all.append(p)
	}
	return all, nil
}

// recomputeCRCs returns the checksums of the blocks of a span's fragment by reconstructing all of
// it, or nil and the further failures. Otherwise one bad block in the last table would cost that
// whole fragment.
func (r *Reader) recomputeCRCs(ctx context.Context, sp erasure.Span) (list []uint32, _ failures) {
	p, fails := r.combine(ctx, sp) // the rest is of no use without the span
	p.Free()
	for off := int64(0); fails == nil && off < r.FragmentBytes(); off += dfs.FrameSize {
		p, fails = r.combine(ctx, erasure.Span{Fragment: sp.Fragment, Off: off, Len: min(dfs.FrameSize, r.FragmentBytes()-off)})
		list = append(list, p.CRCs...)
		p.Free()
	}
	if fails == nil && erasure.Sum(list) != r.crcs[sp.Fragment] {
		fails = failures{{sp.Fragment, errGarbled("its reconstruction does not match its checksum")}}
	}
	if fails != nil {
		return nil, fails
	}
	r.s.keepCRCs(&cachedCRCs{r.name(sp.Fragment), list})
	return list, nil
}
