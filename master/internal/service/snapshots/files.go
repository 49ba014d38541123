package snapshots

import (
	"context"
	"errors"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/fsm"
	"dfs/master/internal/service/meta"
	"dfs/master/internal/service/snapdir"
	dfsv1 "dfs/proto/dfs/v1"
)

// The calls about the data of a file in a snapshot.

// Open checks the caller's access to a file. It counts no handle on a file in a snapshot, because
// an open file does not keep a snapshot from being deleted.
func (s *Service) Open(ctx context.Context, r *dfsv1.OpenRequest) (*dfsv1.OpenReply, error) {
	reply, err := read(ctx, s, r, reading[*dfsv1.OpenReply]{
		hidden: !r.GetSnapshots(), minIndex: r.GetMinIndex(), live: with(ctx, r, &r.Ref, s.meta.Open),
		past: func(found *snapdir.Found) (*dfsv1.OpenReply, error) { return s.openPast(r, found) },
	})
	if err != nil || reply.GetAttr().GetSnapshot() == 0 {
		return reply, err
	}
	return reply, s.complete(ctx, reply.GetAttr())
}

func (s *Service) openPast(r *dfsv1.OpenRequest, found *snapdir.Found) (*dfsv1.OpenReply, error) {
	var err error
	switch {
	case r.GetWrite():
		err = errReadOnly()
	case found.Node.IsSymlink():
		err = dfserr.Errorf(dfserr.ErrLoop, "open the symbolic link %q itself", r.GetRef().GetPath())
	case r.GetRead():
		err = namespace.Check(fsm.CallerOf(r.GetCaller()), found.Inode, &found.Node, permission.Read)
	}
	if err != nil {
		return nil, err
	}
	reply := &dfsv1.OpenReply{Attr: found.Attr(), InlineData: found.Node.Inline, Index: uint64(found.View.Index())}
	if found.Node.Chunks == 0 {
		return reply, nil
	}
	reply.Chunks, err = found.View.FileConfigs(found.Inode, 0, int(min(meta.OpenChunks, found.Node.Chunks)))
	s.replicas.Fleet.Fill(reply.GetChunks()...)
	return reply, err
}

// GetChunks returns where a file's chunks are.
func (s *Service) GetChunks(ctx context.Context, r *dfsv1.GetChunksRequest) (*dfsv1.GetChunksReply, error) {
	reply, err := s.locate(ctx, r)
	if err != nil || !r.GetAfterFailure() || len(reply.GetChunks()) != 1 {
		return reply, err
	}
	id := dfs.ChunkID(reply.GetChunks()[0].GetChunk())
	reply.Lost = s.replicas.Repairer.Defects.Lost(ctx, id)
	if !reply.GetOnlySeed() && (!r.GetForWrite() || r.GetOnlySyncs()) {
		reply.OnlySeed = s.replicas.Configs.UnwrittenSeed(ctx, id) != nil
	}
	return reply, nil
}

// locate finds the chunks of a live file, or of one in a snapshot.
func (s *Service) locate(ctx context.Context, r *dfsv1.GetChunksRequest) (*dfsv1.GetChunksReply, error) {
	switch {
	case r.GetSnapshot() == 0:
		return s.meta.GetChunks(ctx, r)
	case r.GetForWrite():
		return nil, errReadOnly()
	case r.GetFirst() < 0 || r.GetFirst() > dfs.MaxFileLength/dfs.MinChunkSize:
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "chunks of inode %d from %d", r.GetInode(), r.GetFirst())
	}
	reply, err := s.readChunks(ctx, r)
	if err != nil {
		return nil, err
	}
	s.replicas.Fleet.Fill(reply.GetChunks()...)
	return reply, s.complete(ctx, reply.GetAttr())
}

