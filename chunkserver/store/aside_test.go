package store

import (
	"slices"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// everAside probes the disks for some time, and reports whether the first was out of service.
func everAside(s *Store, span time.Duration) (aside bool) {
	for range span / time.Second {
		s.ProbeDisks()
		aside = aside || s.Usage()[0].Failed != nil
		time.Sleep(time.Second)
	}
	return aside
}

func TestWhichPausesSetADiskAside(t *testing.T) {
	for name, tc := range map[string]struct {
		pauses [2]time.Duration
		want   bool
	}{
		"one disk hangs":          {[2]time.Duration{35 * time.Second, 0}, true},
		"a spin-up":               {[2]time.Duration{25 * time.Second, 0}, false},
		"a common pause":          {[2]time.Duration{80 * time.Second, time.Minute}, false},
		"only the other recovers": {[2]time.Duration{100 * time.Second, time.Minute}, true},
	} {
		bubble.Test(t, func(t *testing.T) {
			devices := []*vfstest.HardDisk{vfstest.NewHardDisk(formatted(t, vfstest.NewMem())), vfstest.NewHardDisk(vfstest.NewMem())}
			disks := []Disk{{Name: "first", FS: devices[0]}, {Name: "second", FS: devices[1]}}
			must(t, Format(disks[1], Identity{testCluster, testServer, 2}))
			s, err := Open(t.Context(), disks, testOptions())
			must(t, err)
			defer s.Kill()
			for i, d := range devices {
				d.Hang(vfstest.OpSync)
				time.AfterFunc(tc.pauses[i], d.Resume)
			}
			if got := everAside(s, 2*time.Minute); got != tc.want {
				t.Errorf("%s: the disk was set aside: %v", name, got)
			}
		})
	}
}

func TestLastDiskIsNotSetAside(t *testing.T) {
	withBadDisk(t, func(t *testing.T, s *Store, bad *vfstest.HardDisk) {
		s.disks[1].failure.Store(new(error(dfserr.ErrDiskFailed)))
		if bad.Hang(vfstest.OpSync); everAside(s, 2*AsideAfter) {
			t.Error("the disk was set aside, although no other works")
		}
	})
}

func TestDiskReturnsFromBeingSetAside(t *testing.T) {
	withBadDisk(t, func(t *testing.T, s *Store, bad *vfstest.HardDisk) {
		for id := range dfs.ChunkID(2) { // one on each disk
			_, err := s.Create(1+id, 1)
			must(t, err)
		}
		bad.Hang(vfstest.OpSync)
		if everAside(s, 2*AsideAfter); !slices.Equal(s.OnDisksAside(), []dfs.ChunkID{1}) {
			t.Errorf("the chunks %v are set aside", s.OnDisksAside())
		}
		if must(t, s.PersistMasterIndex(7)); s.MinMasterIndex() != 7 {
			t.Error("the disk holds back the index by which the leader finds stale disks")
		}
		bad.Resume()
		everAside(s, 2*AsideAfter)
		must(t, s.Usage()[0].Failed)
		if len(s.OnDisksAside()) > 0 || s.LostLogs() != 1 {
			t.Errorf("the chunks %v are still set aside, and the report was outdated %d times", s.OnDisksAside(), s.LostLogs())
		}
	})
}

// The leader must not conclude that the replicas on such a disk are gone for good.
func TestDiskAsideAtTheStartIsAbsent(t *testing.T) {
	opts := testOptions()
	opts.Aside = &Aside{why: map[string]error{"hung": errAside("hung")}}
	s, err := Open(t.Context(), []Disk{{Name: "hung"}, {Name: "good", FS: formatted(t, vfstest.NewMem())}}, opts)
	must(t, err)
	defer s.Kill()
	if s.MarkStaleDisks(Expected{Rejoined: true}); s.DisksPresent() {
		t.Error("all disks count as present")
	}
}

func TestWhichDisksWork(t *testing.T) {
	failed := formatted(t, vfstest.NewMem())
	must(t, vfs.WriteFile(failed, failedFile, nil, 0o644))
	broken := vfstest.NewInject(formatted(t, vfstest.NewMem()))
	broken.FailNthOf(0, func(op vfstest.Op) bool { return op.Kind == vfstest.OpSync }, vfstest.Fault{})
	for name, fsys := range map[string]vfs.FS{
		"healthy": formatted(t, vfstest.NewMem()), "unformatted": vfstest.NewMem(), "failed": failed, "broken": broken,
	} {
		if got := works(Disk{Name: name, FS: fsys}); got != (name == "healthy") {
			t.Errorf("the %s disk works: %v", name, got)
		}
	}
}
