package store

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
)

// byName reports whether an operation resolves a path, for which it needs descriptors.
func byName(op vfstest.Op) bool {
	return slices.Contains([]vfstest.OpKind{vfstest.OpOpen, vfstest.OpCreate, vfstest.OpMkdir, vfstest.OpRename, vfstest.OpRemove}, op.Kind)
}

func TestShortageFailsNoDisk(t *testing.T) {
	suite.Long(t)
	for _, shortage := range []error{syscall.EMFILE, syscall.ENOSPC} {
		for n, fired := 0, true; fired; n++ {
			fsys := formattedDisk(t)
			w, in := newWorkload(t, fsys)
			in.FailNthOf(n, func(op vfstest.Op) bool {
				return byName(op) && (shortage == syscall.EMFILE || op.Kind.Mutates())
			}, vfstest.Fault{Err: shortage})
			w.run()
			fired = in.Fired() > 0
			in.SetFaults(nil)
			label := fmt.Sprintf("%v in operation %d", shortage, n)
			if w.s != nil {
				if w.s.HasFailedDisk() {
					t.Errorf("%s: %v", label, w.s.Usage()[0])
				}
				w.s.Kill()
			}
			s := openStore(t, fsys.Kill(), testOptions())
			w.checkKilled(s, label)
			s.Kill()
		}
	}
}

func TestRefusedRemovalsAreRepeated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
		s := openStore(t, in, testOptions())
		small(t, s, 1, 4, 3000)
		must(t, s.Discard(1, 1, 0))
		for _, refuse := range []bool{true, false} {
			in.SetFaults(func(op vfstest.Op) *vfstest.Fault {
				if refuse && op.Kind == vfstest.OpRemove {
					return &vfstest.Fault{Err: syscall.EMFILE}
				}
				return nil
			})
			time.Sleep(time.Hour)
			s.eachDisk(s.CollectGarbage)
			must(t, packAll(s))
		}
		for id := dfs.ChunkID(1); id <= 4; id++ {
			if _, err := in.Stat(chunkFile(id)); err == nil {
				t.Errorf("chunk %v still has its file", id)
			}
		}
		if got := s.Chunks(); !slices.Equal(got, []dfs.ChunkID{2, 3, 4}) {
			t.Errorf("the store has the chunks %v", got)
		}
	})
}

// fewInodes is a disk that is short of inodes while it has the log of chunk 2.
type fewInodes struct{ vfs.FS }

func (d fewInodes) InodesPercent() int {
	if _, err := d.Stat(chunkFile(2)); err == nil {
		return 90
	}
	return 10
}

func TestGarbageFreesInodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := openStore(t, fewInodes{formatted(t, vfstest.NewMem())}, testOptions())
		for id := dfs.ChunkID(1); id <= 3; id++ {
			filled(t, s, id, 1)
			must(t, s.Discard(id, 1, time.Hour))
		}
		if u := s.Usage()[0]; u.InodesPercent != 90 {
			t.Errorf("the disk reports %+v", u)
		}
		time.Sleep(minGarbageAge)
		s.eachDisk(s.CollectGarbage)
		if got := s.Chunks(); !slices.Equal(got, []dfs.ChunkID{3}) {
			t.Errorf("the store has the chunks %v", got)
		}
	})
}

// A disk that cannot tell its free space must not pass for a full one until the next heartbeat.
func TestUnknownFreeSpace(t *testing.T) {
	for cause, fails := range map[error]bool{syscall.EIO: true, syscall.ENOMEM: false} {
		bubble.Test(t, func(t *testing.T) {
			in := vfstest.NewInject(formatted(t, vfstest.NewMem()))
			s := openStore(t, in, testOptions())
			in.FailNthOf(0, func(op vfstest.Op) bool { return op.Kind == vfstest.OpUsage }, vfstest.Fault{Err: cause})
			if room := s.MaxCopySize(1); room != 0 || s.HasFailedDisk() != fails {
				t.Errorf("after %v, the disk has room for %d bytes, and failed is %v", cause, room, s.HasFailedDisk())
			}
		})
	}
}
