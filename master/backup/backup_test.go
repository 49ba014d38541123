package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

func header(index dfs.Index) Header {
	return Header{Cluster: 0x123456789abcdef, Index: index, Time: time.Date(2026, 12, 21, 7, 43, 39, 0, time.UTC), Software: "1.2 beta"}
}

func stateOf(text string) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	}
}

// noise returns n bytes that cannot be compressed.
func noise(n int) string {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // it never fails
	return string(b)
}

func encode(t *testing.T, h Header, state string) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := Write(&b, h, stateOf(state)); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func openBytes(b []byte) (*File, error) { return Open(bytes.NewReader(b), int64(len(b))) }

func TestGoldenFormat(t *testing.T) {
	h := header(7)
	h.Uncompressed = true
	got := encode(t, h, "state")
	want := "dfs backup\nformat 1\ncluster 0123456789abcdef\nindex 7\ntime 2026-12-21T07:43:39Z\nsoftware 1.2-beta\ncrc d5084d98\nstate\nend 0000000000000073 12e66572\n"
	if string(got) != want {
		t.Errorf("a backup is\n%q, want\n%q", got, want)
	}
	f, err := openBytes(got)
	if err != nil {
		t.Fatal(err)
	}
	state, err := io.ReadAll(f.State())
	if err != nil || string(state) != "state" || f.Cluster != 0x123456789abcdef || f.Index != 7 || !f.Time.Equal(header(7).Time) {
		t.Errorf("it comes back as %+v with %q, %v", f.Header, state, err)
	}
}

func TestDamageIsFound(t *testing.T) {
	whole := encode(t, header(7), strings.Repeat("state ", 20))
	for n := range whole {
		if _, err := openBytes(whole[:n]); !errors.Is(err, dfserr.ErrCorrupt) && !errors.Is(err, dfserr.ErrFormat) {
			t.Fatalf("cut off after %d of %d bytes: %v", n, len(whole), err)
		}
		for bit := range 8 {
			b := bytes.Clone(whole)
			b[n] ^= 1 << bit
			if _, err := openBytes(b); !errors.Is(err, dfserr.ErrCorrupt) && !errors.Is(err, dfserr.ErrFormat) {
				t.Fatalf("bit %d of byte %d flipped: %v", bit, n, err)
			}
		}
	}
	if _, err := openBytes(append(bytes.Clone(whole), 'x')); !errors.Is(err, dfserr.ErrCorrupt) {
		t.Errorf("with a byte too many: %v", err)
	}
}

