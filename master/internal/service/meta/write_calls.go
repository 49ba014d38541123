package meta

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/permission"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// Calls that change the namespace.

// proposeAll proposes a command repeatedly until it is complete. A command that deletes or changes
// very many records works in bounded steps, under one request number. When proposeAll returns, the
// dropped chunks are fenced.
func (s *Service) proposeAll(ctx context.Context, cmd *dfsv1.Command) (*dfsv1.Result, error) {
	for {
		res, err := s.Propose(ctx, cmd)
		if err == nil && res.GetDropped() > 0 {
			// For a session from an earlier term this may be a retry, which the previous leader has
			// partly executed.
			err = s.replicas.Configs.FenceDropped(ctx, dfs.Index(res.GetIndex()), dfs.Index(cmd.GetHeader().GetSession()) <= s.BeganAt)
		}
		if err != nil || !res.GetMore() {
			return res, err
		}
	}
}

// checkCreate checks what can be checked before a create goes into the log.
func checkCreate(r *dfsv1.CreateRequest) error {
	names := [][]byte{r.GetName()}
	if r.GetUnnamed() {
		names = nil
	}
	if err := checkRequest(r.GetHeader(), []*dfsv1.Ref{r.GetParent()}, names...); err != nil {
		return err
	}
	switch {
	case r.GetUnnamed() && (len(r.GetName()) > 0 || !r.GetOpen() || r.GetTruncate()):
		return dfserr.Errorf(dfserr.ErrInvalid, "an unnamed file must be created open, without a name and without truncation")
	case r.GetOpen() && r.GetMode()&namespace.TypeMask == namespace.TypeDir:
		return dfserr.Errorf(dfserr.ErrInvalid, "directory %q cannot be opened for writing", r.GetName())
	case len(r.GetData()) > dfs.InlineMax:
		return dfserr.Errorf(dfserr.ErrFileTooLarge, "create %q with %d bytes of data, the limit is %d", r.GetName(), len(r.GetData()), dfs.InlineMax)
	case len(r.GetSymlinkTarget()) > dfs.SymlinkMax:
		return dfserr.Errorf(dfserr.ErrNameTooLong, "link target of %q is %d bytes long, the limit is %d",
			r.GetName(), len(r.GetSymlinkTarget()), dfs.SymlinkMax)
	case r.GetChunkSize() != 0 && !dfs.ValidChunkSize(r.GetChunkSize()):
		return dfserr.Errorf(dfserr.ErrInvalid, "chunk size %d: expected a power of two from %d to %d",
			r.GetChunkSize(), dfs.MinChunkSize, dfs.MaxChunkSize)
	case r.GetReplication() > dfs.MaxReplication:
		return dfserr.Errorf(dfserr.ErrInvalid, "replication %d, the limit is %d", r.GetReplication(), dfs.MaxReplication)
	}
	return nil
}

