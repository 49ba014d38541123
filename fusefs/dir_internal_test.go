package fusefs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

// listed is an entry as the kernel gets it.
type listed struct {
	name   string
	cookie int64
}

// testDir is an open directory of numbered names.
type testDir struct {
	*listBackend
	t     *testing.T
	table *dirTable
	id    fuse.HandleID
}

func newTestDir(t *testing.T, names int) testDir { return newTestDirIn(t, newDirTable(false), names) }

func newTestDirIn(t *testing.T, table *dirTable, names int) testDir {
	b := &listBackend{}
	for i := range names {
		b.names = append(b.names, fmt.Sprintf("%08d", i))
	}
	return testDir{listBackend: b, t: t, table: table}.reopen()
}

var lastHandle atomic.Uint64

// reopen returns another handle of the directory.
func (d testDir) reopen() testDir {
	d.id = fuse.HandleID(lastHandle.Add(1))
	d.table.open(d.id)
	return d
}

func (d testDir) pages() []*dirPage { return d.table.handles[d.id].pages }

func (d testDir) read(cookie int64, size int) (entries []listed, err error) {
	reply := dirReply{dir: 1, data: make([]byte, 0, size)}
	err = d.table.read(d.t.Context(), d.id, listerOf(d.listBackend, client.Caller{}, 1), cookie, &reply)
	for data := reply.data; len(data) > 0; {
		n := binary.NativeEndian.Uint32(data[16:])
		entries = append(entries, listed{string(data[24 : 24+n]), int64(binary.NativeEndian.Uint64(data[8:]))})
		data = data[(24+n+7)&^7:]
	}
	return entries, err
}

// rest reads from a cookie to the end.
func (d testDir) rest(cookie int64, size int) (all []listed) {
	d.t.Helper()
	for {
		entries, err := d.read(cookie, size)
		if err != nil {
			d.t.Fatal(err)
		}
		if len(entries) == 0 {
			return all
		}
		all, cookie = append(all, entries...), entries[len(entries)-1].cookie
	}
}

func namesOf(entries []listed) (names []string) {
	for _, e := range entries {
		names = append(names, e.name)
	}
	return names
}

func TestListingWithEveryBuffer(t *testing.T) {
	for _, names := range []int{0, 1, pageEntries, 2*pageEntries + 1} {
		for _, c := range []struct{ size, most int }{{32, 0}, {100, 0}, {4096, 300}, {1 << 20, 0}} {
			d := newTestDir(t, names)
			d.most = c.most
			if got := namesOf(d.rest(0, c.size)); !slices.Equal(got, append([]string{".", ".."}, d.names...)) {
				t.Errorf("%d names, %+v: the listing has %d", names, c, len(got))
			}
		}
	}
}

// A cookie from another handle is a position, which is right while the directory does not change.
func TestCookieOfAnotherHandle(t *testing.T) {
	all := newTestDir(t, 9000).rest(0, 4096)
	for _, i := range []int{0, 1, 2, pageEntries + 1, pageEntries + 2, len(all) - 1} {
		if got := newTestDir(t, 9000).rest(all[i].cookie, 4096); !slices.Equal(got, all[i+1:]) {
			t.Errorf("after entry %d: %d entries, want %d", i, len(got), len(all)-i-1)
		}
	}
}

func TestListingReportsErrors(t *testing.T) {
	d := newTestDir(t, 4*pageEntries)
	all := d.rest(0, 4096)
	d.change(func() { d.fail = dfserr.ErrUnavailable })
	for _, cookie := range []int64{all[10].cookie, 0} {
		if _, err := d.read(cookie, 4096); !errors.Is(err, dfserr.ErrUnavailable) {
			t.Errorf("from cookie %d: %v", cookie, err)
		}
	}
	d.change(func() { d.fail = nil })
	if got := d.rest(all[10].cookie, 4096); !slices.Equal(got, all[11:]) {
		t.Errorf("after the error: %d entries, want %d", len(got), len(all)-11)
	}
}

// After a seek to any cookie, even one of an earlier listing or of a removed name, each later name
// that still exists appears exactly once.
func TestSeekInAChangingDirectory(t *testing.T) {
	d, rng := newTestDir(t, 4*pageEntries), rand.New(rand.NewPCG(1, 2))
	stayed, known := slices.Clone(d.names), d.rest(0, 4096)[dots:]
	for round := range suite.Scale(t, 15, 40) {
		d.change(func() {
			i := rng.IntN(len(d.names))
			gone := d.names[i:min(len(d.names), i+rng.IntN(500))]
			if len(gone) > 0 {
				stayed = slices.DeleteFunc(stayed, func(name string) bool { return name >= gone[0] && name <= gone[len(gone)-1] })
			}
			d.names = slices.Delete(d.names, i, i+len(gone))
			for range 100 {
				d.names = append(d.names, fmt.Sprintf("%08d+%d", rng.IntN(4*pageEntries), round))
			}
			slices.Sort(d.names)
			d.names = slices.Compact(d.names)
		})
		if rng.IntN(4) == 0 {
			entries, err := d.read(0, 200_000)
			if err != nil {
				t.Fatal(err)
			}
			known = append(known, entries[dots:]...)
		}
		from := known[rng.IntN(len(known))]
		got := slices.DeleteFunc(namesOf(d.rest(from.cookie, 4096)), func(name string) bool {
			_, ok := slices.BinarySearch(stayed, name)
			return !ok
		})
		if i, _ := slices.BinarySearch(stayed, from.name+"\x00"); !slices.Equal(got, stayed[i:]) {
			t.Fatalf("round %d, after %+v: %d names that have stayed, want %d", round, from, len(got), len(stayed)-i)
		}
	}
}

// A handle keeps a bounded number of entries and hashes. A seek beyond those works while the names
// there are the same, and otherwise fails instead of skipping any.
func TestHandleOfAHugeDirectory(t *testing.T) {
	suite.Long(t)
	d := newTestDir(t, (hashedPages+3)*pageEntries)
	all := d.rest(0, 1<<20)
	entries, hashes := 0, 0
	for _, p := range d.pages() {
		entries, hashes = entries+len(p.entries), hashes+len(p.hashes)
	}
	if entries > 2*pageEntries || hashes > hashedPages*pageEntries {
		t.Errorf("the handle keeps %d entries and %d hashes", entries, hashes)
	}
	d.change(func() { d.names = slices.Delete(d.names, pageEntries+5, pageEntries+6) })
	if got, err := d.read(all[10].cookie, 32); err != nil || !slices.Equal(got, all[11:12]) {
		t.Errorf("in an old page that is unchanged: %v, %v", got, err)
	}
	if got, err := d.read(all[pageEntries+10].cookie, 32); !errors.Is(err, dfserr.ErrStaleInode) {
		t.Errorf("in an old page that has changed: %v, %v", got, err)
	}

	d = newTestDir(t, 3)
	for range 3 * hashedPages {
		d.rest(0, 4096)
	}
	if n := len(d.pages()); n > hashedPages+1 {
		t.Errorf("a handle that is rewound again and again keeps %d pages", n)
	}
}
