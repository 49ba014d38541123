package store

import (
	"errors"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// lateListing is a disk whose listing stops for two minutes. The given calls hang meanwhile.
type lateListing struct {
	*vfstest.HardDisk
	hang []vfstest.OpKind
}

func (d lateListing) ReadDir(name string) ([]fs.DirEntry, error) {
	if name == chunksDir+"/80" {
		d.Hang(d.hang...)
		time.Sleep(2 * time.Minute)
		d.Resume()
	}
	return d.HardDisk.ReadDir(name)
}

func TestStartOpensDirectories(t *testing.T) {
	for name, tc := range map[string]struct {
		alone        bool
		takes        time.Duration
		fails        error
		hung, failed bool
		want         error
	}{
		"a spin-up":           {takes: 20 * time.Second},
		"it hangs":            {takes: time.Hour, hung: true, failed: true},
		"it hangs, and fails": {takes: time.Hour, fails: dfserr.ErrDiskFailed, hung: true, failed: true},
		"it fails":            {takes: 20 * time.Second, fails: dfserr.ErrDiskFailed, failed: true},
		"it is misconfigured": {fails: dfserr.ErrInUse, want: dfserr.ErrInUse},
		"it is not writable":  {fails: dfserr.ErrPermission, failed: true},
		"the only disk hangs": {alone: true, takes: time.Hour},
		"the only disk fails": {alone: true, fails: dfserr.ErrDiskFailed, want: dfserr.ErrDiskFailed},
	} {
		bubble.Test(t, func(t *testing.T) {
			aside := Aside{Open: func(name string) (Disk, error) {
				time.Sleep(tc.takes)
				return Disk{Name: name, FS: formatted(t, vfstest.NewMem())}, tc.fails
			}}
			disks := []Disk{{Name: "bad"}}
			if !tc.alone {
				disks = append(disks, Disk{Name: "good", FS: formatted(t, vfstest.NewMem())})
			}
			began := time.Now()
			disks, err := aside.Probe(t.Context(), disks)
			if !errors.Is(err, tc.want) || !tc.alone && time.Since(began) > AsideAfter {
				t.Errorf("%s: the probe ends after %v with %v", name, time.Since(began), err)
			}
			if err != nil {
				return
			}
			s, err := Open(t.Context(), disks, Options{Aside: &aside})
			must(t, err)
			defer s.Kill()
			early := aside.Returned()
			if time.Sleep(2 * tc.takes); s.HasFailedDisk() != tc.failed || early || aside.Returned() != tc.hung {
				t.Errorf("%s: the store has %+v, and Returned was %v and %v", name, s.Usage(), early, aside.Returned())
			}
		})
	}
}

// The mark may be that of a log that has moved to the other disk.
func TestMarksStayWhileADiskIsAside(t *testing.T) {
	fsys := formatted(t, vfstest.NewMem())
	good := &disk{Disk: Disk{Name: "good", FS: fsys}}
	must(t, good.markLog(tornDir, testChunk))
	for _, disks := range [][]Disk{{good.Disk, {Name: "hung"}}, {good.Disk}} {
		s, err := Open(t.Context(), disks, Options{Aside: &Aside{why: map[string]error{"hung": errAside("hung")}}})
		must(t, err)
		s.RecallTorn()
		must(t, s.Close())
		if marks := good.listMarks(tornDir); len(marks) != len(disks)-1 {
			t.Errorf("with %d disks, the marks %v are left", len(disks), marks)
		}
	}
}

// A failed disk takes no probe that could show the hang.
func TestLogWithLostPiecesOnHungDiskIsNotWhole(t *testing.T) {
	for _, failed := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			bad := vfstest.NewHardDisk(formatted(t, vfstest.NewMem()))
			s := openStore(t, bad, testOptions())
			const marks = 20 // a wait for each would outlast the hang
			for id := range dfs.ChunkID(marks) {
				r, err := s.Create(id+1, 1)
				must(t, err)
				must(t, r.onDisk().markLost(r.id))
			}
			must(t, s.Close())
			if failed {
				must(t, vfs.WriteFile(bad, failedFile, []byte("I/O error\n"), 0o644))
			}
			s = openStore(t, bad, testOptions())
			bad.Hang(vfstest.OpOpen)
			time.AfterFunc(time.Minute, bad.Resume)
			if found := s.FindLost(); len(found) != marks || !s.AnyHung() {
				t.Errorf("failed=%v: the store reports %v, and a hung disk: %v", failed, found, s.AnyHung())
			}
			if time.Sleep(2 * time.Minute); s.AnyHung() {
				t.Errorf("failed=%v: the disk still counts as hung", failed)
			}
			s.Kill()
		})
	}
}

