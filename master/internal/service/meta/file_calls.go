package meta

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// Calls about the location and length of a file's data. They name the inode; permissions were
// checked when the file was opened.

// Close releases a handle.
func (s *Service) Close(_ context.Context, r *dfsv1.CloseRequest) (*dfsv1.CloseReply, error) {
	s.handleClosed(dfs.SessionID(r.GetSession()), dfs.InodeID(r.GetInode()), r.GetWrite(), r.GetHandle())
	return &dfsv1.CloseReply{Index: uint64(s.DB.Applied())}, nil
}

// WriteInline writes to a file whose bytes are stored in its inode.
func (s *Service) WriteInline(ctx context.Context, r *dfsv1.WriteInlineRequest) (*dfsv1.WriteInlineReply, error) {
	if err := CheckHeader(r.GetHeader()); err != nil {
		return nil, err
	}
	if r.GetOffset() < 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "write inode %d at %d", r.GetInode(), r.GetOffset())
	}
	if len(r.GetData()) > dfs.InlineMax {
		return nil, dfserr.Errorf(dfserr.ErrFileTooLarge, "write %d bytes into inode %d, the limit is %d", len(r.GetData()), r.GetInode(), dfs.InlineMax)
	}
	res, err := s.Propose(ctx, &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_WriteInline{WriteInline: r}})
	if err != nil {
		return nil, err
	}
	return &dfsv1.WriteInlineReply{Attr: res.GetAttr(), Offset: res.GetOffset(), Index: res.GetIndex()}, nil
}

// maxGetChunks bounds one reply.
const maxGetChunks = 1024

// GetChunks returns where a file's chunks are. For a writer it opens the tail, and may grant a
// write delegation.
func (s *Service) GetChunks(ctx context.Context, r *dfsv1.GetChunksRequest) (*dfsv1.GetChunksReply, error) {
	id := dfs.InodeID(r.GetInode())
	if r.GetFirst() < 0 || r.GetFirst() > dfs.MaxFileLength/dfs.MinChunkSize {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "chunks of inode %d from %d", id, r.GetFirst())
	}
	if r.GetSpeculative() {
		if err := s.checkIdle(id); err != nil {
			return nil, err
		}
	}
	if err := s.replicas.Unsynced.Await(ctx, id); err != nil {
		return nil, err
	}
	// Recall even if the caller wants no length, because it may cache the locations for a while.
	if n, err := s.Inode(id); err == nil {
		if err := s.recallWrite(ctx, id, &n); err != nil {
			return nil, err
		}
	}
	if !r.GetForWrite() {
		reply, _, err := s.readChunks(ctx, r)
		if err == nil {
			s.replicas.Fleet.Fill(reply.GetChunks()...)
		}
		if err == nil && !r.GetUnsynced() {
			reply.Attr, err = s.completeResult(ctx, reply.GetAttr())
		} else if err == nil && r.GetEndsAppends() {
			err = s.replicas.Unsynced.EndAppends(ctx, id, 0)
		} else if err == nil {
			err = s.replicas.Unsynced.EndAppends(ctx, id, dfs.SessionID(r.GetSession()))
		}
		return reply, err
	}
	if r.GetLast() { // the caller wants to append
		if err := s.trimTail(ctx, id); err != nil {
			return nil, err
		}
	}
	done, err := s.sessions.BeginUse(ctx, id)
	if err != nil {
		return nil, err
	}
	defer done()
	if r.GetOnlySyncs() {
		reply, _, err := s.readDecodedChunks(ctx, r)
		s.replicas.Fleet.Fill(reply.GetChunks()...)
		return reply, err
	}
	return s.getChunksToWrite(ctx, r, id)
}

// readDecodedChunks is readChunks that first decodes the requested chunk if that is coded. A writer
// asks again for each further chunk that turns out to be coded.
func (s *Service) readDecodedChunks(ctx context.Context, r *dfsv1.GetChunksRequest) (reply *dfsv1.GetChunksReply, opened bool, err error) {
	reply, opened, err = s.readChunks(ctx, r)
	if c := reply.GetChunks(); err != nil || len(c) == 0 || c[0].GetStripe() == nil || !r.GetLast() && c[0].GetIndex() != r.GetFirst() {
		return reply, opened, err
	}
	if err := s.replicas.MakeWritable(ctx, dfs.ChunkID(reply.GetChunks()[0].GetChunk())); err != nil {
		return nil, false, err
	}
	return s.readChunks(ctx, r)
}

