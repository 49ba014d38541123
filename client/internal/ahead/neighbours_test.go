package ahead

import (
	"sync"
	"testing"
	"testing/synctest"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
)

// oneByteFiles has a file at each inode number from 1000 to 1199, whose content is the number's low
// byte. It implements Files and Leases.
type oneByteFiles struct {
	omits bool // Locate answers only for the first file, as a master of an earlier release does

	mu             sync.Mutex
	batches, reads int
	fetched        map[dfs.InodeID]int
}

func (*oneByteFiles) Serial(dfs.InodeID) uint64      { return 1 }
func (*oneByteFiles) DataVersion(dfs.InodeID) uint64 { return 1 }
func (*oneByteFiles) Go(do func())                   { go do() }

func (*oneByteFiles) Size(inode dfs.InodeID) int64 {
	if inode < 1000 || inode >= 1200 {
		return 0
	}
	return 1
}

func (f *oneByteFiles) Locate(inodes []dfs.InodeID) map[dfs.InodeID][]byte {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.batches++; f.omits {
		inodes = inodes[:1]
	}
	inline := map[dfs.InodeID][]byte{}
	for _, inode := range inodes {
		f.fetched[inode]++
		inline[inode] = []byte{byte(inode)}
	}
	return inline
}

func (f *oneByteFiles) Read(inode dfs.InodeID, _ int64) ([]byte, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reads++
	f.fetched[inode]++
	return []byte{byte(inode)}, true
}

// From the fourth file of a run on, each file is fetched once, before it is read. Files that a
// batch omits are read one by one.
func TestNeighbours(t *testing.T) {
	for _, omits := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			files := &oneByteFiles{omits: omits, fetched: map[dfs.InodeID]int{}}
			contents := NewContents(files)
			n := NewNeighbours(files, contents)
			for inode := dfs.InodeID(1000); inode < 1200; inode++ {
				n.Begun(t.Context(), inode)
				synctest.Wait()
				want, p := 0, make([]byte, 1)
				if inode >= 1003 {
					want = 1
				}
				got, _, _ := contents.Read(inode, p, 0)
				if got != want || files.fetched[inode] != want || got == 1 && p[0] != byte(inode) {
					t.Fatalf("omits %v: inode %d was fetched %d times, and %v is cached", omits, inode, files.fetched[inode], p[:got])
				}
			}
			if files.batches > 20 || !omits && files.reads > 0 {
				t.Errorf("omits %v: %d batches and %d single reads", omits, files.batches, files.reads)
			}
		})
	}
}
