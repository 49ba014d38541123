package meta

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	"dfs/master/internal/clientstate/coherence"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Directory delegations (docs/design/delegations.md). A session that is the only user of a
// directory may get a delegation on it. It then creates, renames, links and removes files there
// locally, and sends the changes to the master later. The delegation is stored in the directory's
// inode. The state machine rejects another session's read or change that runs into it. That call
// waits here until the holder has committed its changes and returned the delegation, and then
// starts again. A holder that stays unresponsive for as long as it may trust its cache loses the
// delegation. Once the delegation is out of the state, the holder's later changes are rejected.

// offerDirDelegation decides whether a command may grant the directory delegation that it requests.
// It may not while other sessions use the directory or space is short. Until the command is
// applied, other sessions get no lease on the directory and so cannot cache its name. The caller
// proposes the command with the returned context and then calls done.
func (s *Service) offerDirDelegation(ctx context.Context, h *dfsv1.MutationHeader, dir dfs.InodeID) (_ context.Context, done func()) {
	id, now := dfs.SessionID(h.GetSession()), time.Now()
	if !h.GetNames() {
		return ctx, func() {}
	}
	release := s.Coherence.Withhold([]dfs.InodeID{dir}, id)
	if s.endsDelegations() || !s.Coherence.OnStream(id, h.GetCache(), now) || !s.onlyUser(id, dir, now) {
		h.Names = false
		release()
		return ctx, func() {}
	}
	ctx, cancel := s.Detach(ctx)
	return ctx, func() { cancel(); release() }
}

// endsDelegations reports whether the leader refuses changes, so that clients must not make them by
// themselves.
func (s *Service) endsDelegations() bool {
	return s.CheckSpace() != nil || s.replicas.Settings().ManualSafeMode()
}

// onlyUser reports whether no other session uses or wants a directory.
func (s *Service) onlyUser(id dfs.SessionID, dir dfs.InodeID, now time.Time) bool {
	return !s.Coherence.CachedByOthers(dir, id, now) && !s.Coherence.WantedByOthers(dir, id, now)
}

// checkFiles bounds the list of files whose use by other sessions a session asks about.
func checkFiles(files []uint64) error {
	if len(files) > dfs.FilesAsked {
		return dfserr.Errorf(dfserr.ErrTooBig, "a query about %d files, the limit is %d", len(files), dfs.FilesAsked)
	}
	return nil
}

// unused returns the files that no other session has open or cached. While the asking session holds
// the delegation on their directory, no other session can reach such a file unless it has another
// name.
func (s *Service) unused(session dfs.SessionID, files []uint64) (list []uint64) {
	now := time.Now()
	for _, f := range files {
		// The order matters: a session that opened a file under a lease reports the handle before
		// the lease ends.
		if id := dfs.InodeID(f); s.Coherence.Unshared(id, session, now) && !s.sessions.OthersOpen(session, id) {
			list = append(list, f)
		}
	}
	return list
}

// RecallDirDelegations recalls the delegations that a call ran into, and waits until they have
// ended.
func (s *Service) RecallDirDelegations(ctx context.Context, d *term.Deps) error {
	return s.recallDirs(ctx, d.Session, d.Conflicts(), s.awaitDelegationEnd)
}

// RecallTree ends the delegations in a draining tree, so that the cluster has everything that
// programs have closed there. It repeats, because a holder can create delegated directories. It
// returns ErrInUse if a holder does not answer.
func (s *Service) RecallTree(ctx context.Context, top dfs.InodeID) error {
	for {
		v, err := s.View()
		if err != nil {
			return err
		}
		held, err := v.DelegationsBelow(top)
		m, _ := v.Mirror(top)
		if v.Close(); err != nil || len(held) == 0 || !m.GetDraining() {
			return err
		}
		if err := s.recallDirs(ctx, 0, held, s.awaitReturn); err != nil {
			return err
		}
	}
}

// recallDirs recalls directory delegations for a session, or for the leader if that is 0.
func (s *Service) recallDirs(
	ctx context.Context, session dfs.SessionID, held []*dfsv1.BehindRight, await func(context.Context, *coherence.Delegation) error,
) error {
	ending := map[dfs.InodeID]*coherence.Delegation{}
	var over []*dfsv1.BehindRight
	for _, b := range held {
		id := dfs.InodeID(b.GetInode())
		if ending[id] != nil {
			continue
		}
		n, err := s.Inode(id)
		if err != nil || uint64(n.DelegationIndex) != b.GetNumber() {
			continue // it has ended
		}
		r := s.Coherence.RecallForRequest(id, session, time.Now())
		if r == nil {
			r = s.Coherence.Inherit(coherence.ID{Inode: id, Number: n.DelegationIndex}, n.DelegatedTo)
		}
		ending[id] = r
		over = append(over, b)
	}
	for _, r := range ending {
		if err := await(ctx, r); err != nil {
			return err
		}
	}
	for part := range slices.Chunk(over, delegationsPerCommand) { // a listing may have run into thousands
		if _, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_EndNames{EndNames: &dfsv1.EndNamesCommand{Rights: part}}}); err != nil {
			return err
		}
	}
	return nil
}