// Create creates an inode of any type, or opens an existing file for writing.
func (s *Service) Create(ctx context.Context, r *dfsv1.CreateRequest) (*dfsv1.OpenReply, error) {
	if err := checkCreate(r); err != nil {
		return nil, err
	}
	cmd := &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Create{Create: r}}
	if r.GetTruncate() {
		if _, err := s.recallWriteByName(ctx, cmd); err != nil {
			return nil, err
		}
		var release func()
		ctx, release = s.Detach(ctx)
		defer release()
	}
	if r.GetWantChunk() {
		policy := s.predictPolicy(func(v *fsm.View) fsm.Policy { return v.PolicyForCreate(r) })
		replication := r.GetReplication()
		if replication == 0 && !r.GetReplicationSet() {
			replication = cmp.Or(policy.GetReplication(), dfs.DefaultReplication)
		}
		size := r.GetChunkSize()
		if size == 0 {
			size = dfs.DefaultChunkSize
		}
		// Without chunkservers the file is still created, and the client gets the error when it
		// asks for the chunk.
		if placed, err := s.replicas.Place(ctx, policy.GetClass(), replication, r.GetNearServer(), size); err == nil {
			cmd.Placement = placed
		} else {
			r.WantChunk = false
		}
	}
	if r.GetOpen() {
		if err := s.sessions.MayOpen(dfs.SessionID(r.GetHeader().GetSession())); err != nil {
			return nil, err
		}
		ticket := s.sessions.BeginCreate()
		defer s.sessions.EndCreate(ticket)
	}
	if r.GetMode()&namespace.TypeMask != namespace.TypeDir {
		var done func()
		ctx, done = s.offerDirDelegation(ctx, r.GetHeader(), dfs.InodeID(r.GetParent().GetInode()))
		defer done()
	} // otherwise the delegation is on the new directory, which no other session knows
	since, before := s.sessions.WriterMark(), s.DB.Applied()
	res, err := s.proposeAll(ctx, cmd)
	for errors.Is(err, dfserr.ErrBusy) {
		// The name points to another file by now.
		found, ferr := s.recallWriteByName(ctx, cmd)
		if ferr != nil || !found {
			return nil, cmp.Or(ferr, err)
		}
		res, err = s.proposeAll(ctx, cmd)
	}
	if err != nil {
		return nil, err
	}
	id := dfs.InodeID(res.GetAttr().GetInode())
	session := dfs.SessionID(r.GetHeader().GetSession())
	if r.GetOpen() {
		if err := s.sessions.OpenHandle(session, id, true, r.GetHandle()); err != nil {
			return nil, err
		}
		if err := s.recallWrite(ctx, id, nil); err != nil {
			s.sessions.EndOpen(session, id, true, r.GetHandle(), false)
			return nil, err
		}
		made := res.GetCreated() && dfs.Index(res.GetIndex()) > before // and not by an earlier attempt of the request
		if err := s.openedToWrite(ctx, session, id, made, since); err != nil {
			s.sessions.EndOpen(session, id, true, r.GetHandle(), false)
			return nil, err
		}
	}
	if k := res.GetChunks(); len(k) == 1 {
		s.chunkCreated(k[0])
	}
	reply, err := s.createReply(ctx, session, res)
	if r.GetOpen() {
		s.sessions.EndOpen(session, id, true, r.GetHandle(), err == nil)
	}
	return reply, err
}

// recallWriteByName recalls the write delegation on the file that a create is about to truncate,
// and records that in the command. Earlier writes must not arrive after the truncation. found is
// false if the name does not resolve.
func (s *Service) recallWriteByName(ctx context.Context, cmd *dfsv1.Command) (found bool, err error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return false, err
	}
	r := cmd.GetCreate()
	path := r.GetName()
	if parent := r.GetParent().GetPath(); len(parent) > 0 {
		path = slices.Concat(parent, []byte("/"), path)
	}
	id, n, err := v.Resolve(fsm.CallerOf(r.GetHeader().GetCaller()), fsm.RefOf(&dfsv1.Ref{Inode: r.GetParent().GetInode(), Path: path}))
	v.Close()
	if err != nil {
		return false, nil // the command reports the error
	}
	cmd.BehindEnded = uint64(n.DelegationIndex)
	return true, s.recallAllWrites(ctx, id, &n)
}

func (s *Service) createReply(ctx context.Context, session dfs.SessionID, res *dfsv1.Result) (*dfsv1.OpenReply, error) {
	if a := res.GetAttr(); a.GetNlink() == 0 { // it may be gone if this is a retry whose first reply was lost in a failover
		if _, err := s.Inode(dfs.InodeID(a.GetInode())); err != nil {
			return nil, err
		}
	}
	if a := res.GetAttr(); !res.GetCreated() && a.GetChunks() > 0 && len(res.GetChunks()) == 0 {
		// An existing file: the caller gets what an open would give.
		n, err := s.Inode(dfs.InodeID(a.GetInode()))
		if err == nil {
			return s.openReply(ctx, dfs.InodeID(a.GetInode()), &n, dfs.Index(res.GetIndex()))
		}
		if !errors.Is(err, dfserr.ErrStaleInode) {
			return nil, err
		}
	}
	s.replicas.Fleet.Fill(res.GetChunks()...)
	attr := res.GetAttr()
	if !res.GetCreated() {
		var err error
		if attr, err = s.completeResult(ctx, attr); err != nil {
			return nil, err
		}
	}
	var limit *dfsv1.WriteLimit
	if len(res.GetChunks()) > 0 {
		var err error
		if limit, err = s.writeLimit(session, dfs.InodeID(attr.GetInode())); err != nil {
			return nil, err
		}
	}
	return &dfsv1.OpenReply{
		Leased: res.GetCreated() && s.grantAttr(session, attr, dfs.Index(res.GetIndex())),
		Attr:   attr, InlineData: res.GetInlineData(), Chunks: res.GetChunks(), Index: res.GetIndex(), Created: res.GetCreated(), Changed: res.GetChanged(),
		Names: res.GetNames(), NamesLevel: namespace.Level, WriteLimit: limit,
	}, nil
}

