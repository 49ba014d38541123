package store

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// faultyDisk returns a formatted disk whose operations get the faults that choose returns.
func faultyDisk(t *testing.T, name string, choose func(vfstest.Op) *vfstest.Fault) Disk {
	fsys := vfstest.NewInject(formatted(t, vfstest.NewMem()))
	fsys.SetFaults(choose)
	return Disk{Name: name, FS: fsys}
}

// pause returns a fault that delays an operation.
func pause(span time.Duration) *vfstest.Fault {
	over := make(chan struct{})
	time.AfterFunc(span, func() { close(over) })
	return &vfstest.Fault{Hang: over}
}

// slowListing makes the listing of a disk take more than four minutes.
func slowListing(op vfstest.Op) *vfstest.Fault {
	if op.Kind == vfstest.OpReadDir {
		return pause(time.Second)
	}
	return nil
}

func wantUnlocked(t *testing.T, d Disk) {
	t.Helper()
	unlock, err := lockDisk(d)
	must(t, err)
	must(t, unlock.Close())
}

// The step still runs when the probes of its disk have returned.
func TestStepThatEndsLate(t *testing.T) {
	for _, result := range []error{nil, dfserr.ErrDiskFailed} {
		bubble.Test(t, func(t *testing.T) {
			bad := vfstest.NewHardDisk(formatted(t, vfstest.NewMem()))
			disks := []Disk{{Name: "bad", FS: bad}, {Name: "good", FS: formatted(t, vfstest.NewMem())}}
			bad.Hang(vfstest.OpSync)
			var aside Aside
			end, undone := make(chan struct{}), make(chan int, 1)
			usable, err := aside.Each(disks, func(i int) error {
				if i == 1 {
					return nil
				}
				<-end
				return result
			}, func(i int) { undone <- i })
			must(t, err)
			began := time.Now()
			if _, err := aside.Probe(t.Context(), disks); err != nil || time.Since(began) > 0 {
				t.Errorf("the next probe has waited %v: %v", time.Since(began), err)
			}
			bad.Resume()
			if time.Sleep(time.Minute); !slices.Equal(usable, []int{1}) || aside.Returned() || len(undone) > 0 {
				t.Errorf("while the step runs, %v are usable, Returned is %v, and %d are undone", usable, aside.Returned(), len(undone))
			}
			close(end)
			if time.Sleep(time.Minute); !aside.Returned() || (len(undone) > 0) != (result == nil) {
				t.Errorf("after the result %v, Returned is %v, and %d are undone", result, aside.Returned(), len(undone))
			}
		})
	}
}

func TestProbeCanBeInterrupted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		bad := vfstest.NewHardDisk(formatted(t, vfstest.NewMem()))
		bad.Hang(vfstest.OpSync)
		defer bad.Resume()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := new(Aside).Probe(ctx, []Disk{{Name: "bad", FS: bad}, {Name: "good", FS: formatted(t, vfstest.NewMem())}})
		wantErr(t, err, context.DeadlineExceeded)
	})
}

// A listing that has only the packs left does not notice that Open has returned, and succeeds.
func TestListingThatSucceedsLateUnlocks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		resumed := make(chan struct{})
		bad := faultyDisk(t, "bad", func(op vfstest.Op) *vfstest.Fault {
			if op.Name == packsDir || op.Name == probeFile {
				return &vfstest.Fault{Hang: resumed}
			}
			return nil
		})
		s, err := Open(t.Context(), []Disk{bad, {Name: "good", FS: formatted(t, vfstest.NewMem())}}, testOptions())
		must(t, err)
		defer s.Kill()
		close(resumed)
		time.Sleep(time.Second)
		wantUnlocked(t, bad)
	})
}

// When the lock is refused, one disk is listed, one is being listed, and one has failed.
func TestRefusedDiskEndsOpenAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		taken := faultyDisk(t, "taken", nil)
		_, err := lockDisk(taken)
		must(t, err)
		onLock := func(fault *vfstest.Fault) func(vfstest.Op) *vfstest.Fault {
			return func(op vfstest.Op) *vfstest.Fault {
				return map[vfstest.OpKind]*vfstest.Fault{vfstest.OpLock: fault}[op.Kind]
			}
		}
		taken.FS.(*vfstest.Inject).SetFaults(onLock(pause(time.Second)))
		disks := []Disk{faultyDisk(t, "listed", nil), faultyDisk(t, "slow", slowListing), taken, faultyDisk(t, "broken", onLock(&vfstest.Fault{}))}
		began := time.Now()
		_, err = Open(t.Context(), disks, testOptions())
		if wantErr(t, err, dfserr.ErrInUse); time.Since(began) > time.Minute {
			t.Errorf("Open has returned after %v", time.Since(began))
		}
		wantUnlocked(t, disks[0])
		wantUnlocked(t, disks[1])
	})
}

// Without its capacity a disk would get too small a reserve.
func TestDiskFailsWhileAnotherIsListed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		bad := faultyDisk(t, "bad", func(op vfstest.Op) *vfstest.Fault {
			if op.Kind == vfstest.OpUsage {
				return &vfstest.Fault{}
			}
			return nil
		})
		s, err := Open(t.Context(), []Disk{bad, faultyDisk(t, "slow", slowListing)}, Options{})
		must(t, err)
		defer s.Kill()
		if len(s.unopened) != 1 || s.unopened[0].Name != "bad" {
			t.Errorf("the store does without %+v", s.unopened)
		}
	})
}

