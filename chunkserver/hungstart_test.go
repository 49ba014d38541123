package chunkserver

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// usedDisk fills the disk of a server so that the next start has all its steps to do.
func usedDisk(w *world, disk vfs.FS) {
	st := w.nodes[0].srv().store()
	var errs []error
	for id := dfs.ChunkID(1); id <= 4; id++ { // the disks take turns
		_, err := st.Create(id, 100)
		errs = append(errs, err)
	}
	errs = append(errs, w.nodes[0].srv().Close())
	for _, dir := range []string{"lost", "torn"} {
		errs = append(errs, disk.Mkdir(dir, 0o755))
		for _, id := range []dfs.ChunkID{1, 2, 9} {
			errs = append(errs, vfs.WriteFile(disk, dir+"/"+id.String(), nil, 0o644))
		}
	}
	if err := errors.Join(errs...); err != nil {
		w.t.Fatal(err)
	}
}

// hangAtStart starts a server whose first disk hangs from its n-th operation on. It returns false
// if the server has registered before that operation.
func hangAtStart(t *testing.T, replaced bool, n int) (reached bool) {
	mem, other := vfstest.NewMem(), vfstest.NewMem()
	disk := vfstest.NewInject(mem)
	tune := func(c *Config) {
		c.Disks = []store.Disk{{Name: "bad", FS: disk, Unmounted: true}, {Name: "good", FS: other}}
	}
	inBubble(t, 1, tune, func(w *world) {
		nd := w.nodes[0]
		if usedDisk(w, mem); replaced {
			mem = vfstest.NewMem()
		}
		disk = vfstest.NewInject(mem)
		resumed, first := make(chan struct{}), make(chan vfstest.Op, 1)
		disk.SetFaults(func(op vfstest.Op) *vfstest.Fault {
			if !strings.HasPrefix(op.Name, "chunks/") || op.Name < "chunks/03" { // the other directories are alike
				n--
			}
			if n >= 0 {
				return nil
			}
			if len(first) == 0 {
				first <- op
			}
			return &vfstest.Fault{Hang: resumed}
		})
		resume := time.AfterFunc(10*time.Minute, func() { close(resumed) })
		began := time.Now()
		<-w.launch(nd).Ready()
		took := time.Since(began)
		if reached = len(first) > 0; reached {
			time.Sleep(2 * store.AsideAfter)
			var failed []string
			for _, u := range nd.srv().store().Usage() {
				if u.Failed != nil {
					failed = append(failed, u.Name)
				}
			}
			if took > time.Minute || !nd.serves() || !nd.srv().disksSynced.Load() || !slices.Equal(failed, []string{"bad"}) {
				t.Errorf("%v hangs: the server has registered after %v, serves: %v, and does without %v", <-first, took, nd.serves(), failed)
			}
		}
		if resume.Stop() {
			close(resumed)
		}
		time.Sleep(2 * diskProbeInterval)
		if _, err := mem.Stat("FAILED"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the disk is marked as failed: %v", err)
		}
		w.kill(nd)
		if w.boot(nd); nd.srv().store().HasFailedDisk() {
			t.Error("the next start does not use the disk")
		}
	})
	return reached
}

func TestDiskHangsAtEachStepOfTheStart(t *testing.T) {
	for _, replaced := range []bool{false, true} {
		t.Run(fmt.Sprint("replaced=", replaced), func(t *testing.T) {
			n := 0
			for hangAtStart(t, replaced, n) {
				n++
			}
			if n < 30 {
				t.Errorf("the start has only %d operations", n)
			}
		})
	}
}

func TestMastersAreKeptOnTheFirstDiskThatAnswers(t *testing.T) {
	withTwoDisks(t, nil, func(w *world, disks map[string]*vfstest.HardDisk) {
		nd := w.nodes[0]
		disks["a"].Hang(vfstest.OpOpen)
		defer time.AfterFunc(time.Hour, disks["a"].Resume).Stop()
		w.kill(nd)
		w.boot(nd)
		nd.srv().saveMasters([]string{"master:1", "new:1"})
		if saved := SavedMasters(disks["b"], ""); len(saved) != 2 {
			w.t.Errorf("the working disk has the masters %v", saved)
		}
		w.kill(nd)
		if w.boot(nd); !slices.Contains(nd.srv().Masters(), "new:1") {
			t.Errorf("the server knows the masters %v", nd.srv().Masters())
		}
	})
}

// The disk that had the other copy of the list has been replaced.
func TestMastersAreReadFromTheSpare(t *testing.T) {
	spare := vfstest.NewMem()
	if err := vfs.WriteFile(spare, mastersFile, []byte("master:1\nnew:1\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	inBubble(t, 1, func(c *Config) { c.Spare = spare }, func(w *world) {
		if known := w.nodes[0].srv().Masters(); !slices.Contains(known, "new:1") {
			t.Errorf("the server knows the masters %v", known)
		}
	})
}

func TestOnlyAStartThatFormatsHasNewDisks(t *testing.T) {
	inBubble(t, 1, nil, func(w *world) {
		nd := w.nodes[0]
		first := nd.srv().newDisks
		w.kill(nd)
		if w.boot(nd); !first || nd.srv().newDisks {
			t.Errorf("the first start has new disks: %v, and the second: %v", first, nd.srv().newDisks)
		}
	})
}

// A file on that disk would keep every later start from formatting it.
func TestDiskStaysEmptyAfterAFailedFormat(t *testing.T) {
	disk, other := vfstest.NewInject(vfstest.NewMem()), vfstest.NewMem()
	tune := func(c *Config) { c.Disks = []store.Disk{{Name: "/new", FS: disk}, {Name: "/good", FS: other}} }
	inBubble(t, 1, tune, func(w *world) {
		nd := w.nodes[0]
		w.kill(nd)
		disk = vfstest.NewInject(vfstest.NewMem())
		disk.FailNthOf(0, func(op vfstest.Op) bool { return op.Kind == vfstest.OpMkdir }, vfstest.Fault{})
		w.boot(nd)
		if nd.srv().saveMasters([]string{"master:1"}); !nd.srv().liesAside("/new/read.sock") {
			w.t.Error("the server would make its socket on that disk")
		}
		w.kill(nd)
		if w.boot(nd); nd.srv().store().HasFailedDisk() {
			w.t.Error("the next start does not use the disk")
		}
	})
}