// openReply builds the reply to an open.
func (s *Service) openReply(ctx context.Context, id dfs.InodeID, n *namespace.Inode, index dfs.Index) (*dfsv1.OpenReply, error) {
	attr, err := s.attr(ctx, id, n)
	if err != nil {
		return nil, err
	}
	reply := &dfsv1.OpenReply{Attr: attr, InlineData: n.Inline, Index: uint64(index)}
	if attr.GetChunks() > 0 {
		v, err := s.View()
		if err != nil {
			return nil, err
		}
		reply.Chunks, err = v.FileConfigs(id, 0, OpenChunks)
		v.Close()
		if err != nil {
			return nil, err
		}
		s.replicas.Fleet.Fill(reply.GetChunks()...)
	}
	return reply, nil
}

// Remove removes a name or a tree.
func (s *Service) Remove(ctx context.Context, r *dfsv1.RemoveRequest) (*dfsv1.RemoveReply, error) {
	if err := checkRequest(r.GetHeader(), []*dfsv1.Ref{r.GetParent()}, r.GetName()); err != nil {
		return nil, err
	}
	if err := checkFiles(r.GetFiles()); err != nil {
		return nil, err
	}
	files, removed := r.GetFiles(), r.GetRemoved()
	r.Files, r.Removed = nil, nil // they do not go into the log
	ctx, done := s.offerDirDelegation(ctx, r.GetHeader(), dfs.InodeID(r.GetParent().GetInode()))
	defer done()
	cmd := &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Remove{Remove: r}}
	defer s.offerTree(cmd, removed)()
	res, err := s.proposeUnnaming(ctx, cmd)
	if err != nil {
		return nil, err
	}
	s.gc.Wake()
	reply := &dfsv1.RemoveReply{Index: res.GetIndex(), Changed: res.GetChanged(), Names: res.GetNames(), NamesLevel: namespace.Level}
	if session := dfs.SessionID(r.GetHeader().GetSession()); res.GetNames() != 0 {
		reply.Unused, reply.Granted = s.unused(session, files), s.grantedDirs(session, res.GetGranted())
	}
	return reply, nil
}

// Rename renames an inode, or exchanges two.
func (s *Service) Rename(ctx context.Context, r *dfsv1.RenameRequest) (*dfsv1.AttrReply, error) {
	if err := checkRequest(r.GetHeader(), []*dfsv1.Ref{r.GetOldParent(), r.GetNewParent()}, r.GetOldName(), r.GetNewName()); err != nil {
		return nil, err
	}
	if err := s.prepareRename(ctx, r.GetHeader(), r); err != nil {
		return nil, err
	}
	cmd := &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Rename{Rename: r}}
	if err := s.syncReplacement(ctx, cmd, r); err != nil {
		return nil, err
	}
	res, err := s.proposeUnnaming(ctx, cmd)
	if err != nil {
		return nil, err
	}
	s.gc.Wake()
	a := res.GetAttr()
	if s.mayBeInexact(a) { // No client needs the length, and a kernel blocks other renames meanwhile.
		a = s.withBound(a)
	}
	return &dfsv1.AttrReply{Attr: a, Index: res.GetIndex(), Changed: res.GetChanged()}, nil
}

