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
	lossWriter    = 1000
)

// The handles of lossFile.
const (
	lostHandle = iota + 1
	readHandle
	writeHandle
)

// lossBackend has that file, and refuses to remove it.
type lossBackend struct{ Backend }

func (lossBackend) Lookup(_ context.Context, _ client.Caller, parent dfs.InodeID, name []byte) (Attr, error) {
	switch {
	case parent == lossDir && string(name) == "f":
		return Attr{Inode: lossFile, Nlink: 1}, nil
	case string(name) == "unreadable":
		return Attr{Inode: 10, Mode: unix.S_IFDIR}, nil
	}
	return Attr{Inode: 11, Nlink: 1}, nil
}

func (b lossBackend) LookupName(ctx context.Context, who client.Caller, parent dfs.InodeID, name []byte) (Attr, error) {
	return b.Lookup(ctx, who, parent, name)
}

func (lossBackend) GetAttr(_ context.Context, inode dfs.InodeID) (Attr, error) {
	return Attr{Inode: inode}, nil
}

func (lossBackend) Refers(dfs.InodeID, bool) {}

func (lossBackend) MayHaveLostWrites(dfs.InodeID) bool { return false }

func (lossBackend) LastLoss() uint64 { return 0 }

func (lossBackend) ReadDir(context.Context, client.Caller, dfs.InodeID, []byte, int) (DirPage, error) {
	return DirPage{}, dfserr.ErrPermission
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
		predecessor.add(inode, lossWriter)
	}
	return lossRig{t: t, state: state, Server: &Server{
		backend: lossBackend{}, owners: &lockOwners{}, losses: newUnreportedLosses(state), log: hclog.NewNullLogger(),
		files: map[fuse.HandleID]*fileHandle{
			lostHandle: {inode: lossFile, writes: true, lost: true, opener: lossWriter}, readHandle: {inode: lossFile}, writeHandle: {inode: lossFile, writes: true},
		},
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
	writer, other := fuse.Header{Node: lossFile, Uid: lossWriter}, fuse.Header{Node: lossFile, Uid: lossWriter + 1}
	const never, once, always = 0, 1, 2
	for name, c := range map[string]struct {
		request fuse.Request
		fails   int // of two attempts
	}{
		"fsync of the lost handle":    {&fuse.FsyncRequest{Header: other, Handle: lostHandle}, once},
		"fsync by the writer":         {&fuse.FsyncRequest{Header: writer, Handle: writeHandle}, once},
		"fsync by a reader":           {&fuse.FsyncRequest{Header: writer, Handle: readHandle}, always},
		"fsync by another user":       {&fuse.FsyncRequest{Header: other, Handle: writeHandle}, always},
		"open to read":                {&fuse.OpenRequest{Header: writer}, always},
		"open to append":              {&fuse.OpenRequest{Header: writer, Flags: fuse.OpenWriteOnly | fuse.OpenAppend}, always},
		"open to write":               {&fuse.OpenRequest{Header: writer, Flags: fuse.OpenReadWrite}, never},
		"open by another user":        {&fuse.OpenRequest{Header: other, Flags: fuse.OpenReadWrite}, always},
		"open with O_TRUNC":           {&fuse.OpenRequest{Header: other, Flags: fuse.OpenWriteOnly | fuse.OpenTruncate}, never},
		"link":                        {&fuse.LinkRequest{Header: dir, OldNode: lossFile, NewName: "new"}, always},
		"rename":                      {&rename, always},
		"rename2":                     {&wire.Rename2Request{RenameRequest: rename, Flags: unix.RENAME_NOREPLACE}, always},
		"rename onto it":              {&onto, never},
		"second name of an exchange":  {&wire.Rename2Request{RenameRequest: onto, Flags: unix.RENAME_EXCHANGE}, always},
		"failed search, the writer":   {&fuse.RenameRequest{Header: fuse.Header{Node: lossDir, Uid: lossWriter}, OldName: "unreadable"}, always},
		"failed search, another user": {&fuse.RenameRequest{Header: dir, OldName: "unreadable"}, never},
		"stat":                        {&fuse.GetattrRequest{Header: file}, never},
	} {
		t.Run(name, func(t *testing.T) {
			r := newLossRig(t, lossFile, lossOtherFile)
			for attempt := range 2 {
				if err := r.reportLoss(t.Context(), c.request); errors.Is(err, dfserr.ErrBehindLost) != (attempt < c.fails) {
					t.Errorf("attempt %d: %v", attempt, err)
				}
			}
			if c.fails == once {
				r.wantUnreported(1)
			} else {
				r.wantUnreported(2)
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
	r.writeFailed(&fuse.WriteRequest{Header: file, Handle: lostHandle, Flags: fuse.WriteCache}, dfserr.ErrBehindLost)
	r.writeFailed(&fuse.WriteRequest{Header: file, Handle: lostHandle}, dfserr.ErrNoSpace)
	r.writeFailed(&fuse.WriteRequest{Header: file, Handle: writeHandle}, dfserr.ErrBehindLost)
	r.wantUnreported(1)
	r.writeFailed(&fuse.WriteRequest{Header: file, Handle: lostHandle}, dfserr.ErrBehindLost)
	r.wantUnreported(0)
}

// A shell shares its descriptor with its commands, and goes on after one of them is killed.
func TestLossBlocksUnlessAllWritersWereKilled(t *testing.T) {
	for name, c := range map[string]struct {
		killed       []bool // for each close
		open, blocks bool
	}{
		"all killed":       {killed: []bool{true, true}},
		"the first killed": {killed: []bool{true, false}, blocks: true},
		"the last killed":  {killed: []bool{false, true}, blocks: true},
		"still open":       {killed: []bool{true}, open: true, blocks: true},
	} {
		r := newLossRig(t, lossFile)
		for _, killed := range c.killed {
			r.noteClose(r.files[lostHandle], killed)
			r.noteClose(r.files[writeHandle], !killed)
		}
		if !c.open {
			r.owners.closing = map[dfs.InodeID]*closing{lossFile: {}} // Its RELEASE is running.
		}
		if got := r.blocking(newUnreportedLosses(r.state).of(lossFile)); len(got) > 0 != c.blocks {
			t.Errorf("%s: the blocking losses are %v", name, got)
		}
	}
}

// Any user of an idmapped mount could list the names of all files with losses, and end their
// reports.
func TestIdmappedMountNamesOnlyTheArgument(t *testing.T) {
	r := newLossRig(t, lossFile, lossOtherFile)
	r.opts.idmapped, r.fd = true, -1
	_ = r.nameLosses(t.Context(), &fuse.GetxattrRequest{Header: fuse.Header{Node: lossFile}, Size: 100})
	r.wantUnreported(1)
}

// Release 0.5.0 adds and removes losses without their writers.
func TestLossesOfAnEarlierRelease(t *testing.T) {
	r := newLossRig(t, lossFile)
	r.losses.savedFiles.Delete(lossFile)
	r.losses.savedFiles.Put(lossOtherFile)
	if got := newUnreportedLosses(r.state).files; len(got) != 1 || got[lossOtherFile][0].writer != anyWriter {
		t.Errorf("the successor has the losses %v", got)
	}
}
