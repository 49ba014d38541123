package fragments

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/grpc/mem"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/erasure"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestMembersAndSnapshots(t *testing.T) {
	c := smallCluster(t, twoPlusOne)
	for i, s := range c.servers {
		if got := c.open(s).Member(); got != (i < c.code.Fragments()) {
			t.Errorf("server %d is a member: %t", i, got)
		}
	}
	for asOf, want := range map[dfs.Index]bool{0: true, 4: false, 5: false, 6: true} {
		if got := c.open(c.spare()).HasState(asOf); got != want {
			t.Errorf("a stripe of version 5 has the state of snapshot %d: %t", asOf, got)
		}
	}
}

func TestRangesAtEachBoundary(t *testing.T) {
	c := smallCluster(t, twoPlusOne)
	length, padded := int64(len(c.data)), slices.Concat(c.data, make([]byte, 100))
	edges := []int64{0, 1, dfs.BlockSize, smallFragment - 1, smallFragment, smallFragment + 1, length, length + dfs.BlockSize}
	for i, off := range edges {
		for _, end := range edges[i:] {
			must(t, c.read(c.servers[0], off, end-off))
			n := max(0, min(end, length, (off/smallFragment+1)*smallFragment)-off)
			var want []uint32
			if n > 0 {
				want = dfs.BlockCRCs(0, padded[off-off%dfs.BlockSize:erasure.RoundUp(off+n)])
			}
			crcs, covered, err := c.open(c.servers[0]).Checksums(t.Context(), off, end-off)
			if must(t, err); covered != n || !slices.Equal(crcs, want) {
				t.Errorf("from %d to %d, the checksums are %x for %d bytes, want %x for %d", off, end, crcs, covered, want, n)
			}
		}
	}
}

func TestMalformedRepliesAreNotPassedOn(t *testing.T) {
	each(t, map[string]func(*Piece){
		"too few bytes":     func(p *Piece) { p.Data = p.Data[1:] },
		"too many bytes":    func(p *Piece) { p.Data = append(p.Data, mem.SliceBuffer{1}) },
		"too few checksums": func(p *Piece) { p.CRCs = p.CRCs[1:] },
	}, func(t *testing.T, spoil func(*Piece)) {
		c := smallCluster(t, twoPlusOne)
		c.servers[0].onReply = func(_ *dfsv1.ReadFragmentRequest, p *Piece) error {
			if p.Len() > 0 {
				spoil(p)
			}
			return nil
		}
		must(t, c.read(c.servers[1], 0, smallFragment))
	})
}

// A block that is cut gets a new checksum, with which the client could not notice the damage.
func TestDamageInTransit(t *testing.T) {
	each(t, map[string]int{"first block": 10, "last block": smallFragment - 10}, func(t *testing.T, off int) {
		c := smallCluster(t, twoPlusOne)
		c.servers[0].onReply = func(_ *dfsv1.ReadFragmentRequest, p *Piece) error {
			garble(p, off)
			return nil
		}
		wantErr(t, c.read(c.servers[1], 1, smallFragment-2), dfserr.ErrCorrupt)
		r := c.open(c.servers[1])
		p, err := r.Careful().Read(t.Context(), 0, smallFragment)
		defer p.Free()
		if must(t, err); !bytes.Equal(p.Data.Materialize(), c.data[:smallFragment]) || r.careful {
			t.Error("a careful reader returns wrong bytes, or has changed the reader that it came from")
		}
	})
}

// Every fragment matches the stripe's checksums, as after a miscalculation during the encode.
func TestWrongParityGivesNoBytes(t *testing.T) {
	c := smallCluster(t, twoPlusOne)
	parity := c.logs()[2]
	parity[headerBytes+dfs.BlockSize]++
	c.stripe.Crcs[2] = erasure.Sum(dfs.BlockCRCs(0, parity[headerBytes:]))
	c.servers[2].put(setHeader(t, parity, c.stripe, 2))
	c.servers[0].down = true
	must(t, c.read(c.servers[1], 0, dfs.BlockSize))
	if c.read(c.servers[1], dfs.BlockSize, dfs.BlockSize) == nil {
		t.Error("the read of the wrong block succeeds")
	}
}

func TestReadIsWholeOrFails(t *testing.T) {
	for block := range int64(3) {
		c := smallCluster(t, twoPlusOne)
		c.damage(c.servers[1], block*dfs.BlockSize)
		must(t, c.read(c.spare(), 0, dfs.FrameSize))
		c.damage(c.servers[2], block*dfs.BlockSize)
		wantErr(t, c.read(c.spare(), 0, dfs.FrameSize), dfserr.ErrCorrupt)

		c.servers[2].down = true // waiting may help now
		wantErr(t, c.read(c.spare(), 0, dfs.FrameSize), dfserr.ErrNoReplica)
	}
}

// The caller needs the sentinel to know that it must fetch new permits.
func TestRefusedPermit(t *testing.T) {
	c := smallCluster(t, twoPlusOne)
	cfg := c.config()
	cfg.Replicas[0].Permit = nil
	must(t, commit(c.spare().Decode(t.Context(), cfg, Loss{})))
	c.servers[2].down = true
	wantErr(t, commit(c.spare().Decode(t.Context(), cfg, Loss{})), dfserr.ErrNoPermit)
}

func TestCounts(t *testing.T) {
	c := smallCluster(t, twoPlusOne)
	s := c.spare()
	want := func(after string, counts ...int64) {
		t.Helper()
		got := []int64{s.cfg.Counts.DegradedReads.Swap(0), s.cfg.Counts.Reconstructed.Swap(0), s.cfg.Copied.Swap(0)}
		if !slices.Equal(got, counts) {
			t.Errorf("%s counts %v degraded reads, reconstructed and copied bytes, want %v", after, got, counts)
		}
	}
	must(t, c.read(s, 0, dfs.BlockSize))
	want("a read", 0, 0, 0)
	c.servers[0].down = true
	must(t, c.read(s, 0, dfs.BlockSize))
	want("a degraded read", 1, dfs.BlockSize, 0)
	c.decode()
	want("a decode", 0, smallFragment, 0)
	c.rebuild(s, 0, c.logs()[0])
	want("a rebuild", 0, smallFragment, 2*smallFragment)
}