func TestOpenWritesNothingToAFailedDisk(t *testing.T) {
	fsys := vfstest.NewInject(formatted(t, vfstest.NewMem()))
	s := openStore(t, fsys, testOptions())
	must(t, errors.Join(s.disks[0].markLog(tornDir, testChunk), s.PersistBootID(), s.Close()))
	must(t, vfs.WriteFile(fsys, failedFile, []byte("I/O error\n"), 0o644))
	fsys.Record()
	openStore(t, fsys, testOptions()).RecallTorn()
	if slices.ContainsFunc(fsys.Log(), func(op vfstest.Op) bool { return op.Kind.Mutates() && op.Name != lockFile }) {
		t.Errorf("the disk has had these operations:\n%s", fsys.LogText())
	}
}

// unknownBoot is a disk of a machine that does not tell its boot id.
type unknownBoot struct{ vfs.FS }

func (unknownBoot) Boot() string { return "" }

func TestUnknownBootCountsAsReboot(t *testing.T) {
	if !openStore(t, unknownBoot{formatted(t, vfstest.NewMem())}, testOptions()).Rebooted() {
		t.Error("the store rules out a reboot")
	}
}

// The disk is as release 0.5.0 leaves it, and hangs when the store raises its layout version.
func TestFragmentsOnAHungDiskRaiseTheLevel(t *testing.T) {
	withBadDisk(t, func(t *testing.T, s *Store, bad *vfstest.HardDisk) {
		must(t, storeFragment(s, testStripe, 5, fill(1, dfs.BlockSize), false))
		d := replica(t, s, testStripe).onDisk()
		must(t, s.Close())
		must(t, vfs.WriteFile(bad, identityFile, Identity{testCluster, testServer, d.id}.encode(filesLayout), 0o644))
		bad.Hang(vfstest.OpSync)
		defer time.AfterFunc(time.Hour, bad.Resume).Stop()
		began := time.Now()
		s = openStore(t, bad, testOptions())
		if took := time.Since(began); d.Name != "bad" || took > time.Minute || s.MasterLevel() != dfs.LevelPolicies {
			t.Errorf("the store has opened the disk %s after %v, with the level %d", d.Name, took, s.MasterLevel())
		}
	})
}

// The first marked log shows that the disk hangs, so the store does not try the second.
func TestMarksOfLogsOnAHungDiskStay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		bad := vfstest.NewHardDisk(formatted(t, vfstest.NewMem()))
		s := openStore(t, bad, testOptions())
		for id := range dfs.ChunkID(2) {
			_, err := s.Create(1+id, 1)
			must(t, err)
		}
		must(t, s.Close())
		good := &disk{Disk: Disk{Name: "good", FS: formatted(t, vfstest.NewMem())}} // the logs have moved from here
		must(t, errors.Join(good.markLog(lostDir, 1), good.markLog(lostDir, 2)))
		s, err := Open(t.Context(), []Disk{{Name: "bad", FS: bad}, good.Disk}, testOptions())
		must(t, err)
		defer s.Kill()
		bad.Hang(vfstest.OpOpen)
		defer bad.Resume()
		if found, marks := s.FindLost(), good.listMarks(lostDir); len(found) != 2 || len(marks) != 2 {
			t.Errorf("the store reports %v, and has kept the marks %v", found, marks)
		}
	})
}

func TestBareDirectoryThatHangsIsNotPresent(t *testing.T) {
	for name, tc := range map[string]struct {
		marked   bool
		expected dfs.Index
	}{
		"an earlier process has marked it": {marked: true},
		"it is behind":                     {expected: 5},
	} {
		bubble.Test(t, func(t *testing.T) {
			bad := vfstest.NewHardDisk(formatted(t, vfstest.NewMem()))
			if tc.marked {
				must(t, vfs.WriteFile(bad, unmountedFile, nil, 0o644))
			}
			s, err := Open(t.Context(), []Disk{{Name: "bad", FS: bad, Unmounted: true}}, testOptions())
			must(t, err)
			defer s.Kill()
			bad.Hang(vfstest.OpStat, vfstest.OpSync)
			defer bad.Resume()
			defer time.AfterFunc(time.Hour, bad.Resume).Stop()
			began := time.Now()
			if s.MarkStaleDisks(Expected{Index: tc.expected}); s.DisksPresent() || time.Since(began) > time.Minute {
				t.Errorf("%s: DisksPresent is %v after %v", name, s.DisksPresent(), time.Since(began))
			}
		})
	}
}

func TestSyncDisksSucceedsOnlyIfAllAreSynced(t *testing.T) {
	withBadDisk(t, func(t *testing.T, s *Store, bad *vfstest.HardDisk) {
		bad.Hang(vfstest.OpSync)
		time.AfterFunc(AsideAfter/2, bad.Resume)
		began := time.Now()
		if err := s.SyncDisks(t.Context()); err != nil || time.Since(began) < AsideAfter/2 {
			t.Errorf("the sync of a slow disk has ended after %v with %v", time.Since(began), err)
		}
		bad.Hang(vfstest.OpSync)
		everAside(s, 3*AsideAfter)
		wantErr(t, s.SyncDisks(t.Context()), dfserr.ErrDiskFailed)
	})
}

// A second sync could succeed without the data being on the disk.
func TestSyncDisksMarksADiskThatFails(t *testing.T) {
	fsys := vfstest.NewInject(formatted(t, vfstest.NewMem()))
	s := openStore(t, fsys, testOptions())
	fsys.FailNthOf(0, func(op vfstest.Op) bool { return op.Kind == vfstest.OpSyncAll }, vfstest.Fault{})
	if err := s.SyncDisks(t.Context()); err == nil || !s.HasFailedDisk() {
		t.Errorf("the sync returns %v, and the store has %+v", err, s.Usage())
	}
}
