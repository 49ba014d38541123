package master

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
	"dfs/master/internal/service/gc"
	dfsv1 "dfs/proto/dfs/v1"
)

func reclaimCommand(limit uint32, orphans, below []dfs.InodeID) *dfsv1.Command {
	return &dfsv1.Command{Op: &dfsv1.Command_Reclaim{Reclaim: &dfsv1.ReclaimCommand{
		Inodes: dfs.Recast[uint64](orphans),
		Limit:  limit, Below: dfs.Recast[uint64](below),
	}}}
}

// TestFileThatIsBeingRemoved: once part of a file is freed, a client that still knows its inode can
// neither take the rest for the file nor add to it.
func TestFileThatIsBeingRemoved(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		f := w.create("f", func(r *dfsv1.CreateRequest) { r.Handle = 7 }).GetAttr().GetInode()
		for i := range int64(30) {
			w.addChunk(f, i)
		}
		if err := w.remove("f"); err != nil {
			t.Fatal(err)
		}
		open := func() error {
			_, err := w.client.Open(w.ctx(), &dfsv1.OpenRequest{Ref: inode(f), Caller: &dfsv1.Caller{}, Session: w.session, Read: true, Handle: 8})
			return err
		}
		read := func() error {
			_, err := w.client.GetChunks(w.ctx(), &dfsv1.GetChunksRequest{Inode: f, Count: 30, Session: w.session})
			return err
		}
		if err := errors.Join(open(), read()); err != nil {
			t.Fatalf("an open file without a name: %v", err)
		}
		l, err := w.m.lead()
		if err != nil {
			t.Fatal(err)
		}
		for more := true; more; {
			res, err := l.Propose(w.ctx(), reclaimCommand(30, []dfs.InodeID{dfs.InodeID(f)}, nil))
			if err != nil {
				t.Fatal(err)
			}
			more = res.GetMore()
			wantErr(t, "open", open(), dfserr.ErrStaleInode)
			wantErr(t, "get chunks", read(), dfserr.ErrStaleInode)
			_, err = w.client.AddChunk(w.ctx(), &dfsv1.AddChunkRequest{Header: w.header(), Inode: f})
			wantErr(t, "add a chunk", err, dfserr.ErrStaleInode)
		}
		if s, err := w.client.StatFs(w.ctx(), &dfsv1.StatFsRequest{}); err != nil || s.GetChunks() != 0 {
			t.Errorf("%d chunks are left, %v", s.GetChunks(), err)
		}
	})
}

// TestNoLeaseOnReclaimedInode: an inode that the next command deletes below a removed directory is
// not leased meanwhile, because a mount may open a leased inode locally.
func TestNoLeaseOnReclaimedInode(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		dir := w.mkdir("d").GetAttr().GetInode()
		w.create("f", func(r *dfsv1.CreateRequest) { r.Parent = path("/d"); r.Open = false; r.Data = []byte("data") })
		if _, err := w.client.Remove(w.ctx(),
			&dfsv1.RemoveRequest{Header: w.header(), Parent: path("/"), Name: []byte("d"), What: dfsv1.RemoveRequest_TREE}); err != nil {
			t.Fatal(err)
		}
		l, err := w.m.lead()
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := l.Coherence.Attach(dfs.SessionID(w.session), 1, nil, time.Now()); err != nil {
			t.Fatal(err)
		}
		r := gc.New(l.Term, l.sessions)
		v, err := l.View()
		if err != nil {
			t.Fatal(err)
		}
		below, err := r.ClaimBelow(v, []dfs.InodeID{dfs.InodeID(dir)})
		v.Close()
		if err != nil || len(below) != 1 {
			t.Fatalf("below the directory: %v, %v", below, err)
		}
		look := func() bool {
			a, err := w.client.GetAttr(w.ctx(), &dfsv1.GetAttrRequest{
				Ref: &dfsv1.Ref{Inode: dir, Path: []byte("f"), NoFollow: true}, Caller: &dfsv1.Caller{}, Session: w.session, Lease: true,
			})
			if err != nil {
				t.Fatal(err)
			}
			return a.GetLeased()
		}
		if look() {
			t.Error("the file that is about to be deleted was leased")
		}
		l.sessions.ReleaseOrphans(below)
		if !look() {
			t.Error("a file that stays was not leased")
		}
	})
}

// TestRemovalOfATree removes a wide and deep tree while a file in it is open, another has a name
// elsewhere, and the master is killed halfway.
func TestRemovalOfATree(t *testing.T) {
	suite.Long(t)
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		w.mkdir("top")
		in := func(dir string) func(r *dfsv1.CreateRequest) {
			return func(r *dfsv1.CreateRequest) { r.Parent = path(dir); r.Data = []byte("data") }
		}
		for i := range 2 {
			if _, err := w.client.Create(w.ctx(), &dfsv1.CreateRequest{
				Header: w.header(), Parent: path("/top"),
				Name: fmt.Appendf(nil, "wide%d", i), Mode: 0o040755,
			}); err != nil {
				t.Fatal(err)
			}
		}
		for i := range 1500 {
			w.create(fmt.Sprintf("f%04d", i), in(fmt.Sprintf("/top/wide%d", i%2)))
		}
		deep := "/top"
		for range 300 {
			_, err := w.client.Create(w.ctx(), &dfsv1.CreateRequest{Header: w.header(), Parent: path(deep), Name: []byte("d"), Mode: 0o040755})
			if err != nil {
				t.Fatal(err)
			}
			deep += "/d"
		}
		w.addChunk(w.create("chunked", func(r *dfsv1.CreateRequest) { r.Parent = path(deep) }).GetAttr().GetInode(), 0)
		held := w.create("held", func(r *dfsv1.CreateRequest) { r.Parent = path(deep); r.Open = true }).GetAttr().GetInode()
		linked := w.create("linked", in("/top")).GetAttr().GetInode()
		if _, err := w.client.Link(w.ctx(),
			&dfsv1.LinkRequest{Header: w.header(), Target: inode(linked), Parent: path("/"), Name: []byte("linked")}); err != nil {
			t.Fatal(err)
		}
		inodes := func() int64 {
			s, err := w.client.StatFs(w.ctx(), &dfsv1.StatFsRequest{})
			if err != nil {
				t.Fatal(err)
			}
			return s.GetInodes()
		}
		all := inodes()
		if _, err := w.client.Remove(w.ctx(),
			&dfsv1.RemoveRequest{Header: w.header(), Parent: path("/"), Name: []byte("top"), What: dfsv1.RemoveRequest_TREE}); err != nil {
			t.Fatal(err)
		}
		w.eventually("a part is gone", 10*time.Second, func() bool { return inodes() < all })
		w.restart(true)
		w.eventually("all that nobody uses is gone", time.Minute, func() bool {
			if l, err := w.m.lead(); err == nil {
				l.sessions.DropKeptOrphans(0) // The silent session had all files open.
			}
			if a := w.mustStat("/linked"); a.GetInode() != linked {
				t.Fatal("a file with a name elsewhere is another")
			}
			return inodes() <= 3 // the root, the file with another name, and perhaps the one that was open: its session has not come back
		})
		if w.exists(held) && inodes() != 3 {
			t.Error("something else is left")
		}
		if s := w.mustStat("/linked"); s.GetNlink() != 1 {
			t.Errorf("the other name's file has %d links", s.GetNlink())
		}
	})
}