// delegationsPerCommand is the most delegations that one command ends.
const delegationsPerCommand = 1024

// checkNameChanges bounds what goes into the log.
func checkNameChanges(r *dfsv1.ChangeNamesRequest) error {
	if err := CheckHeader(r.GetHeader()); err != nil {
		return err
	}
	return checkChanges(r)
}

// maxChange bounds one write-back change, in bytes. It exceeds the largest valid one.
const maxChange = 64 * dfs.KiB

func checkChanges(r *dfsv1.ChangeNamesRequest) error {
	if n := max(len(r.GetChanges()), len(r.GetRights())); n > fsm.MaxNameChanges {
		return dfserr.Errorf(dfserr.ErrTooBig, "%d directory operations, the limit is %d", n, fsm.MaxNameChanges)
	}
	if err := checkFiles(r.GetFiles()); err != nil {
		return err
	}
	for _, c := range r.GetChanges() {
		if err := checkCaller(c.GetCaller()); err != nil {
			return err
		}
		if n := proto.Size(c); n > maxChange {
			return dfserr.Errorf(dfserr.ErrTooBig, "a directory operation of %d bytes, the limit is %d", n, maxChange)
		}
		if made := c.GetCreate(); made.GetMode()&namespace.TypeMask == namespace.TypeDir && (made.GetOpen() || made.GetWantChunk()) {
			return dfserr.Errorf(dfserr.ErrInvalid, "directory %.32q cannot be created with options that are for files", made.GetName())
		}
		for _, ref := range []*dfsv1.Ref{
			c.GetCreate().GetParent(), c.GetRemove().GetParent(), c.GetRename().GetOldParent(),
			c.GetRename().GetNewParent(), c.GetLink().GetTarget(), c.GetLink().GetParent(), c.GetSetAttr().GetRef(),
		} {
			if len(ref.GetPath()) > 0 {
				return dfserr.Errorf(dfserr.ErrInvalid, "a write-back directory operation cannot use the path %.32q", ref.GetPath())
			}
		}
	}
	return nil
}

// ChangeNames commits a session's write-back changes. It does so even on a nearly full disk,
// because the client has already reported success to its programs.
func (s *Service) ChangeNames(ctx context.Context, r *dfsv1.ChangeNamesRequest) (*dfsv1.ChangeNamesReply, error) {
	if err := checkNameChanges(r); err != nil {
		return nil, err
	}
	files := r.GetFiles()
	r.Files = nil // they do not go into the log
	ticket := s.sessions.BeginCreate()
	defer s.sessions.EndCreate(ticket)
	session := dfs.SessionID(r.GetHeader().GetSession())
	for i, c := range r.GetChanges() {
		s.placeCreated(ctx, r.GetChanges()[:i+1])
		if commit := c.GetCommit(); commit.GetClosing() {
			done, ok := s.sessions.BeginFinalizeBy(session, dfs.InodeID(commit.GetInode()))
			if commit.Closing = ok; ok {
				// As in CommitLength.
				defer done()
				var release func()
				ctx, release = s.Detach(ctx)
				defer release()
			}
		}
	}
	since, before := s.sessions.WriterMark(), s.DB.Applied()
	res, err := s.proposeChanges(ctx, r.GetHeader(), r)
	if err != nil {
		return nil, err
	}
	if n := len(r.GetChanges()); n > 0 {
		s.intents.DropRequests(session, r.GetChanges()[n-1].GetNumber())
	}
	index := dfs.Index(res.GetIndex())
	reply := &dfsv1.ChangeNamesReply{
		Index: res.GetIndex(), Refused: res.GetRefused(), Reserved: res.GetReserved(),
		Tails: res.GetTails(), Enough: s.endsDelegations() || res.GetNearQuota(), Dirs: true, OldDirs: true, Unused: s.unused(session, files),
	}
	refused, made := res.GetRefused(), res.GetChunks()
	for i, c := range r.GetChanges() {
		if len(refused) > 0 && int(refused[0].GetAt()) == i {
			refused = refused[1:]
			continue
		}
		if commit := c.GetCommit(); commit != nil {
			s.intents.DropContent(session, dfs.InodeID(commit.GetInode()))
			s.replicas.Unsynced.Closed(dfs.InodeID(commit.GetInode()))
		}
		if commit := c.GetCommit(); commit.GetClosing() {
			if n, err := s.Inode(dfs.InodeID(commit.GetInode())); err == nil {
				s.Coherence.DropStale(dfs.InodeID(commit.GetInode()), session, n.DelegationIndex, time.Now())
			}
		}
		if c.GetCreate() == nil {
			continue
		}
		id := dfs.InodeID(c.GetInode())
		s.addReplication(reply, id)
		if c.GetCreate().GetOpen() {
			if err := s.openCreated(ctx, session, id, c.GetCreate().GetHandle(), index > before, since); err != nil {
				return nil, err
			}
		}
		if len(made) > 0 && made[0].GetInode() == c.GetInode() {
			reply.Chunks = append(reply.Chunks, s.createdChunk(ctx, session, id, made[0], c.GetBehind()))
			made = made[1:]
		}
		if !s.Lease(session, id, index) {
			reply.Unleased = append(reply.Unleased, c.GetInode())
			if c.GetCreate().GetMode()&namespace.TypeMask == namespace.TypeDir { // no recall will reveal that the session caches its name
				s.Coherence.AddKernelName(session, id, time.Now())
			}
		}
	}
	s.gc.Wake()
	return reply, nil
}

