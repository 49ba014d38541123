package admin

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/replica/cluster"
	dfsv1 "dfs/proto/dfs/v1"
)

// maxFsckPage is the most names that fsck checks in one read view. A page is large so that the
// inodes of its names are near each other even in a directory of a million names.
const maxFsckPage = 1 << 16

// Fsck checks one page of a tree, and streams a finding for each defective chunk, followed by the
// totals and the cursor of the next page. It changes nothing, and holds no read view while it waits
// for the client.
func (a *Service) Fsck(r *dfsv1.FsckRequest, stream grpc.ServerStreamingServer[dfsv1.FsckReply]) error {
	at, err := parseCursor(r.GetCursor())
	if err != nil {
		return err
	}
	page, err := a.checkPage(stream.Context(), r, at)
	if err != nil {
		return err
	}
	if err := page.send(stream); err != nil {
		return err
	}
	end := &dfsv1.FsckReply{Totals: page.totals, Paged: true}
	if end.Cursor, err = proto.Marshal(page.next); err != nil {
		return err
	}
	return stream.Send(end)
}

func parseCursor(cursor []byte) (*dfsv1.FsckCursor, error) {
	at := &dfsv1.FsckCursor{}
	if err := proto.Unmarshal(cursor, at); err != nil || at.GetIndex() < 0 || len(cursor) > 0 && at.GetStart() == 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "the cursor is not one that fsck has returned")
	}
	return at, nil
}

// checkPage checks the page that begins at a cursor, in a read view of its own.
func (a *Service) checkPage(ctx context.Context, r *dfsv1.FsckRequest, at *dfsv1.FsckCursor) (*fsckPage, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	v, err := a.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	p := &fsckPage{
		view: v, caller: fsm.CallerOf(r.GetCaller()), replicas: a.cfg.Replicas, states: map[dfs.ServerID]cluster.Server{},
		size: maxFsckPage, at: at, listGivenUp: r.GetListGivenUp(), listStorage: r.GetListStorage(), totals: &dfsv1.FsckReply_Totals{},
		listMisplaced: r.GetListMisplaced(),
	}
	if r.GetListOpen() {
		p.writers = a.cfg.Writers
	}
	if n := r.GetPageSize(); n > 0 {
		p.size = int(min(n, maxFsckPage))
	}
	if r.GetAllLengths() {
		p.size = min(p.size, maxLengths)
	}
	proto.Merge(p.totals, at.GetTotals())
	p.totals.DefaultReplication, p.totals.Racks, p.totals.LiveServers = dfs.DefaultReplication, int64(a.cfg.Replicas.Fleet.Totals().Racks), 0
	for _, s := range a.cfg.Replicas.Fleet.Servers() {
		p.states[s.ID] = s
		if s.State == cluster.Live {
			p.totals.LiveServers++
		}
	}
	if p.isOpen = a.cfg.IsOpen; at.GetRemoved() != 0 {
		return p, p.checkRemoved()
	}
	if at.GetSnapshot() != 0 {
		return p, p.checkSnapshots(ctx, r)
	}
	return p, p.check(ctx, r)
}