func (s *Service) readChunks(ctx context.Context, r *dfsv1.GetChunksRequest) (*dfsv1.GetChunksReply, error) {
	v, err := s.Read(ctx, r.GetMinIndex())
	if err != nil {
		return nil, err
	}
	defer v.Close()
	file := snapdir.Found{ID: snapdir.ID{Inode: dfs.InodeID(r.GetInode()), Snapshot: dfs.Index(r.GetSnapshot())}}
	if file.View, err = v.AsOf(file.Snapshot); err != nil {
		return nil, err
	}
	if file.Node, err = namespace.GetFile(file.View, file.Inode); err != nil {
		return nil, err
	}
	reply := &dfsv1.GetChunksReply{Attr: file.Attr(), InlineData: file.Node.Inline, Index: uint64(v.Index())}
	first, count := r.GetFirst(), int64(r.GetCount())
	if r.GetLast() {
		first, count = max(0, file.Node.Chunks-1), 1
	}
	if !r.GetUnsynced() { // a snapshot has no such chunks
		reply.Chunks, err = file.View.FileConfigs(file.Inode, first, int(max(0, min(count, file.Node.Chunks-first))))
		reply.OnlySeed = r.GetAfterFailure() && fsm.OnlySeed(&file.Node, reply.GetChunks())
	}
	if err == nil && r.GetDated() {
		err = file.View.AddDates(r, reply)
	}
	// A client that finds no replica asks again for that chunk alone, and learns why.
	if c := reply.GetChunks(); count == 1 && len(c) == 1 && isLost(c[0]) {
		return nil, dfserr.Errorf(dfserr.ErrStateLost, "an administrator has accepted the loss of chunk %d of the file (%s)",
			first, dfs.ChunkID(c[0].GetChunk()))
	}
	return reply, err
}

// isLost reports whether a configuration in a snapshot stands for a chunk that was given up or
// reverted.
func isLost(c *dfsv1.ChunkConfig) bool { return len(c.GetReplicas()) == 0 }

// AdoptChunks gives a new file the chunks of a deleted one that only snapshots still hold.
func (s *Service) AdoptChunks(ctx context.Context, r *dfsv1.AdoptChunksRequest) (*dfsv1.AdoptChunksReply, error) {
	if err := s.checkMutation(r.GetHeader()); err != nil {
		return nil, err
	}
	source, err := s.sourceOf(ctx, r)
	if err != nil {
		return nil, err
	}
	if who := fsm.CallerOf(r.GetHeader().GetCaller()); r.GetFirst() == 0 && (who.IsRoot() || who.UID == source.GetUid()) {
		if err := s.awaitReclaim(ctx, dfs.InodeID(source.GetInode())); err != nil {
			return nil, err
		}
	}
	cmd := &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Adopt{Adopt: &dfsv1.AdoptCommand{
		Inode: r.GetInode(), Snapshot: source.GetSnapshot(), Source: source.GetInode(), First: r.GetFirst(), Count: r.GetCount(),
	}}}
	if source.GetTailOpen() {
		if err := s.complete(ctx, source); err != nil && !errors.Is(err, dfserr.ErrStateLost) {
			return nil, err
		} else if err == nil {
			cmd.TailLength = source.GetLength()
		}
	}
	res, err := s.Propose(ctx, cmd)
	if err != nil {
		return nil, err
	}
	s.replicas.Repairer.ConfigsChanged(res.GetChunks())
	reply := &dfsv1.AdoptChunksReply{Attr: res.GetAttr(), Index: res.GetIndex()}
	for _, c := range res.GetChunks() {
		reply.Adopted = append(reply.Adopted, c.GetIndex())
	}
	return reply, nil
}

// reclaimTimeout is how long an adoption waits for a removed file to lose its chunks. A file that
// is still open somewhere keeps them.
const reclaimTimeout = 2 * time.Second

// awaitReclaim waits until the collector has freed a file, if that has been removed. Otherwise an
// undelete right after the removal would find the chunks still owned, and copy them.
func (s *Service) awaitReclaim(ctx context.Context, file dfs.InodeID) error {
	for began := time.Now(); time.Since(began) < reclaimTimeout; {
		v, err := s.View()
		if err != nil {
			return err
		}
		_, exists, err := v.Inode(file)
		named := false
		if exists {
			named, err = v.IsBelow(file, dfs.RootInode)
		}
		if v.Close(); err != nil || !exists || named {
			return err
		}
		if err := async.Sleep(ctx, reclaimTimeout/100); err != nil {
			return err
		}
	}
	return nil
}

// sourceOf returns the file in a snapshot that a request offers, if the caller may read it.
func (s *Service) sourceOf(ctx context.Context, r *dfsv1.AdoptChunksRequest) (*dfsv1.Attr, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	caller := r.GetHeader().GetCaller()
	found, err := snapdir.Resolve(v, caller, r.GetSource())
	if err != nil {
		return nil, err
	}
	if found.Snapshot == 0 || !found.Node.IsRegular() {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "only a regular file in a snapshot has chunks to adopt")
	}
	return found.Attr(), namespace.Check(fsm.CallerOf(caller), found.Inode, &found.Node, permission.Read)
}
