package chunkio

import (
	"context"
	"slices"
	"sync"

	"dfs/internal/dfs"
)

// This file has what reads do differently for an erasure-coded chunk. The client never
// reconstructs. It only spares the servers from fetching bytes from one another.

// Stripe describes the fragments of a coded chunk. Data fragment i has the bytes from
// i*FragmentBytes on.
type Stripe struct {
	FragmentBytes int64
	Length        int64 // of the chunk
}

// Coded reports whether the chunk is erasure-coded.
func (l *Location) Coded() bool { return l.Stripe.FragmentBytes > 0 }

// holder returns the index of the fragment with the middle of n bytes at off, as far as the chunk
// has them. A range beyond the chunk goes to the fragment with its last byte.
func (l *Location) holder(off, n int64) int {
	last := max(0, l.Stripe.Length-1)
	return int((min(off, last) + min(off+n, last)) / 2 / l.Stripe.FragmentBytes)
}

// ReplicasFor returns the servers to ask about n bytes at off. For a coded chunk, the one that
// stores them comes first.
func (l *Location) ReplicasFor(off, n int64) []Replica {
	if !l.Coded() {
		return l.Replicas
	}
	i := min(l.holder(off, n), len(l.Replicas))
	return slices.Concat(l.Replicas[i:], l.Replicas[:i])
}

// orderCoded is orderFor for a coded chunk. The server that stores the range comes first if it is
// healthy. The others would have to reconstruct the range, and take turns at that.
func (x *IO) orderCoded(l *Location, off, n int64) candidates {
	list, holder := x.order(l, off/stripeBytes, sizeClass(n)), l.holder(off, n)
	for i := range list {
		if c := &list[i]; holder < len(l.Replicas) && c.Server == l.Replicas[holder].Server && c.cost != costUnhealthy {
			c.cost, c.mayDecline = costHolder, n > smallRead && c.cost != costLocal
		}
	}
	list.sort()
	return list
}

// splitLeast is the shortest part of a read that the client fetches from another fragment's server
// itself. A shorter one is not worth that server's lookup of the chunk.
const splitLeast = 64 * dfs.KiB

// split returns the parts of n bytes at off that different servers should answer, or nil if one
// should answer all.
func (l *Location) split(off, n int64) (parts []dfs.Range) {
	if !l.Coded() {
		return nil
	}
	size, end := l.Stripe.FragmentBytes, off+n
	for cut := (off/size + 1) * size; cut+splitLeast <= min(end, l.Stripe.Length); cut += size {
		if cut-off >= splitLeast {
			parts, off = append(parts, dfs.Range{Off: off, Len: cut - off}), cut
		}
	}
	if parts == nil {
		return nil
	}
	return append(parts, dfs.Range{Off: off, Len: end - off})
}

// readSplit is readRound, except that it reads from several fragments' servers if the range is
// spread over them. The result is still atomic, because a coded version never changes. If a server
// answers for another version, readSplit asks one server for the whole range.
func (x *IO) readSplit(ctx context.Context, l *Location, off, n int64) (*Piece, error) {
	parts := l.split(off, n)
	if parts == nil {
		return x.readRound(ctx, l, off, n)
	}
	pieces, errs := make([]*Piece, len(parts)), make([]error, len(parts))
	var wg sync.WaitGroup
	for i, part := range parts {
		wg.Go(func() { pieces[i], errs[i] = x.readRound(ctx, l, part.Off, part.Len) })
	}
	wg.Wait()
	all, same := &Piece{Off: off, ChunkLength: l.Stripe.Length, Version: l.Version}, true
	var err error
	for i, p := range pieces {
		if errs[i] != nil {
			err = errs[i]
			continue
		}
		same = same && p.Version == l.Version && p.Len == min(parts[i].Len, l.Stripe.Length-p.Off)
		all.data, all.Len = append(all.data, p.data...), all.Len+p.Len
		all.DiskTime = max(all.DiskTime, p.DiskTime)
	}
	if err == nil && same {
		return all, nil
	}
	if all.Free(); err != nil {
		return nil, err
	}
	return x.readRound(ctx, l, off, n)
}