// getChunksToWrite is GetChunks for a writer. The caller has blocked the finalizing of the tail
// (BeginUse). A writer needs no exact length, and asking the primary would delay every write.
func (s *Service) getChunksToWrite(ctx context.Context, r *dfsv1.GetChunksRequest, id dfs.InodeID) (*dfsv1.GetChunksReply, error) {
	s.expectWrites(id)
	session := dfs.SessionID(r.GetSession())
	reply, opened, err := s.readDecodedChunks(ctx, r)
	if err != nil {
		return nil, err
	}
	grant := writeGrant{}
	if len(reply.GetChunks()) > 0 {
		grant = s.beginWriteGrant(id, reply.GetChunks()[0], session, r.GetBehind())
		defer grant.end(false)
	}
	if !opened || grant.asked() || s.reopens(id) {
		// The tail must be open before the client uses the reply, and the chunks may change until
		// then.
		if err = s.openTail(ctx, id, grant, r.GetObeysLimit()); err == nil {
			reply, _, err = s.readChunks(ctx, r)
		}
		if err != nil {
			return nil, err
		}
	}
	if err := s.replicas.Unsynced.EndAppends(ctx, id, session); err != nil {
		return nil, err
	}
	s.letWrite(ctx, session, id)
	if c := reply.GetChunks(); len(c) > 0 {
		if err := s.replicas.MayGrow(c[0]); err != nil {
			return nil, err
		}
	}
	if r.GetWanted() != nil {
		if err := s.checkWanted(ctx, session, id, r.GetWanted()); err != nil {
			return nil, err
		}
	}
	if reply.WriteLimit, err = s.writeLimit(session, id); err != nil {
		return nil, err
	}
	s.replicas.Fleet.Fill(reply.GetChunks()...)
	reply.Behind = uint64(grant.end(true))
	return reply, nil
}

// readChunks builds the reply of GetChunks, without addresses and the exact length. opened is false
// if the tail must be opened first.
func (s *Service) readChunks(ctx context.Context, r *dfsv1.GetChunksRequest) (reply *dfsv1.GetChunksReply, opened bool, err error) {
	v, err := s.Read(ctx, r.GetMinIndex())
	if err != nil {
		return nil, false, err
	}
	defer v.Close()
	id := dfs.InodeID(r.GetInode())
	n, err := namespace.GetFile(v, id)
	if err == nil && r.GetForWrite() {
		err = v.MayWrite(dfs.SessionID(r.GetSession()), id, &n)
	}
	if err != nil {
		return nil, false, err
	}
	first, count := r.GetFirst(), int64(min(r.GetCount(), maxGetChunks))
	if r.GetLast() {
		first, count = max(0, n.Chunks-1), 1
	}
	reply = &dfsv1.GetChunksReply{Attr: fsm.AttrOf(id, &n), InlineData: n.Inline, Index: uint64(v.Index())}
	if r.GetUnsynced() {
		loss, err := v.LossOf(id)
		if reply.LostAt = loss.GetIndex(); err == nil {
			reply.Chunks, err = s.replicas.Configs.UnsyncedConfigs(v, id, &n, first, int(count))
		}
		return reply, true, err
	}
	reply.Chunks, err = v.FileConfigs(id, first, int(count))
	reply.OnlySeed = r.GetAfterFailure() && fsm.OnlySeed(&n, reply.GetChunks())
	if err == nil && r.GetDated() {
		err = v.AddDates(r, reply)
	}
	// This applies to any chunk, not only the last: while the tail is not open, no client may write
	// to the file.
	return reply, n.TailOpen || !r.GetForWrite() || len(reply.GetChunks()) == 0, err
}