// Link creates a hard link.
func (s *Service) Link(ctx context.Context, r *dfsv1.LinkRequest) (*dfsv1.AttrReply, error) {
	if err := checkRequest(r.GetHeader(), []*dfsv1.Ref{r.GetTarget(), r.GetParent()}, r.GetName()); err != nil {
		return nil, err
	}
	reply, err := s.prepareReply(ctx, r.GetTarget())
	if err != nil {
		return nil, err
	}
	if err := s.prepareEntering(ctx, r.GetHeader(), r.GetTarget(), r.GetParent()); err != nil {
		return nil, err
	}
	res, err := s.Propose(ctx, &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Link{Link: r}})
	return reply(ctx, res, err)
}

// SetAttr changes an inode's attributes.
func (s *Service) SetAttr(ctx context.Context, r *dfsv1.SetAttrRequest) (*dfsv1.AttrReply, error) {
	if err := checkRequest(r.GetHeader(), []*dfsv1.Ref{r.GetRef()}); err != nil {
		return nil, err
	}
	if r.GetReplication() > dfs.MaxReplication {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "replication %d, the limit is %d", r.GetReplication(), dfs.MaxReplication)
	}
	reply, err := s.prepareReply(ctx, r.GetRef())
	if err != nil {
		return nil, err
	}
	freezes := namespace.Flags(r.GetFlags())&namespace.Immutable != 0
	if freezes {
		// Acknowledged write-back must reach the replicas first.
		if id, n, err := s.resolve(ctx, r.GetHeader(), r.GetRef()); err == nil && n.IsRegular() {
			if err := s.recallAllWrites(ctx, id, &n); err != nil {
				return nil, err
			}
		}
		if err := ctx.Err(); err != nil { // The file may not have been looked up.
			return nil, err
		}
		var release func()
		ctx, release = s.Detach(ctx) // if it stopped halfway, writers could continue on an immutable file
		defer release()
	}
	if setsTime(r) {
		if err := s.awaitEarlierWrites(ctx, r); err != nil {
			return nil, err
		}
	}
	res, err := s.watchingWrites(ctx, setsTime(r), s.proposeAll, &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_SetAttr{SetAttr: r}})
	if err == nil && freezes {
		err = s.retireFenced(ctx, dfs.InodeID(res.GetAttr().GetInode()))
	}
	if err == nil && r.Replication != nil && res.GetAttr().GetChunks() > 0 {
		s.replicas.Repairer.ScanAll()
		s.replicationChanged(dfs.InodeID(res.GetAttr().GetInode()))
	}
	return reply(ctx, res, err)
}

func checkXattr(h *dfsv1.MutationHeader, ref *dfsv1.Ref, name []byte) error {
	if err := checkRequest(h, []*dfsv1.Ref{ref}); err != nil {
		return err
	}
	if permission.IsACLName(string(name)) {
		h.Covers = nil // a client that does not know ACLs must lose its lease
	}
	if len(name) == 0 || len(name) > dfs.XattrNameMax {
		return dfserr.Errorf(dfserr.ErrRange, "attribute name %.32q is %d bytes long, the limit is %d", name, len(name), dfs.XattrNameMax)
	}
	return nil
}

// Accessed records access times. It drops them if the disk is nearly full.
func (s *Service) Accessed(ctx context.Context, r *dfsv1.AccessedRequest) (*dfsv1.AccessedReply, error) {
	if len(r.GetAccesses()) == 0 || s.CheckSpace() != nil {
		return &dfsv1.AccessedReply{Index: uint64(s.DB.Applied())}, nil
	}
	if len(r.GetAccesses()) > fsm.MaxAccesses {
		return nil, dfserr.Errorf(dfserr.ErrTooBig, "%d access times, the limit is %d", len(r.GetAccesses()), fsm.MaxAccesses)
	}
	now := s.Now().UnixNano()
	for _, a := range r.GetAccesses() {
		a.AtNs = min(a.GetAtNs(), now) // any reader supplies the time, so it must not be in the future
		a.Permit = 0                   // it does not go into the log
	}
	res, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Accessed{Accessed: r}})
	if err != nil {
		return nil, err
	}
	return &dfsv1.AccessedReply{Index: res.GetIndex()}, nil
}

