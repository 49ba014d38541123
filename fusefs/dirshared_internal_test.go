package fusefs

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"syscall"
	"testing"

	"dfs/internal/dfserr"
)

func newExportedDir(t *testing.T, names int) testDir {
	return newTestDirIn(t, newDirTable(true), names)
}

// remove removes the names of the entries that still exist.
func (d testDir) remove(entries ...listed) {
	d.change(func() {
		for _, e := range entries {
			if i, ok := slices.BinarySearch(d.names, e.name); ok {
				d.names = slices.Delete(d.names, i, i+1)
			}
		}
	})
}

// wantEIO checks that each of the cookies is refused.
func (d testDir) wantEIO(cookies ...int64) {
	d.t.Helper()
	for _, cookie := range cookies {
		if got, err := d.read(cookie, 4096); len(got) > 0 || dfserr.Errno(err) != syscall.EIO {
			d.t.Errorf("from cookie %d: %d entries and %v, want EIO", cookie, len(got), err)
		}
	}
}

func TestExportedListingWithEveryBuffer(t *testing.T) {
	for _, names := range []int{0, 1, sharedPageEntries, 2*sharedPageEntries + 1} {
		for _, c := range []struct{ size, most int }{{32, 0}, {100, 0}, {4096, 30}, {1 << 20, 0}} {
			d := newExportedDir(t, names)
			d.most = c.most
			if got := namesOf(d.rest(0, c.size)); !slices.Equal(got, append([]string{".", ".."}, d.names...)) {
				t.Errorf("%d names, %+v: the listing has %d", names, c, len(got))
			}
		}
	}
}

// Clients list one directory again and again while it changes, with a new handle for each reply.
// Each listing has every name that stays, once.
func TestConcurrentExportedListings(t *testing.T) {
	d := newExportedDir(t, 1500)
	stay := slices.Clone(d.names)
	var clients sync.WaitGroup
	for client := range 6 {
		clients.Go(func() {
			for round := range 3 {
				var got []string
				for cookie := int64(0); ; {
					entries, err := d.reopen().read(cookie, 1000+300*client)
					if err != nil || len(entries) == 0 {
						break
					}
					last := entries[len(entries)-1]
					got, cookie = append(got, namesOf(entries)...), last.cookie
					d.change(func() { // this moves the pages of all later listings
						name := fmt.Sprintf("%s+%d.%d", stay[len(got)%len(stay)], client, round)
						i, _ := slices.BinarySearch(d.names, name)
						d.names = slices.Compact(slices.Insert(d.names, i, name))
					})
					if len(last.name) > 8 {
						d.remove(last)
					}
				}
				if got = slices.DeleteFunc(got, func(name string) bool { return len(name) != 8 }); !slices.Equal(got, stay) {
					t.Errorf("client %d has seen %d names of %d", client, len(got), len(stay))
				}
			}
		})
	}
	clients.Wait()
}

// One caller's listing must not let another caller read the directory. Nor may a reply have a name
// that was removed before the request, because NFS-Ganesha then fails the listing.
func TestExportedListingAsksTheBackendEachTime(t *testing.T) {
	d := newExportedDir(t, 300)
	all := d.rest(0, 4096)
	d.change(func() { d.fail = dfserr.ErrPermission })
	for _, cookie := range []int64{0, 1, dots, all[10].cookie, all[len(all)-1].cookie} {
		if got, err := d.reopen().read(cookie, 4096); len(got) > 0 || !errors.Is(err, dfserr.ErrPermission) {
			t.Errorf("from cookie %d without permission: %d entries, %v", cookie, len(got), err)
		}
	}
	d.change(func() { d.fail = nil })
	d.remove(all[10], all[11])
	if got := d.rest(all[10].cookie, 4096); !slices.Equal(got, all[12:]) {
		t.Errorf("after a removal: %d entries, want %d", len(got), len(all)-12)
	}
}

// An NFS client keeps the cookies of a directory for as long as that does not change, so an error
// there would last. In a directory that has changed, a lost cookie must not become a position.
func TestExportedCookieOfAnotherProcess(t *testing.T) {
	const names = pageEntries + 2*sharedPageEntries
	all := newExportedDir(t, names).rest(0, 4096)
	remounted := func() testDir { return newExportedDir(t, names) }
	crashed := func() testDir { return remounted().crash() }
	for _, next := range []func() testDir{remounted, crashed} {
		for _, i := range []int{0, 1, 2, sharedPageEntries + 1, sharedPageEntries + 2, pageEntries + 2, len(all) - 1} {
			if got := next().rest(all[i].cookie, 1<<16); !slices.Equal(got, all[i+1:]) {
				t.Errorf("after entry %d: %d entries, want %d", i, len(got), len(all)-i-1)
			}
		}
		d := next()
		d.remove(all[5])
		d.rest(0, 1<<16)
		d.wantEIO(all[3].cookie, all[1000].cookie, all[len(all)-1].cookie, dots+1, 1000, math.MaxInt64)
	}
	d := newExportedDir(t, 3)
	d.wantEIO(d.rest(0, 4096)[4].cookie + 1)
}

// The table evicts the pages that no listing has used for the longest time.
func TestSharedCursorsAreBounded(t *testing.T) {
	d := newExportedDir(t, 200)
	shared := d.table.shared
	shared.limit = 10_000
	active := d.rest(0, 4096)
	d.remove(active[dots])
	idle := d.rest(0, 4096)
	for _, e := range active[dots+1 : 50] {
		d.remove(e)
		d.rest(0, 4096)
		if got := d.rest(active[100].cookie, 4096); !slices.Equal(got, active[101:]) {
			t.Fatalf("the active listing has %d entries left, want %d", len(got), len(active)-101)
		}
	}
	if shared.size > shared.limit || len(shared.pages) > 10 || len(shared.pages) != shared.recent.Len() {
		t.Errorf("the table has %d bytes in %d pages", shared.size, len(shared.pages))
	}
	d.wantEIO(idle[100].cookie)
}

func TestSharedPagesWithTheSameBase(t *testing.T) {
	d := newExportedDir(t, 3)
	taken := newExportedDir(t, 3).rest(0, 4096)[dots].cookie
	d.table.shared.insertLocked(&sharedPage{1, dirPage{last: []byte("z"), base: taken - 1, top: taken, hashes: []uint64{7}, sum: 7}})
	all := d.rest(0, 32)
	if len(all) != dots+3 || all[dots].cookie == taken {
		t.Errorf("the listing is %v, and the cookie %d was taken", all, taken)
	}
}