// openTail commits that the primary of the last chunk now knows the file's length. It also commits
// the write delegation, if one was asked for. Unless the client obeys a WriteLimit, it returns
// ErrSpaceQuota for a closed tail in a directory that is over its limit.
func (s *Service) openTail(ctx context.Context, id dfs.InodeID, grant writeGrant, obeysLimit bool) error {
	v, err := s.View()
	if err != nil {
		return err
	}
	if !obeysLimit {
		err = v.CheckReopen(id, pki.PeerOf(ctx).Path())
	}
	if v.Close(); err != nil {
		return err
	}
	cmd := &dfsv1.OpenTailCommand{Inode: uint64(id), Reopens: s.reopens(id)}
	if grant.asked() {
		cmd.Behind = uint64(grant.session)
	}
	_, err = s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_OpenTail{OpenTail: cmd}})
	return err
}

// AddChunk returns a file's chunk at an index for writing, and creates it if necessary.
func (s *Service) AddChunk(ctx context.Context, r *dfsv1.AddChunkRequest) (*dfsv1.AddChunkReply, error) {
	if err := CheckHeader(r.GetHeader()); err != nil {
		return nil, err
	}
	id := dfs.InodeID(r.GetInode())
	if err := s.replicas.Unsynced.Await(ctx, id); err != nil {
		return nil, err
	}
	if r.GetIndex() > 0 {
		if err := s.replicas.Configs.AwaitSyncBelow(ctx, id); err != nil {
			return nil, err
		}
	}
	used, err := s.sessions.BeginUse(ctx, id)
	if err != nil {
		return nil, err
	}
	defer used()
	s.expectWrites(id)
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	n, err := namespace.GetFile(v, id)
	exists, existing := false, dfs.ChunkID(0)
	if err == nil && r.GetIndex() >= 0 && r.GetIndex() < n.Chunks {
		existing, exists, err = v.FileChunk(id, r.GetIndex())
	}
	decode := exists && v.MayWrite(dfs.SessionID(r.GetHeader().GetSession()), id, &n) == nil
	v.Close()
	if decode {
		err = s.replicas.MakeWritable(ctx, existing)
	}
	if err != nil {
		return nil, err
	}
	if err := s.recallWrite(ctx, id, &n); err != nil {
		return nil, err
	}
	session := dfs.SessionID(r.GetHeader().GetSession())
	grant := s.beginWriteGrant(id, nil, session, r.GetBehind())
	defer grant.end(false)
	if r.Behind = 0; grant.asked() && !exists {
		r.Behind = uint64(session)
	}
	if r.GetIndex() < 0 || r.GetIndex() >= dfs.MaxFileLength/n.ChunkSize() {
		return nil, dfserr.Errorf(dfserr.ErrFileTooLarge, "chunk %d of inode %d with chunks of %d bytes", r.GetIndex(), id, n.ChunkSize())
	}
	obeysLimit := r.GetObeysLimit()
	r = proto.CloneOf(r) // the handler may run again with the same request
	r.ObeysLimit = false // it does not go into the log
	cmd := &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_AddChunk{AddChunk: r}}
	if !exists {
		if cmd.Placement, err = s.replicas.Place(ctx, s.policyOf(id).GetClass(), n.Replication, r.GetNearServer(), n.ChunkSize()); err != nil {
			return nil, err
		}
	}
	if !exists && r.GetIndex() >= n.Chunks {
		// The file's end is about to move, even if the caller gives up.
		done, err := s.LockEnd(ctx, id)
		if err != nil {
			return nil, err
		}
		defer done()
		var release func()
		ctx, release = s.Detach(ctx)
		defer release()
		if n, err = s.Inode(id); err != nil {
			return nil, err
		}
		if r.GetIndex() >= n.Chunks {
			if cmd.TailLength, err = s.holdTail(ctx, id, &n); err != nil {
				return nil, err
			}
		}
	}
	res, err := s.Propose(ctx, cmd)
	if err != nil {
		return nil, err
	}
	if len(res.GetChunks()) != 1 {
		return nil, dfserr.Errorf(dfserr.ErrStaleInode, "chunk %d of inode %d", r.GetIndex(), id)
	}
	if !res.GetAttr().GetTailOpen() || grant.asked() && r.GetBehind() == 0 || s.reopens(id) {
		// The length was finalized, and the chunk existed already or is not the last one.
		if err := s.openTail(ctx, id, grant, obeysLimit); err != nil {
			return nil, err
		}
		res.Attr.TailOpen = true
	}
	if err := s.replicas.Unsynced.EndAppends(ctx, id, session); err != nil {
		return nil, err
	}
	s.letWrite(ctx, session, id)
	config := res.GetChunks()[0]
	s.replicas.Fleet.Fill(config)
	if res.GetCreated() {
		s.chunkCreated(config)
	}
	limit, err := s.writeLimit(session, id)
	if err != nil {
		return nil, err
	}
	outdated, err := s.appendedOutdated(r)
	if err != nil {
		return nil, err
	}
	number := grant.end(true)
	return &dfsv1.AddChunkReply{
		Chunk: config, Attr: res.GetAttr(), Index: res.GetIndex(), Behind: uint64(number), WriteLimit: limit, AppendedOutdated: outdated,
		AmpleSpace: number != 0 && s.hasFreeSpace(id, config, wideWriteBackMinFree),
	}, nil
}

