package fusefs

import (
	"slices"
	"testing"

	"dfs/internal/statefile"
)

// savePages makes the directory's table save its pages in a new state file.
func (d testDir) savePages() *statefile.Table {
	pages := newLossRig(d.t).state.Table(statefile.DirPages)
	d.table.savePagesIn(pages, false)
	return pages
}

// A program removes the names that it has read. The worker is replaced before each READDIR, mostly
// by a crash, and the kernel uses only a part of each reply.
func TestListingAcrossCrashes(t *testing.T) {
	withAndWithoutExport(t, 2*pageEntries+5, func(t *testing.T, d testDir) {
		pages, want := d.savePages(), append([]string{".", ".."}, d.names...)
		var got []string
		for i, cookie, size := 0, int64(0), 32; ; i, size = i+1, min(2*size, 32<<10) {
			entries, err := d.read(cookie, size)
			if err != nil {
				t.Fatal(err)
			}
			if len(entries) == 0 {
				break
			}
			entries = entries[:len(entries)-len(entries)/3]
			got, cookie = append(got, namesOf(entries)...), entries[len(entries)-1].cookie
			d.remove(entries...)
			crashed := i%3 < 2
			if crashed {
				d = d.crash()
			} else {
				d = d.restart()
			}
			d.table.savePagesIn(pages, crashed)
		}
		if !slices.Equal(got, want) {
			t.Errorf("the listing has %d names of %d", len(got), len(want))
		}
		if d.table.release(d.id); d.table.shared == nil && len(pages.Records()) > 0 {
			t.Error("a closed directory has left pages behind")
		}
	})
}

func TestSavedPagesAreBounded(t *testing.T) {
	d := newTestDir(t, 3)
	pages := d.savePages()
	for range 2 * hashedPages {
		d.rest(0, 4096)
	}
	if n := len(pages.Records()); n != hashedPages {
		t.Errorf("the state file has %d pages", n)
	}
}

// After a rollback, a worker of release 0.5.0 issues cookies without saving their pages.
func TestOutdatedPages(t *testing.T) {
	d := newTestDir(t, 3)
	pages := d.savePages()
	d.rest(0, 4096)
	unsaved := d.restart().rest(0, 4096)
	d = d.crash()
	d.table.savePagesIn(pages, true)
	d.wantEIO(unsaved[dots].cookie)
}