func TestDiskHangsWhileItIsListed(t *testing.T) {
	device := []vfstest.OpKind{vfstest.OpSync, vfstest.OpRead}
	for name, tc := range map[string]struct {
		late   []string
		hang   []vfstest.OpKind
		failed bool
		want   []string
	}{
		"one disk hangs":      {late: []string{"a"}, hang: device, want: []string{"a"}},
		"a failed disk hangs": {late: []string{"a"}, hang: device, failed: true, want: []string{"a"}},
		"a large directory":   {late: []string{"a"}},
		"all disks pause":     {late: []string{"a", "b"}, hang: device},
	} {
		bubble.Test(t, func(t *testing.T) {
			var disks []Disk
			for i, name := range []string{"a", "b"} {
				d := Disk{Name: name, FS: vfstest.NewMem()}
				must(t, Format(d, Identity{Cluster: 1, Server: 1, Disk: uint64(i + 1)}))
				if slices.Contains(tc.late, name) {
					if tc.failed {
						must(t, vfs.WriteFile(d.FS, failedFile, []byte("I/O error\n"), 0o644))
					}
					d.FS = lateListing{vfstest.NewHardDisk(d.FS), tc.hang}
				}
				disks = append(disks, d)
			}
			var aside Aside
			began := time.Now()
			s, err := Open(t.Context(), disks, Options{Aside: &aside})
			must(t, err)
			if took := time.Since(began); tc.want != nil && took > time.Minute {
				t.Errorf("%s: the store has opened after %v", name, took)
			}
			if !slices.Equal(aside.Names, tc.want) || len(s.unopened) != len(tc.want) || aside.Returned() {
				t.Errorf("%s: the disks %v are set aside, and have returned: %v", name, aside.Names, aside.Returned())
			}
			if time.Sleep(2 * time.Minute); aside.Returned() != (tc.want != nil) {
				t.Errorf("%s: Returned is %v in the end", name, aside.Returned())
			}
			must(t, s.Close())
			unlock, err := lockDisk(disks[0])
			must(t, err)
			must(t, unlock.Close())
		})
	}
}

// The kernel makes a file system read-only after an error.
func TestStoreOpensBesideADamagedDisk(t *testing.T) {
	refusing := func(cause error) vfs.FS {
		fsys := vfstest.NewInject(formatted(t, vfstest.NewMem()))
		fsys.FailNthOf(0, func(op vfstest.Op) bool { return op.Kind == vfstest.OpLock }, vfstest.Fault{Err: cause})
		return fsys
	}
	zeroed := formatted(t, vfstest.NewMem())
	must(t, vfs.WriteFile(zeroed, identityFile, make([]byte, 100), 0o644))
	for name, tc := range map[string]struct {
		fsys vfs.FS
		want error
	}{
		"read-only":       {refusing(syscall.EROFS), nil},
		"zeroed identity": {zeroed, nil},
		"another owner":   {refusing(fs.ErrPermission), nil}, // as a bare mount point has
		"another process": {refusing(vfs.ErrLocked), dfserr.ErrInUse},
	} {
		s, err := Open(t.Context(), []Disk{{Name: name, FS: tc.fsys}, {Name: "good", FS: formatted(t, vfstest.NewMem())}}, Options{})
		if !errors.Is(err, tc.want) || err == nil && !s.HasFailedDisk() {
			t.Errorf("%s: the disk does not count as failed, or the error is wrong: %v", name, err)
		}
		if err == nil {
			s.Kill()
		}
	}
}

func TestProbeWritesToADiskThatAwaitsItsFormat(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		empty, foreign := vfstest.NewHardDisk(vfstest.NewMem()), vfstest.NewHardDisk(vfstest.NewMem())
		must(t, vfs.WriteFile(foreign, "photo", nil, 0o644))
		empty.Hang(vfstest.OpSync)
		foreign.Hang(vfstest.OpSync)
		var aside Aside
		disks := []Disk{{Name: "empty", FS: empty}, {Name: "foreign", FS: foreign}, {Name: "good", FS: formatted(t, vfstest.NewMem())}}
		_, err := aside.Probe(t.Context(), disks)
		empty.Resume()
		foreign.Resume()
		if must(t, err); !slices.Equal(aside.Names, []string{"empty"}) {
			t.Errorf("the disks %v are set aside", aside.Names)
		}
		synctest.Wait()
		must(t, Format(disks[0], Identity{Cluster: 1, Server: 1, Disk: 1}))
	})
}

func TestLongStepNamesItsDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log strings.Builder
		aside := Aside{Logger: hclog.New(&hclog.LoggerOptions{Output: &log})}
		var disks []Disk
		for _, name := range []string{"quick", "stuck", "done"} {
			disks = append(disks, Disk{Name: name, FS: formatted(t, vfstest.NewMem())})
		}
		_, err := aside.Each(disks, func(i int) error {
			time.Sleep(time.Duration(i%2) * 150 * time.Second)
			return nil
		}, nil)
		if must(t, err); strings.Count(log.String(), "\n") != 2 || strings.Count(log.String(), `["stuck"]`) != 2 {
			t.Errorf("the log is:\n%s", log.String())
		}
	})
}