// CommitLength records the length that a writer has reached. It finalizes the tail if the only
// writer closes.
func (s *Service) CommitLength(ctx context.Context, r *dfsv1.CommitLengthRequest) (*dfsv1.AttrReply, error) {
	if err := CheckHeader(r.GetHeader()); err != nil {
		return nil, err
	}
	if r.GetLength() < 0 || r.GetLength() > dfs.MaxFileLength {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "length %d of inode %d", r.GetLength(), r.GetInode())
	}
	if len(r.GetCounts()) > chunks.MaxCounts {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "counts of %d chunks, the limit is %d", len(r.GetCounts()), chunks.MaxCounts)
	}
	id, session := dfs.InodeID(r.GetInode()), dfs.SessionID(r.GetHeader().GetSession())
	if r.GetCanVerify() && s.replicas.Unsynced.MayHaveLost(id, r.GetCounts()) {
		return nil, dfserr.Errorf(dfserr.ErrUnsyncedLost, "the servers of inode %d have lost power while it was being written", id)
	}
	r.CanVerify = false
	cmd := &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_CommitLength{CommitLength: r}}
	if n := r.GetRename(); n != nil {
		if err := checkRequest(r.GetHeader(), []*dfsv1.Ref{n.GetOldParent(), n.GetNewParent()}, n.GetOldName(), n.GetNewName()); err != nil {
			return nil, err
		}
		n.Header = nil
		if err := s.syncReplacement(ctx, cmd, n); err != nil {
			return nil, err
		}
	}
	if r.GetClosing() {
		done, ok := s.sessions.BeginFinalizeBy(session, id)
		if ok {
			// Continue even if the caller gives up: the command may still finalize the tail, and no
			// other session may get write locations until it has.
			var release func()
			ctx, release = s.Detach(ctx)
			defer release()
			defer done()
		} else {
			r.Closing = false // other writers remain, and the last of them finalizes the tail
		}
	}
	if s.datesDiscardedWrites(r) {
		r.Modified = false
	}
	cmd.OthersWrite = s.expectsOtherWriters(session, id)
	cmd.NotSoleWriter = s.sessions.SoleWriter(id) != session
	s.coverDeadWriters(cmd)
	res, err := s.watchingWrites(ctx, fsm.SetsCloseTime(r), s.proposeUnnaming, cmd)
	if err != nil {
		return nil, err
	}
	s.replicas.Unsynced.Closed(id)
	if r.GetClosing() {
		if n, err := s.Inode(id); err == nil {
			s.Coherence.DropStale(id, session, n.DelegationIndex, time.Now())
		}
	}
	if r.GetModified() && !r.GetRelease() && !cmd.GetNotSoleWriter() && res.GetAttr().GetTailOpen() {
		s.replicas.Configs.TimeRecorded(id)
	}
	if r.GetRename() != nil {
		s.gc.Wake()
	}
	if r.GetRelease() {
		s.handleClosed(session, id, true, r.GetHandle())
	}
	// The caller knows how much it has written. An exact length would cost a call to the primary
	// per fsync.
	return &dfsv1.AttrReply{Attr: res.GetAttr(), Index: res.GetIndex()}, nil
}

// ReportFailure handles a report about a failed replica.
func (s *Service) ReportFailure(ctx context.Context, r *dfsv1.ReportFailureRequest) (*dfsv1.ReportFailureReply, error) {
	return s.replicas.Configs.ReportFailure(ctx, r, s.authz.OnlyReads(ctx, r))
}