// SetXattr sets an extended attribute.
func (s *Service) SetXattr(ctx context.Context, r *dfsv1.SetXattrRequest) (*dfsv1.AttrReply, error) {
	if err := checkXattr(r.GetHeader(), r.GetRef(), r.GetName()); err != nil {
		return nil, err
	}
	if len(r.GetValue()) > dfs.XattrValueMax {
		return nil, dfserr.Errorf(dfserr.ErrTooBig,
			"value of attribute %q is %d bytes long, the limit is %d", r.GetName(), len(r.GetValue()), dfs.XattrValueMax)
	}
	res, err := s.Propose(ctx, &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_SetXattr{SetXattr: r}})
	return s.boundReply(ctx, res, err)
}

// RemoveXattr removes an extended attribute.
func (s *Service) RemoveXattr(ctx context.Context, r *dfsv1.RemoveXattrRequest) (*dfsv1.AttrReply, error) {
	if err := checkXattr(r.GetHeader(), r.GetRef(), r.GetName()); err != nil {
		return nil, err
	}
	res, err := s.Propose(ctx, &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_RemoveXattr{RemoveXattr: r}})
	return s.boundReply(ctx, res, err)
}

// Truncate sets a file's length. When it returns, the truncated bytes are gone permanently: no
// replica of a dropped chunk accepts writes or answers reads, and the last chunk has been
// shortened. Appends go only to the new end. Until then no client learns the new length
// (coherence.Table.EndTruncations).
func (s *Service) Truncate(ctx context.Context, r *dfsv1.TruncateRequest) (*dfsv1.AttrReply, error) {
	if err := checkRequest(r.GetHeader(), []*dfsv1.Ref{r.GetRef()}); err != nil {
		return nil, err
	}
	if r.GetLength() < 0 {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "truncate to %d", r.GetLength())
	}
	if r.GetLength() > dfs.MaxFileLength {
		return nil, dfserr.Errorf(dfserr.ErrFileTooLarge, "truncate to %d, the limit is %d", r.GetLength(), dfs.MaxFileLength)
	}
	ref := r.GetRef()
	if r.GetHandleInode() != 0 {
		ref = &dfsv1.Ref{Inode: r.GetHandleInode()}
	}
	id, n, resolveErr := s.resolve(ctx, r.GetHeader(), ref)
	if errors.Is(resolveErr, dfserr.ErrNamesHeld) {
		return nil, resolveErr
	}
	if resolveErr == nil && r.GetLength() > 0 {
		if err := s.replicas.Unsynced.Await(ctx, id); err != nil {
			return nil, err
		}
	}
	if resolveErr == nil {
		// Recall before taking the file's lock, because the holder's writes may need that lock.
		end := s.recallWrite
		if first, ok, err := s.firstChunk(id); err != nil {
			return nil, err
		} else if !ok || first*n.ChunkSize() >= r.GetLength() {
			end = s.recallAllWrites
		}
		if err := end(ctx, id, &n); err != nil {
			return nil, err
		}
		done, err := s.LockEnd(ctx, id)
		if err != nil {
			return nil, err
		}
		defer done()
		n, resolveErr = s.Inode(id)
	}
	// The waits above end with the caller's attempt, or its retries would pile up behind them.
	if err := ctx.Err(); err != nil { // resolveErr may only say so, and must not become the stored reply
		return nil, err
	}
	ctx, release := s.Detach(ctx)
	defer release()
	// From here on the file is named by inode, so that its length is not applied to another file
	// that takes its name. The command is proposed even if the name is gone, because it may be a
	// retry whose reply is remembered.
	byInode := &dfsv1.TruncateRequest{
		Header: r.GetHeader(), Ref: &dfsv1.Ref{Inode: uint64(id)},
		Length: r.GetLength(), HandleInode: r.GetHandleInode(), Grow: r.GetGrow(),
	}
	if resolveErr != nil {
		byInode.Ref.Inode = noInode
	}
	cmd := &dfsv1.Command{Header: r.GetHeader(), Op: &dfsv1.Command_Truncate{Truncate: byInode}}
	var res *dfsv1.Result
	var err error
	for {
		if cmd.TailLength, err = s.holdTail(ctx, id, &n); err != nil {
			return nil, err
		}
		if !r.GetGrow() && r.GetLength() < max(n.Length, cmd.GetTailLength()) {
			if err := s.checkNewEnd(ctx, id, &n, r.GetLength()); err != nil {
				return nil, err
			}
		}
		res, err = s.proposeAll(ctx, cmd)
		if resolveErr != nil && err != nil {
			return nil, resolveErr
		}
		if !errors.Is(err, dfserr.ErrBusy) {
			break
		}
		if err := s.makeTruncatable(ctx, id, &n, r.GetLength()); err != nil {
			return nil, err
		}
		if n, err = s.Inode(id); err != nil {
			return nil, err
		}
	}
	if err != nil {
		return nil, err
	}
	id = dfs.InodeID(res.GetAttr().GetInode())
	if res.GetAttr().GetChunks() > 0 {
		if err := s.applyTruncation(ctx, id, r.GetLength()); err != nil {
			return nil, err
		}
	}
	return s.attrReply(ctx, res, nil)
}

