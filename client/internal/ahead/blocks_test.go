package ahead

import (
	"math/rand/v2"
	"slices"
	"testing"

	"dfs/internal/dfs"
)

func TestBlockIsDue(t *testing.T) {
	for name, tc := range map[string]struct {
		missed []dfs.InodeID
		due    []int // indexes into missed
	}{
		"five misses":            {missed: []dfs.InodeID{64, 70, 80, 90, 127}},
		"six misses":             {missed: []dfs.InodeID{127, 64, 80, 70, 90, 100}, due: []int{5}},
		"the adjacent blocks":    {missed: []dfs.InodeID{63, 64, 70, 80, 90, 127, 128}},
		"two blocks in turn":     {missed: []dfs.InodeID{1, 65, 2, 66, 3, 67, 4, 68, 5, 69, 6, 70}, due: []int{10, 11}},
		"the count starts again": {missed: []dfs.InodeID{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12}, due: []int{5, 11}},
	} {
		var b blocks
		for i, inode := range tc.missed {
			if first, due := b.missed(inode, 1); first != inode/64*64 || due != slices.Contains(tc.due, i) {
				t.Errorf("%s: miss %d is in the block at %d, which is due: %v", name, i, first, due)
			}
		}
	}
}

func TestUnreadBytesStopBlocks(t *testing.T) {
	const cost, files = 4 * dfs.KiB, unreadMax / (4 * dfs.KiB)
	for name, tc := range map[string]struct {
		then func(*blocks)
		due  bool
	}{
		"nothing is read":             {func(*blocks) {}, false},
		"a prefetched file is read":   {func(b *blocks) { b.read(1000) }, true},
		"another file is read":        {func(b *blocks) { b.read(999) }, false},
		"a file is prefetched again":  {func(b *blocks) { b.fetching(prefetch{inode: 1000, size: cost - contentCost}); b.read(1001) }, true},
		"too few bytes miss":          {func(b *blocks) { b.missed(500, 4*cost-4) }, false},
		"four times a file's cost":    {func(b *blocks) { b.missed(500, 4*cost) }, true},
		"the same, in several misses": {func(b *blocks) { b.missed(500, 2*cost); b.missed(600, 2*cost) }, true},
	} {
		var b blocks
		b.missed(700, unreadMax) // It earns nothing, because the limit is not reached yet.
		for i := range dfs.InodeID(files) {
			b.fetching(prefetch{inode: 1000 + i, size: cost - contentCost})
		}
		tc.then(&b)
		due := false
		for i := range dfs.InodeID(blockMisses) {
			_, due = b.missed(1+i, 1)
		}
		if due != tc.due {
			t.Errorf("%s: a block is due: %v, want %v", name, due, tc.due)
		}
	}
}

func TestBlocksAreBounded(t *testing.T) {
	var b blocks
	for i := range dfs.InodeID(2 * blocksMax) {
		b.missed(i<<blockBits, 1)
	}
	if got := b.misses.Len(); got != blocksMax {
		t.Errorf("%d blocks are known, want %d", got, blocksMax)
	}
}

// dataSet has files of one size, at the inode numbers from 1 on. It implements Files and Leases.
// Its background work runs between two reads, in the test's goroutine.
type dataSet struct {
	files   int
	content []byte
	queued  []func()
	fetched int // files
}

func (*dataSet) Serial(dfs.InodeID) uint64      { return 1 }
func (*dataSet) DataVersion(dfs.InodeID) uint64 { return 1 }
func (d *dataSet) Go(do func())                 { d.queued = append(d.queued, do) }

func (d *dataSet) Size(inode dfs.InodeID) int64 {
	if inode < 1 || inode > dfs.InodeID(d.files) {
		return 0
	}
	return int64(len(d.content))
}

func (d *dataSet) Locate(inodes []dfs.InodeID) map[dfs.InodeID][]byte {
	inline := map[dfs.InodeID][]byte{}
	if len(d.content) <= dfs.InlineMax {
		for _, inode := range inodes {
			inline[inode], _ = d.Read(inode, 0)
		}
	}
	return inline
}

func (d *dataSet) Read(dfs.InodeID, int64) ([]byte, bool) {
	d.fetched++
	return d.content, true
}

// read reads files by their indexes, and returns how many were prefetched.
func (d *dataSet) read(t *testing.T, order []int) (hits int) {
	contents := NewContents(d)
	n := NewNeighbours(d, contents)
	for _, i := range order {
		inode := dfs.InodeID(1 + i)
		n.Begun(t.Context(), inode)
		if _, _, ok := contents.Read(inode, nil, 0); ok {
			hits++
		} else {
			d.fetched++
		}
		for ; len(d.queued) > 0; d.queued = d.queued[1:] {
			d.queued[0]()
		}
	}
	return hits
}

// Wrong guesses must add little to the bytes that a program reads.
func TestBytesFetchedAhead(t *testing.T) {
	shuffled := func(r *rand.Rand, files int) []int { return r.Perm(files) }
	twice := func(r *rand.Rand, files int) []int { return append(r.Perm(files), r.Perm(files)...) }
	sample := func(r *rand.Rand, files int) []int { return r.Perm(files)[:files/40] }
	stride := func(_ *rand.Rand, files int) (order []int) {
		for i := 0; i < files; i += 40 {
			order = append(order, i)
		}
		return order
	}
	for _, tc := range []struct {
		name        string
		bytes       int // of the data set
		order       func(r *rand.Rand, files int) []int
		limit, hits float64 // for each file that is read: the most fetches, and the fewest hits
	}{
		{"a quarter of the cache, shuffled", contentsMax / 4, shuffled, 1.1, 0.85},
		{"ten times the cache, shuffled", 10 * contentsMax, shuffled, 1.5, 0},
		{"ten times the cache, two epochs", 10 * contentsMax, twice, 1.5, 0},
		{"any one file of 40", 10 * contentsMax, sample, 3, 0},
		{"any one file of 40, of a small set", contentsMax / 4, sample, 3, 0},
		{"every 40th file", 10 * contentsMax, stride, 3, 0},
	} {
		for _, size := range []int{4 * dfs.KiB, 16 * dfs.KiB, 64 * dfs.KiB} {
			d := &dataSet{files: tc.bytes / size, content: make([]byte, size)}
			order := tc.order(rand.New(rand.NewPCG(101, 1)), d.files)
			hits := float64(d.read(t, order)) / float64(len(order))
			fetched := float64(d.fetched) / float64(len(order))
			t.Logf("%s, files of %d bytes: %.2f times the bytes, %.2f hits", tc.name, size, fetched, hits)
			if fetched > tc.limit || hits < tc.hits {
				t.Errorf("%s: want at most %v times the bytes, and at least %v hits", tc.name, tc.limit, tc.hits)
			}
		}
	}
}
