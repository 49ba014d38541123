package ahead

import (
	"io"
	"testing"

	"dfs/internal/dfs"
)

// leases maps each inode to its lease number.
type leases map[dfs.InodeID]uint64

func (l leases) Serial(inode dfs.InodeID) uint64      { return l[inode] }
func (l leases) DataVersion(inode dfs.InodeID) uint64 { return l[inode] }

// What was just written is read from memory until anything else happens to the file, and the memory
// is bounded also when the files are empty.
func TestContents(t *testing.T) {
	const maker, other = "maker", "other"
	leased := leases{}
	kept := NewContents(leased)
	made := func(inode dfs.InodeID) {
		leased[inode]++
		kept.Made(inode, maker)
	}
	want := func(inode dfs.InodeID, off int64, want string, known bool) {
		t.Helper()
		p := [4]byte{}
		n, err, ok := kept.Read(inode, p[:], off)
		if ok != known || string(p[:n]) != want || ok && (err == io.EOF) != (n < len(p)) {
			t.Errorf("inode %d at %d: %q, %v, %v; want %q, %v", inode, off, p[:n], err, ok, want, known)
		}
	}
	made(1)
	kept.Writing(1, maker, 0)
	kept.Wrote(1, maker, 0, []byte("abc"))
	kept.Wrote(1, maker, 3, []byte("def"))
	want(1, 1, "bcde", true)
	want(1, 4, "ef", true)
	want(1, 9, "", true)
	kept.Closed(1, maker, true)
	want(1, 0, "abcd", true)
	delete(leased, 1) // another session changes it
	want(1, 0, "", false)

	for name, change := range map[string]func(){
		"another handle":   func() { kept.Writing(2, other, 3) },
		"not at the end":   func() { kept.Writing(2, maker, 1) },
		"unlinked":         func() { kept.Unlinked(2) },
		"a failed write":   func() { kept.Closed(2, maker, false) },
		"grown too large":  func() { kept.Wrote(2, maker, 3, make([]byte, contentMax)) },
		"another way":      func() { kept.Drop(2) },
		"a lease recalled": func() { delete(leased, 2) },
	} {
		made(2)
		kept.Wrote(2, maker, 0, []byte("abc"))
		want(2, 0, "abc", true)
		change()
		if _, _, ok := kept.Read(2, nil, 0); ok {
			t.Errorf("%s: the bytes are still there", name)
		}
	}
	for i := range dfs.InodeID(contentsMax/contentCost + 1000) {
		made(10 + i)
	}
	if n := kept.files.Len(); n > contentsMax/contentCost {
		t.Errorf("%d files are kept", n)
	}
}