func TestWhatIsNoBackupIsNamed(t *testing.T) {
	newer := bytes.Replace(encode(t, header(7), "state"), []byte("format 2"), []byte("format 3"), 1)
	for _, c := range []struct{ name, content, want string }{
		{"empty", "", "empty"},
		{"text", "hello", "not a dfs master backup"},
		{"gzip", "\x1f\x8b\x08", "gzip: decompress"},
		{"newer", string(newer), "format 3, but this version of dfs supports 1 and 2"},
	} {
		if _, err := openBytes([]byte(c.content)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

func exists(fsys vfs.FS, name string) bool {
	_, err := fsys.Stat(name)
	return err == nil
}

// checkPut expects of a disk that name holds nothing, what was there before, or the whole new
// backup.
func checkPut(t *testing.T, when string, fsys vfs.FS, done bool) {
	t.Helper()
	b, err := vfs.ReadFile(fsys, "b", 1<<20)
	if errors.Is(err, fs.ErrNotExist) && !done {
		return
	}
	if err != nil {
		t.Fatalf("%s: %v", when, err)
	}
	if _, err := openBytes(b); err != nil {
		t.Fatalf("%s: there is a backup that is none: %v", when, err)
	}
}

func TestPutFailsAtEveryOperation(t *testing.T) {
	write := func(w io.Writer) error { return Write(w, header(7), stateOf("state")) }
	for _, fault := range []vfstest.Fault{{}, {Err: vfstest.NoSpace, Short: true}} {
		for n := 0; ; n++ {
			disk := vfstest.NewMem()
			in := vfstest.NewInject(disk)
			in.FailNth(n, fault)
			_, err := Put(in, "b", false, write)
			if in.Fired() == 0 {
				if err != nil {
					t.Fatal(err)
				}
				break
			}
			when := fmt.Sprintf("operation %d failed (%v)", n, err)
			checkPut(t, when, disk, err == nil)
			in.SetFaults(nil)
			if _, err := Put(in, "b", true, write); err != nil {
				t.Fatalf("%s, and then: %v", when, err)
			}
			if exists(disk, "b"+PartSuffix) {
				t.Fatalf("%s, and a part is left", when)
			}
		}
	}
}

func TestPutCrashesAfterEveryOperation(t *testing.T) {
	write := func(w io.Writer) error { return Write(w, header(7), stateOf(noise(1800))) }
	for n := 0; ; n++ {
		disk := vfstest.NewCrashable()
		in := vfstest.NewInject(disk)
		in.FailNthOf(n, func(op vfstest.Op) bool { return op.Kind.Mutates() }, vfstest.Fault{Dead: true, Apply: n%2 == 0, Short: true})
		_, err := Put(in, "b", false, write)
		done := in.Fired() == 0
		if done && err != nil {
			t.Fatal(err)
		}
		after := disk.Crash(rand.New(rand.NewPCG(1, uint64(n))))
		checkPut(t, fmt.Sprintf("power lost after operation %d", n), after, done)
		if _, err := Put(after, "b", true, write); err != nil {
			t.Fatalf("after a crash at operation %d: %v", n, err)
		}
		if done {
			return
		}
	}
}

func TestPutKeepsWhatIsThere(t *testing.T) {
	disk := vfstest.NewMem()
	write := func(w io.Writer) error { return Write(w, header(7), stateOf("new")) }
	if err := vfs.WriteFile(disk, "b", []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Put(disk, "b", false, write); !errors.Is(err, dfserr.ErrExist) {
		t.Errorf("over an existing file: %v", err)
	}
	boom := errors.New("boom")
	if _, err := Put(disk, "b", true, func(w io.Writer) error {
		_, err := w.Write([]byte("half"))
		return errors.Join(err, boom)
	}); !errors.Is(err, boom) {
		t.Errorf("the writer's error comes out as %v", err)
	}
	if _, err := Put(disk, "b", true, stateOf("cut off")); !errors.Is(err, dfserr.ErrFormat) {
		t.Errorf("a stream that is no backup: %v", err)
	}
	if b, err := vfs.ReadFile(disk, "b", 100); err != nil || string(b) != "old" {
		t.Errorf("the old file holds %q, %v", b, err)
	}
	// While one writes, another is refused, and harms nothing.
	_, err := Put(disk, "b", true, func(w io.Writer) error {
		if _, err := Put(disk, "b", true, write); !errors.Is(err, dfserr.ErrInUse) {
			t.Errorf("two at once: %v", err)
		}
		return write(w)
	})
	if err != nil {
		t.Error(err)
	}
}

func TestKeeper(t *testing.T) {
	disk := vfstest.NewMem()
	k := &Keeper{FS: disk, Cluster: header(1).Cluster, Keep: 3}
	foreign := []string{
		"notes.txt", "dfs-0123456789abcdef-1.backup",
		nameOf(0xbad, 1, header(1).Time),                      // another cluster's
		nameOf(k.Cluster, 1, header(1).Time) + ".old",         // a person's
		"x" + nameOf(k.Cluster, 1, header(1).Time),            // too
		strings.ToUpper(nameOf(k.Cluster, 1, header(1).Time)), // too
	}
	for _, name := range foreign {
		if err := vfs.WriteFile(disk, name, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	left := nameOf(k.Cluster, 2, header(1).Time) + PartSuffix // of a master that was killed
	if err := vfs.WriteFile(disk, left, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for i := range dfs.Index(7) {
		h := header(10 + i)
		h.Time = h.Time.Add(-time.Duration(i) * time.Hour) // the clock goes back
		if _, err := k.Add(h, stateOf("state")); err != nil {
			t.Fatal(err)
		}
	}
	list, err := k.List()
	if err != nil || len(list) != 3 || list[0].Index != 14 || list[2].Index != 16 {
		t.Errorf("there are %v, %v", list, err)
	}
	for _, name := range foreign {
		if !exists(disk, name) {
			t.Errorf("%s was removed", name)
		}
	}
	if exists(disk, left) {
		t.Error("the part of an attempt that was cut short is left")
	}
	if _, err := k.Add(header(20), func(io.Writer) error { return os.ErrDeadlineExceeded }); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a state that cannot be read: %v", err)
	}
	if after, err := k.List(); err != nil || len(after) != 3 {
		t.Errorf("after a failure there are %v, %v", after, err)
	}
}

// TestKeeperKeepsDays takes a backup every hour for two months, with the clock wrong by a year for
// some weeks. One backup of each of the last days must remain.
func TestKeeperKeepsDays(t *testing.T) {
	const year = 365 * 24 * time.Hour
	k := &Keeper{Cluster: header(1).Cluster, Keep: 24, Days: 28}
	for name, wrong := range map[string]time.Duration{"right clock": 0, "clock ahead": year, "clock behind": -year} {
		t.Run(name, func(t *testing.T) {
			var list []Kept
			for hour := range dfs.Index(60 * 24) {
				at := header(1).Time.Add(time.Duration(hour) * (time.Hour + time.Second))
				if hour > 30*24 && hour < 50*24 {
					at = at.Add(wrong)
				}
				list = append(list, Kept{Index: hour, Time: at})
				extra := k.surplus(list)
				list = slices.DeleteFunc(list, func(one Kept) bool { return slices.Contains(extra, one) })
				has := func(from, to dfs.Index) bool { // hours ago
					return slices.ContainsFunc(list, func(one Kept) bool { return hour-one.Index >= from && hour-one.Index < to })
				}
				for age := range min(hour, 24) {
					if !has(age, age+1) {
						t.Fatalf("after %d hours the backup of %d hours ago is not there: %v", hour, age, list)
					}
				}
				for day := dfs.Index(1); day <= min(hour/24, 26); day++ { // each clock jump costs one daily backup
					if !has(day*24-24, day*24+24) {
						t.Fatalf("after %d hours there is none of %d days ago: %v", hour, day, list)
					}
				}
				if len(list) > 24+28 {
					t.Fatalf("after %d hours there are %d", hour, len(list))
				}
			}
		})
	}
	disk := vfstest.NewMem()
	k.FS = disk
	for hour := range dfs.Index(100) {
		if err := vfs.WriteFile(disk, nameOf(k.Cluster, hour, header(1).Time.Add(time.Duration(hour)*time.Hour)), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	h := header(100)
	h.Time = h.Time.Add(100 * time.Hour)
	if _, err := k.Add(h, stateOf("state")); err != nil {
		t.Fatal(err)
	}
	if list, err := k.List(); err != nil || len(list) != 24+4 || list[0].Index != 0 {
		t.Errorf("of 101 hours there are %d, %v: %v", len(list), err, list)
	}
}

// afterOpen is a disk on which something happens as soon as a file has been opened.
type afterOpen struct {
	vfs.FS
	then func()
}

func (a afterOpen) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := a.FS.OpenFile(name, flag, perm)
	a.then()
	return f, err
}

// TestPutJustAfterAnother: a backup that begins as another of the same name ends does not overwrite
// it.
func TestPutJustAfterAnother(t *testing.T) {
	disk := vfstest.NewMem()
	writing, goOn, first := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	go func() {
		_, err := Put(disk, "b", true, func(w io.Writer) error {
			close(writing)
			<-goOn
			return Write(w, header(1), stateOf("state"))
		})
		first <- err
	}()
	<-writing
	end := sync.OnceFunc(func() {
		close(goOn)
		if err := <-first; err != nil {
			t.Error(err)
		}
	})
	_, err := Put(afterOpen{disk, end}, "b", true, func(io.Writer) error { return errors.New("cut short") })
	if err == nil {
		t.Error("a backup that was cut short is taken for one")
	}
	end()
	checkPut(t, "after both", disk, true)
}

// TestKeeperOnAFullDisk: a new backup takes the place of old ones, but not of the last.
func TestKeeperOnAFullDisk(t *testing.T) {
	disk := vfstest.NewMem()
	k := &Keeper{FS: disk, Cluster: header(1).Cluster, Keep: 24}
	disk.SetCapacity(64 << 10)
	for i := range dfs.Index(9) {
		if _, err := k.Add(header(1+i), stateOf(noise(20_000))); err != nil {
			t.Fatalf("backup %d: %v", i, err)
		}
	}
	if _, err := k.Add(header(100), stateOf(noise(100_000))); !errors.Is(err, dfserr.ErrNoSpace) {
		t.Errorf("a backup that does not fit at all: %v", err)
	}
	if list, err := k.List(); err != nil || len(list) != 1 || list[0].Index != 9 {
		t.Errorf("there are %v, %v", list, err)
	}
}
