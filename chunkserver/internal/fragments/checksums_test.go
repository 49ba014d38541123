package fragments

import (
	"slices"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// changeLists lets a function change the server's replies that have only checksums.
func (s *server) changeLists(change func([]uint32) []uint32) {
	s.onReply = func(req *dfsv1.ReadFragmentRequest, p *Piece) error {
		if req.GetLength() == 0 {
			p.CRCs = change(p.CRCs)
		}
		return nil
	}
}

// checksums asks the spare server for the checksums of a data fragment, and checks them unless
// there is an error.
func (c *cluster) checksums(index int64) error {
	c.t.Helper()
	size := c.stripe.GetFragmentBytes()
	crcs, _, err := c.open(c.spare()).Checksums(c.t.Context(), index*size, size)
	if err == nil && !slices.Equal(crcs, dfs.BlockCRCs(0, c.data[index*size:][:size])) {
		c.t.Fatal("the checksums are wrong")
	}
	return err
}

func TestSourcesOfChecksums(t *testing.T) {
	type test struct {
		change func([]uint32) []uint32
		tables []int
	}
	each(t, map[string]test{
		"whole list":    {change: slices.Clone[[]uint32]},
		"list in parts": {change: func(l []uint32) []uint32 { return l[:1] }},
		"empty list":    {func([]uint32) []uint32 { return nil }, []int{2}},
		"wrong list":    {func(l []uint32) []uint32 { return make([]uint32, len(l)) }, []int{2}},
	}, func(t *testing.T, tc test) {
		c := smallCluster(t, twoPlusOne)
		c.servers[0].changeLists(tc.change)
		must(t, c.checksums(0))
		c.wantAsked(tc.tables...)
		c.servers[0].down, c.servers[2].down = true, true
		must(t, c.checksums(0)) // from the cache
		c.spare().start(c.spare().fs, noReserve)
		wantErr(t, c.checksums(0), dfserr.ErrNoReplica)
	})
}

func TestBytesWithoutChecksumsAreNotTrusted(t *testing.T) {
	c := smallCluster(t, twoPlusOne)
	c.servers[0].changeLists(func([]uint32) []uint32 { return nil })
	c.damage(c.servers[2], smallFragment) // the table
	c.damage(c.servers[2], dfs.BlockSize) // so the checksums cannot be computed again either
	must(t, c.read(c.spare(), 0, dfs.BlockSize))
	wantErr(t, errorOf(c.open(c.spare()).Careful().Read(t.Context(), 0, dfs.BlockSize)), dfserr.ErrCorrupt)
	c.damage(c.servers[0], 0)
	wantErr(t, c.read(c.spare(), 0, dfs.BlockSize), dfserr.ErrCorrupt)
}

// The list matches the stripe's checksum and is in the cache, but is too short for the description.
func TestChecksumsOfAShorterFragment(t *testing.T) {
	c := smallCluster(t, twoPlusOne)
	must(t, c.checksums(0))
	c.stripe.Length += 2 * dfs.BlockSize
	c.stripe.FragmentBytes += dfs.BlockSize
	c.servers[2].down = true
	wantErr(t, c.checksums(0), dfserr.ErrNoReplica)
}

// The checksums of fragment 4 lie in the first two blocks of each table.
func TestTablesDamagedInDifferentBlocks(t *testing.T) {
	c := newCluster(t, dfs.Code{Data: 6, Parity: 2}, 5*dfs.MiB, 5)
	c.servers[4].down = true
	c.damage(c.servers[6], c.stripe.GetFragmentBytes())
	c.damage(c.servers[7], c.stripe.GetFragmentBytes()+dfs.BlockSize)
	c.servers[6].onReply = func(_ *dfsv1.ReadFragmentRequest, p *Piece) error {
		garble(p, 0)
		return nil
	}
	wantErr(t, c.checksums(4), dfserr.ErrNoReplica)
	c.servers[6].onReply = nil
	must(t, c.checksums(4))
}

// Without a table, only the stripe's checksum can show that a source has sent wrong bytes.
func TestRecomputedChecksumsAreVerified(t *testing.T) {
	c := withoutFragment(t)
	c.damage(c.servers[2], smallFragment) // the table
	c.servers[0].onReply = func(_ *dfsv1.ReadFragmentRequest, p *Piece) error {
		garble(p, 10)
		return nil
	}
	wantErr(t, c.read(c.spare(), smallFragment, dfs.BlockSize), dfserr.ErrCorrupt)
	c.servers[0].onReply = nil
	must(t, c.read(c.spare(), smallFragment, dfs.BlockSize))
}
