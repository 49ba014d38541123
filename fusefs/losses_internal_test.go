package fusefs

import (
	"context"
	"errors"
	"testing"

	"bazil.org/fuse"
	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs/internal/kcache"
	"dfs/fusefs/internal/wire"
	"dfs/internal/boottime"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/statefile"
)

// In these tests, the directory lossDir has the file lossFile under the name "f".
const (
	lossDir       = 2
	lossFile      = 3
	lossOtherFile = 4
)

// lossBackend has that file, and refuses to remove it.
type lossBackend struct {
	Backend
	nlink uint32
}

func (b lossBackend) Lookup(_ context.Context, _ client.Caller, parent dfs.InodeID, name []byte) (Attr, error) {
	if parent != lossDir || string(name) != "f" {
		return Attr{}, dfserr.ErrNotExist
	}
	return Attr{Inode: lossFile, Nlink: b.nlink}, nil
}

func (lossBackend) Remove(context.Context, client.Caller, dfs.InodeID, []byte, bool) error {
	return dfserr.ErrPermission
}

// lossRig is a server without a kernel.
type lossRig struct {
	*Server
	t     *testing.T
	state *statefile.File
}

// newLossRig returns a server whose predecessor has recorded the loss of writes to some files.
func newLossRig(t *testing.T, lost ...dfs.InodeID) lossRig {
	t.Helper()
	state, err := statefile.Create()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { state.Unmap(); state.Descriptor().Close() })
	predecessor := newUnreportedLosses(state)
	for _, inode := range lost {
		predecessor.add(inode)
	}
	return lossRig{t: t, state: state, Server: &Server{
		backend: lossBackend{nlink: 1}, losses: newUnreportedLosses(state), log: hclog.NewNullLogger(),
		dentries: kcache.NewDentries(), names: kcache.NewNameTracker(nil, boottime.New(nil)),
	}}
}

// wantUnreported checks how many losses the server has yet to report, and its successor would.
func (r lossRig) wantUnreported(want int) {
	r.t.Helper()
	for who, s := range map[string]*Server{"the server": r.Server, "a successor": {losses: newUnreportedLosses(r.state)}} {
		if got := (&Mount{server: s}).LostFiles(); got != want {
			r.t.Errorf("%s has %d unreported losses, want %d", who, got, want)
		}
	}
}

func TestRequestsReportLostWrites(t *testing.T) {
	file, dir := fuse.Header{Node: lossFile}, fuse.Header{Node: lossDir}
	rename := fuse.RenameRequest{Header: dir, OldName: "f", NewDir: fuse.RootID, NewName: "new"}
	onto := fuse.RenameRequest{Header: fuse.Header{Node: fuse.RootID}, OldName: "old", NewDir: lossDir, NewName: "f"}
	for name, c := range map[string]struct {
		request    fuse.Request
		otherNames uint32
		want       error
		unreported int
	}{
		"fsync":   {request: &fuse.FsyncRequest{Header: file}, want: dfserr.ErrBehindLost},
		"open":    {request: &fuse.OpenRequest{Header: file}, want: dfserr.ErrBehindLost},
		"link":    {request: &fuse.LinkRequest{Header: dir, OldNode: lossFile, NewName: "new"}, want: dfserr.ErrBehindLost},
		"rename":  {request: &rename, want: dfserr.ErrBehindLost},
		"rename2": {request: &wire.Rename2Request{RenameRequest: rename, Flags: unix.RENAME_NOREPLACE}, want: dfserr.ErrBehindLost},

		"rename of one of two names": {request: &rename, otherNames: 1, want: dfserr.ErrBehindLost},
		"second name of an exchange": {request: &wire.Rename2Request{RenameRequest: onto, Flags: unix.RENAME_EXCHANGE}, want: dfserr.ErrBehindLost},
		"open with O_TRUNC":          {request: &fuse.OpenRequest{Header: file, Flags: fuse.OpenWriteOnly | fuse.OpenTruncate}},
		"unlink of the last name":    {request: &fuse.RemoveRequest{Header: dir, Name: "f"}},
		"unlink of one of two names": {request: &fuse.RemoveRequest{Header: dir, Name: "f"}, otherNames: 1, unreported: 1},
		"unlink of a missing name":   {request: &fuse.RemoveRequest{Header: dir, Name: "missing"}, unreported: 1},
		"stat":                       {request: &fuse.GetattrRequest{Header: file}, unreported: 1},
		"close":                      {request: &fuse.FlushRequest{Header: file}, unreported: 1},
	} {
		t.Run(name, func(t *testing.T) {
			r := newLossRig(t, lossFile, lossOtherFile)
			r.backend = lossBackend{nlink: 1 + c.otherNames}
			// Only the first attempt fails, and the other file's loss affects neither.
			for attempt, want := range []error{c.want, nil} {
				if _, err := r.reportLoss(t.Context(), c.request); !errors.Is(err, want) {
					t.Errorf("attempt %d: %v, want %v", attempt, err, want)
				}
				r.wantUnreported(1 + c.unreported)
			}
		})
	}
}

func TestFailedUnlinkKeepsTheLoss(t *testing.T) {
	r := newLossRig(t, lossFile)
	if err := r.handle(t.Context(), &fuse.RemoveRequest{Header: fuse.Header{Node: lossDir}, Name: "f"}); !errors.Is(err, dfserr.ErrPermission) {
		t.Errorf("unlink: %v, want the cluster's refusal", err)
	}
	r.wantUnreported(1)
}

// A program sees the error of its own write, but not that of the kernel's write-back.
func TestFailedWriteReportsTheLoss(t *testing.T) {
	r, file := newLossRig(t, lossFile), fuse.Header{Node: lossFile}
	r.writeFailed(&fuse.WriteRequest{Header: file, Flags: fuse.WriteCache}, dfserr.ErrBehindLost)
	r.writeFailed(&fuse.WriteRequest{Header: file}, dfserr.ErrNoSpace)
	r.wantUnreported(1)
	r.writeFailed(&fuse.WriteRequest{Header: file}, dfserr.ErrBehindLost)
	r.wantUnreported(0)
}

func TestFlushOfTheMountReportsAllLosses(t *testing.T) {
	r := newLossRig(t, lossFile, lossOtherFile, lossFile)
	r.wantUnreported(2)
	for attempt, want := range []error{dfserr.ErrBehindLost, nil} {
		if err := r.losses.reportAll(); !errors.Is(err, want) {
			t.Errorf("attempt %d: %v, want %v", attempt, err, want)
		}
		r.wantUnreported(0)
	}
}
