package fusefs

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"testing"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/internal/dfserr"
)

// restored returns the same handle in the table of a process that starts from saved.
func (d testDir) restored(saved []byte) testDir {
	d.t.Helper()
	d.table = newDirTable(d.table.shared != nil)
	if err := d.table.restore(saved); err != nil {
		d.t.Fatal(err)
	}
	clear(saved) // the table must not keep it
	return d
}

func (d testDir) restart() testDir { return d.restored(d.table.save()) }
func (d testDir) crash() testDir   { return d.restored(nil) }

// withAndWithoutExport runs a test on both kinds of table.
func withAndWithoutExport(t *testing.T, names int, test func(*testing.T, testDir)) {
	for _, export := range []bool{false, true} {
		t.Run(fmt.Sprint("export=", export), func(t *testing.T) { test(t, newTestDirIn(t, newDirTable(export), names)) })
	}
}

// A program removes the names that it has read. The mount restarts before each READDIR, and the
// kernel uses only a part of each reply.
func TestListingAcrossRestarts(t *testing.T) {
	withAndWithoutExport(t, 10_000, func(t *testing.T, d testDir) {
		want := append([]string{".", ".."}, d.names...)
		var got []string
		for cookie, size := int64(0), 32; ; size = min(2*size, 8192) {
			d = d.restart()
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
		}
		if !slices.Equal(got, want) {
			t.Errorf("the listing has %d names of %d", len(got), len(want))
		}
	})
}

// Cookies stay valid, also those of removed names and of an earlier listing, in the table that was
// saved and in the restored one.
func TestSeekAfterARestart(t *testing.T) {
	withAndWithoutExport(t, 3*pageEntries+5, func(t *testing.T, d testDir) {
		all := d.rest(0, 1<<16)
		places := []int{dots, 100, pageEntries + 1, pageEntries + 2, 3 * pageEntries, len(all) - 1}
		for _, i := range places {
			d.remove(all[i])
		}
		if _, err := d.read(0, 4096); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(d.table.save(), d.restart().table.save()) {
			t.Error("a restored table saves other bytes")
		}
		for _, d := range []testDir{d.restart().restart(), d} {
			for _, i := range places {
				from, _ := slices.BinarySearch(d.names, all[i].name)
				if got := namesOf(d.rest(all[i].cookie, 1<<16)); !slices.Equal(got, d.names[from:]) {
					t.Errorf("after entry %d: %d names, want %d", i, len(got), len(d.names)-from)
				}
			}
		}
	})
}

func TestClosedHandleAfterARestart(t *testing.T) {
	withAndWithoutExport(t, 1, func(t *testing.T, d testDir) {
		d.table.release(d.id)
		if _, err := d.restart().read(0, 4096); !errors.Is(err, dfserr.ErrBadHandle) {
			t.Errorf("got %v", err)
		}
	})
}

// A worker of release 0.5.0 saves no pages.
func TestListingAfterACrash(t *testing.T) {
	d := newTestDir(t, pageEntries+100)
	old := d.rest(0, 4096)
	for range 2 { // the second crash loses the cookies of an inherited handle
		cookies := []int64{old[dots].cookie, old[50].cookie, old[len(old)-1].cookie}
		d = d.crash().restart()
		d.wantEIO(append(cookies, 1, dots)...)
		d = d.restart()
		d.wantEIO(append(cookies, 1, dots)...)
		all := d.rest(0, 32<<10)
		if !slices.Equal(namesOf(all), namesOf(old)) {
			t.Fatalf("the rewound handle lists %d names of %d", len(all), len(old))
		}
		for _, d := range []testDir{d, d.restart()} {
			d.wantEIO(append(cookies, all[len(all)-1].cookie+1)...)
			for _, i := range []int{0, 50} {
				if got := d.rest(all[i].cookie, 4096); !slices.Equal(got, all[i+1:]) {
					t.Errorf("after entry %d: %d entries, want %d", i, len(got), len(all)-i-1)
				}
			}
		}
		old = all
	}
	if got := d.reopen().rest(0, 4096); got[dots].cookie != dots+1 {
		t.Errorf("a handle that was opened after the crash has the cookie %d", got[dots].cookie)
	}
}