// noInode is an inode that never exists.
const noInode = 1<<64 - 1

// resolve looks up the target of a mutation. The permission to change it is checked when the
// command is applied.
func (s *Service) resolve(ctx context.Context, h *dfsv1.MutationHeader, ref *dfsv1.Ref) (dfs.InodeID, namespace.Inode, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return 0, namespace.Inode{}, err
	}
	defer v.Close()
	return v.Resolve(fsm.CallerOf(h.GetCaller()), fsm.RefOf(ref))
}

// checkNewEnd refuses to shorten a file into lost bytes, or into a seed that no chunkserver can
// store, because no primary could apply that.
func (s *Service) checkNewEnd(ctx context.Context, id dfs.InodeID, n *namespace.Inode, length int64) error {
	if n.Chunks == 0 || length%n.ChunkSize() == 0 {
		return nil
	}
	chunk, ok, err := s.fileChunk(id, length/n.ChunkSize())
	if err != nil || !ok {
		return err
	}
	if err := s.checkSeedFits(ctx, chunk); err != nil {
		return err
	}
	return s.replicas.Configs.CheckTruncation(ctx, chunk, length%n.ChunkSize())
}

// makeTruncatable removes what keeps the chunk that contains length from being truncated: it is
// coded, or an earlier truncation is pending.
func (s *Service) makeTruncatable(ctx context.Context, id dfs.InodeID, n *namespace.Inode, length int64) error {
	if n.ChunkSize() == 0 {
		return nil
	}
	chunk, ok, err := s.fileChunk(id, length/n.ChunkSize())
	if ok && length%n.ChunkSize() != 0 {
		err = s.replicas.MakeWritable(ctx, chunk)
	}
	if err != nil {
		return err
	}
	return s.applyTruncation(ctx, id, length)
}

// applyTruncation has the primary apply the pending truncation, if any, of the chunk that contains
// length.
func (s *Service) applyTruncation(ctx context.Context, id dfs.InodeID, length int64) error {
	n, err := s.Inode(id)
	if errors.Is(err, dfserr.ErrStaleInode) {
		return nil
	}
	if err != nil || n.ChunkSize() == 0 {
		return err
	}
	chunk, ok, err := s.fileChunk(id, length/n.ChunkSize())
	if err != nil || !ok {
		return err
	}
	if err := s.replicas.Configs.ApplyTruncation(ctx, chunk); errors.Is(err, dfserr.ErrUnsyncedLost) {
		return err
	} else if err != nil && !isGone(err) {
		return dfserr.Errorf(dfserr.BusyAfter(err), "inode %d: chunk %s cannot be truncated at the moment (%v)", id, chunk, err)
	}
	return nil
}