// proposeChanges commits write-back changes. Each rewrites the sums of its directory's ancestors,
// so changes in many deep directories may not fit into one command. They are then committed one by
// one like intents, and the whole request, which skips them by their numbers, gets the reply.
func (s *Service) proposeChanges(ctx context.Context, h *dfsv1.MutationHeader, r *dfsv1.ChangeNamesRequest) (*dfsv1.Result, error) {
	propose := func(h *dfsv1.MutationHeader, r *dfsv1.ChangeNamesRequest) (*dfsv1.Result, error) {
		return s.Propose(ctx, &dfsv1.Command{Header: h, Op: &dfsv1.Command_ChangeNames{ChangeNames: r}})
	}
	res, err := propose(h, r)
	unnumbered := func(c *dfsv1.NameChange) bool { return c.GetNumber() == 0 }
	if !errors.Is(err, dfserr.ErrTooBig) || slices.ContainsFunc(r.GetChanges(), unnumbered) {
		return res, err
	}
	parts := &dfsv1.Result{}
	for i, c := range r.GetChanges() {
		one := &dfsv1.ChangeNamesRequest{Intents: true, Rights: r.GetRights(), Changes: []*dfsv1.NameChange{c}}
		if res, err = propose(&dfsv1.MutationHeader{Session: h.GetSession(), Cache: h.GetCache()}, one); err != nil {
			return res, err
		}
		for _, refused := range res.GetRefused() {
			refused.At = uint32(i)
		}
		proto.Merge(parts, &dfsv1.Result{Refused: res.GetRefused(), Chunks: res.GetChunks(), NearQuota: res.GetNearQuota()})
	}
	if res, err = propose(h, r); err == nil {
		proto.Merge(res, parts)
	}
	return res, err
}

// placeCreated chooses the replicas for the last of the changes, if it creates a file with a chunk.
// Without chunkservers the file is still created, and the client gets the error when it asks for
// the chunk.
func (s *Service) placeCreated(ctx context.Context, changes []*dfsv1.NameChange) {
	c := changes[len(changes)-1]
	r := c.GetCreate()
	c.Placement = nil
	if !r.GetWantChunk() {
		return
	}
	policy := s.policyOfCreated(changes)
	replication := cmp.Or(policy.GetReplication(), dfs.DefaultReplication)
	if placed, err := s.replicas.Place(ctx, policy.GetClass(), replication, r.GetNearServer(), dfs.DefaultChunkSize); err == nil {
		c.Placement = placed
		c.Behind = c.GetBehind() && s.replicas.Fleet.HasFreeSpace(policy.GetClass(), writeBackMinFree, dfs.Recast[dfs.ServerID](placed)...)
	}
}

// createdChunk builds the reply about the first chunk of a file that a session has created and has
// open.
func (s *Service) createdChunk(ctx context.Context, session dfs.SessionID, id dfs.InodeID, config *dfsv1.ChunkConfig, delegate bool) *dfsv1.MadeChunk {
	made := &dfsv1.MadeChunk{Chunk: config}
	var err error
	if made.WriteLimit, err = s.writeLimit(session, id); err != nil {
		made.WriteLimit = &dfsv1.WriteLimit{Near: true} // the client asks before it writes more
	}
	if delegate && s.sessions.SoleWriter(id) == session {
		grant := writeGrant{svc: s, id: id, session: session}
		grant.delegation, grant.number = s.Coherence.BeginGrant(id, session, time.Now())
		made.Behind = uint64(grant.end(true))
	}
	s.letWrite(ctx, session, id)
	s.replicas.Fleet.Fill(config)
	s.chunkCreated(config)
	return made
}

// openCreated counts the write handle with which a file was created. The client may since have
// closed the handle and removed the file.
func (s *Service) openCreated(ctx context.Context, session dfs.SessionID, id dfs.InodeID, handle uint64, made bool, since uint64) error {
	err := s.sessions.OpenHandle(session, id, true, handle)
	if err == nil {
		err = s.openedToWrite(ctx, session, id, made, since)
		s.sessions.EndOpen(session, id, true, handle, err == nil)
	}
	if errors.Is(err, dfserr.ErrStaleInode) {
		return nil
	}
	return err
}