// Version 1 of the encoding. Handle 7 has listed the names 00000000 to 00000002, and handle 8 has
// not been read.
const (
	storedCursors       = "0100020701481ad27df119e1b1020101020300083030303030303032015012ac29ca97958e01f24de5e95857036838a63eea68159b26261e8855082bf7ff0100080000"
	storedSharedCursors = "010002070008000171150f7bd6fb0512010180eeb099e1ac85ef420300083030303030303032002b90c00337adcb9501916d714dc309b46547726801c375049b53b0e6b4b02d1395"
	storedSharedCookie  = 4818312179485521665
)

func fromHex(t testing.TB, s string) []byte {
	b, err := hex.DecodeString(s)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestStoredCursors(t *testing.T) {
	for _, c := range []struct {
		stored string
		export bool
		cookie int64 // of the first name
	}{{storedCursors, false, dots + 1}, {storedSharedCursors, true, storedSharedCookie}} {
		d := newTestDirIn(t, newDirTable(c.export), 3)
		if got := d.rest(0, 4096)[dots].cookie; got != c.cookie {
			t.Errorf("export=%v: the first name has the cookie %d, and had %d", c.export, got, c.cookie)
		}
		d = d.restored(fromHex(t, c.stored))
		d.remove(listed{name: "00000000"})
		for _, h := range []struct {
			id   fuse.HandleID
			from int64
		}{{7, c.cookie}, {8, dots}} {
			d.id = h.id
			if got := namesOf(d.rest(h.from, 4096)); !slices.Equal(got, d.names) {
				t.Errorf("export=%v: handle %d lists %q", c.export, h.id, got)
			}
		}
	}
}

// A table that cannot be restored is like one after a crash.
func TestDamagedCursors(t *testing.T) {
	good := fromHex(t, storedCursors)
	damaged := [][]byte{append(slices.Clone(good), 0), append([]byte{cursorsVersion + 1}, good[1:]...), fromHex(t, storedSharedCursors)}
	for n := 1; n < len(good); n++ {
		damaged = append(damaged, good[:n])
	}
	for _, saved := range damaged {
		d := newTestDir(t, 3)
		if err := d.table.restore(saved); !errors.Is(err, dfserr.ErrFormat) {
			t.Errorf("restoring %x: %v", saved, err)
		}
		d.id = 7
		d.wantEIO(dots + 1)
	}
}

// FuzzRestoreCursors checks that no data makes restore, or a later READDIR, panic or hang.
func FuzzRestoreCursors(f *testing.F) {
	f.Add(fromHex(f, storedCursors), false, int64(dots+1))
	f.Add(fromHex(f, storedSharedCursors), true, int64(storedSharedCookie))
	f.Fuzz(func(t *testing.T, saved []byte, export bool, cookie int64) {
		d := newTestDirIn(t, newDirTable(export), 3)
		if d.table.restore(saved) != nil {
			return
		}
		d.id = 7
		for _, cookie := range []int64{max(cookie, 0), 1, 0} {
			_, _ = d.read(cookie, 4096) // any result is acceptable
		}
		d.table.save()
	})
}

// BenchmarkRestartCursors saves and restores 1,000 directories that are being listed.
func BenchmarkRestartCursors(b *testing.B) {
	for _, names := range []int{100, pageEntries} {
		b.Run(fmt.Sprint(names, " names"), func(b *testing.B) {
			table, backend := newDirTable(false), newTestDir(nil, names).listBackend
			for handle := range fuse.HandleID(1000) {
				table.open(handle)
				if err := table.read(b.Context(), handle, listerOf(backend, client.Caller{}, 1), 0, &dirReply{data: make([]byte, 0, 4096)}); err != nil {
					b.Fatal(err)
				}
			}
			var saved []byte
			for b.Loop() {
				saved = table.save()
				if err := newDirTable(false).restore(saved); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(saved)), "saved-bytes")
		})
	}
}
