package fusefs

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"bazil.org/fuse"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// unsyncableFile has lost writes.
type unsyncableFile struct{ File }

func (unsyncableFile) Sync(context.Context) error { return dfserr.ErrUnsyncedLost }

// The process whose sync has failed needs a moment to stop the others of its database.
func TestOpenWaitsAfterAReportedLoss(t *testing.T) {
	for name, c := range map[string]struct {
		inode       dfs.InodeID
		after, want time.Duration
	}{
		"at once":      {lossFile, 0, reportPause},
		"a bit later":  {lossFile, reportPause / 4, reportPause * 3 / 4},
		"much later":   {lossFile, 2 * reportPause, 0},
		"another file": {lossOtherFile, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				r := newLossRig(t)
				r.files[writeHandle].file = unsyncableFile{}
				if err := r.fsync(t.Context(), &fuse.FsyncRequest{Handle: writeHandle}); !errors.Is(err, dfserr.ErrUnsyncedLost) {
					t.Fatalf("fsync returns %v", err)
				}
				time.Sleep(c.after)
				begun := time.Now()
				if err := r.admitOpen(t.Context(), unsyncableFile{}, &Attr{Inode: c.inode}); err != nil || time.Since(begun) != c.want {
					t.Errorf("the open returns %v after %v, want nil after %v", err, time.Since(begun), c.want)
				}
			})
		})
	}
}

// A database stops its other processes only when the one that has got the error is gone.
func TestOpenWaitsForACoreDump(t *testing.T) {
	for dump, want := range map[time.Duration]time.Duration{5 * reportPause: 5 * reportPause, time.Hour: maxCorePause} {
		bubble.Test(t, func(t *testing.T) {
			r, begun := newLossRig(t), time.Now()
			r.reported.noteSync(lossFile, 7, dfserr.ErrUnsyncedLost)
			err := r.awaitReport(t.Context(), lossFile, func(thread uint32) bool { return thread == 7 && time.Since(begun) < dump })
			if err != nil || time.Since(begun) != want {
				t.Errorf("during a dump of %v, the open returns %v after %v, want nil after %v", dump, err, time.Since(begun), want)
			}
		})
	}
}

// A subshell may write to a log, and then become a daemon that outlives its script.
func TestWriterIsLookedUpAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, write := newLossRig(t), &fuse.WriteRequest{Header: fuse.Header{Pid: uint32(os.Getpid())}}
		h := r.files[writeHandle]
		h.file = textFile{}
		if r.noteWriter(h, write, true); !r.noteWriter(h, write, false) {
			t.Error("the next write looks its program up again")
		}
		time.Sleep(programValid)
		if r.noteWriter(h, write, false) {
			t.Error("a later write does not look its program up again")
		}
	})
}
