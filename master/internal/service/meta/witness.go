package meta

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"dfs/internal/auth"
	"dfs/internal/claim"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/fsm"
	"dfs/master/intents"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// A client sends its intents to every voter (docs/design/intents.md), and a single master is the
// only one. This file logs them, and drops those that are done. A follower's state may lag, so it
// checks only what cannot change. The leader that commits an intent checks the rest (replay.go).

// maxContents bounds the files of one request.
const maxContents = 256

// Witness logs a request on a follower.
func Witness(ctx context.Context, log *intents.Log, state *fsm.FSM, r *dfsv1.WitnessRequest) error {
	list, err := intentsOf(ctx, log, state, r)
	if err != nil {
		return err
	}
	return log.Add(nil, list...)
}

// Witness logs a request on the leader, if it would be accepted now. It calls voters while no voter
// can be added without committing these intents first.
func (s *Service) Witness(ctx context.Context, r *dfsv1.WitnessRequest, voters func() []*dfsv1.Voter) (*dfsv1.WitnessReply, error) {
	if err := s.CheckSpace(); err != nil {
		return nil, err
	}
	list, err := intentsOf(ctx, s.intents, s.FSM, r) // first, because authorization modifies the changes
	if err != nil {
		return nil, err
	}
	reply, session := &dfsv1.WitnessReply{}, dfs.SessionID(r.GetSession())
	if len(r.GetContents()) > 0 && (s.SeedBytes() >= maxSeedBytes || s.refusesContents(voters()) || slices.ContainsFunc(r.GetContents(), s.comesLate)) {
		reply.NoContents, list = true, slices.DeleteFunc(list, func(in intents.Intent) bool { return in.Inode != 0 })
	}
	if err := s.authz.Authorize(ctx, changeNamesOf(r)); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(r.GetChanges(), claim.Refused) { // the commit tells the client
		return nil, dfserr.Errorf(dfserr.ErrPermission, "a change of session %d", session)
	}
	return reply, s.intents.Add(func() error {
		// This comes before the voters are listed, or a promotion could end in between. A later one
		// waits for the log, and then commits these intents.
		if s.Promoting.Load() {
			return dfserr.Errorf(dfserr.ErrBusy, "the masters take no intents at the moment")
		}
		reply.Voters = voters()
		if len(r.GetContents()) > 0 && !reply.GetNoContents() && s.refusesContents(reply.GetVoters()) {
			return dfserr.Errorf(dfserr.ErrBusy, "the leader has just begun to refuse contents")
		}
		return s.checkIntents(session, r.GetRights())
	}, list...)
}

// refusesContents reports whether the leader takes only changes as intents. A single master always
// does, because it would have the only copy of the bytes.
func (s *Service) refusesContents(voters []*dfsv1.Voter) bool {
	return len(voters) < 2 || s.refusingContents.Load() > 0
}

// RefuseContents makes the closes of small files wait for their replicas, until the caller calls
// accept.
func (s *Service) RefuseContents() (accept func()) {
	s.refusingContents.Add(1)
	return func() { s.refusingContents.Add(-1) }
}

// comesLate reports whether a file exists, and no longer waits for its first bytes.
func (s *Service) comesLate(c *dfsv1.NewContent) bool {
	n, awaits, _ := s.awaitsContent(dfs.InodeID(c.GetInode()))
	return n.Mode != 0 && !awaits
}

// changeNamesOf returns the request that commits the changes of r. The two share their changes.
func changeNamesOf(r *dfsv1.WitnessRequest) *dfsv1.ChangeNamesRequest {
	return &dfsv1.ChangeNamesRequest{
		Header: &dfsv1.MutationHeader{Session: r.GetSession()}, Intents: true, Rights: r.GetRights(), Changes: r.GetChanges(),
	}
}

// intentsOf checks a request, and converts it to one intent for its changes and one for each file.
func intentsOf(ctx context.Context, log *intents.Log, state *fsm.FSM, r *dfsv1.WitnessRequest) ([]intents.Intent, error) {
	id, peer := dfs.SessionID(r.GetSession()), pki.PeerOf(ctx)
	if peer.IsLocal() { // A later leader could not tell its groups from its name.
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "witnessed intents of a user without a certificate")
	}
	if err := cmp.Or(checkSender(peer), checkChanges(changeNamesOf(r))); err != nil {
		return nil, err
	}
	number, err := lastNumber(r.GetChanges())
	if err != nil {
		return nil, err
	}
	follows := log.Reaches(id, r.GetAfter()) // first, because the state has an intent before it leaves the log
	session, err := sessionOf(state, id, peer)
	if err != nil {
		return nil, err
	}
	if !follows && session.GetTold() < r.GetAfter() {
		return nil, dfserr.Errorf(dfserr.ErrBusy, "this master lacks change %d of session %d", r.GetAfter(), id)
	}
	if err := checkContents(session, r.GetContents()); err != nil {
		return nil, err
	}
	sender := ""
	if peer != nil {
		sender = peer.Member
	}
	var list []intents.Intent
	add := func(number, inode uint64, part *dfsv1.WitnessRequest) {
		data, _ := proto.Marshal(&dfsv1.WitnessedIntent{Sender: sender, Request: part}) // it has just been decoded
		list = append(list, intents.Intent{Session: id, Number: number, Inode: dfs.InodeID(inode), Data: data, Witnessed: true, Member: budgetOf(peer)})
	}
	if number > 0 {
		add(number, 0, &dfsv1.WitnessRequest{Session: r.GetSession(), Changes: r.GetChanges(), Rights: r.GetRights(), After: r.GetAfter()})
	}
	for _, c := range r.GetContents() {
		add(c.GetCreated(), c.GetInode(), &dfsv1.WitnessRequest{Session: r.GetSession(), Contents: []*dfsv1.NewContent{c}})
	}
	return list, nil
}

// budgetOf names the budget of a peer. The users of one machine share theirs.
func budgetOf(peer *auth.Peer) string {
	if peer == nil || peer.Plain {
		return ""
	}
	return dfs.MemberName(string(peer.Admitted.Role), peer.Admitted.Name)
}

// sessionOf returns the record of a session, if the peer may log intents for it.
func sessionOf(state *fsm.FSM, id dfs.SessionID, peer *auth.Peer) (*dfsv1.SessionRecord, error) {
	v, err := state.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	session, err := v.Session(id)
	switch {
	case err != nil:
		return nil, err
	case session == nil, peer != nil && !peer.Plain && !auth.MayUseSession(session.GetMember(), peer.Holder()):
		return nil, dfserr.Errorf(dfserr.ErrUnknownSession, "session %d", id)
	}
	return session, nil
}

// checkSender returns an error for a peer that may not use write-back for directory operations.
func checkSender(peer *auth.Peer) error {
	switch {
	case peer.Path() != "":
		return dfserr.Errorf(dfserr.ErrOutside, "access is limited to %q, which rules out intents", peer.Path())
	case peer != nil && peer.Users.ReadOnly:
		return dfserr.Errorf(dfserr.ErrReadOnly, "client %s has read-only access", peer.Identity.ID)
	}
	return nil
}

// checkContents returns an error unless the contents are small, and for files that only the session
// can have created. They then need no further authorization.
func checkContents(session *dfsv1.SessionRecord, contents []*dfsv1.NewContent) error {
	if len(contents) > maxContents {
		return dfserr.Errorf(dfserr.ErrTooBig, "the contents of %d files, the limit is %d", len(contents), maxContents)
	}
	for _, c := range contents {
		if n := len(c.GetData()); n == 0 || n > dfs.SmallMax {
			return dfserr.Errorf(dfserr.ErrInvalid, "%d bytes for inode %d, which takes 1 to %d", n, c.GetInode(), dfs.SmallMax)
		}
		if !fsm.Reserves(session, dfs.InodeID(c.GetInode())) {
			return dfserr.Errorf(dfserr.ErrPermission, "inode %d is not among the session's new files", c.GetInode())
		}
	}
	return nil
}

// DropDoneIntents drops the intents that a state shows as committed or void. The state may lag.
func DropDoneIntents(log *intents.Log, v *fsm.View) {
	for _, id := range log.Sessions() {
		session, err := v.Session(id)
		if err != nil || v.Index() < dfs.Index(id) { // A session's id is the index at which it began.
			continue
		}
		if session == nil {
			log.Retain(func(other dfs.SessionID) bool { return other != id })
			continue
		}
		log.DropRequests(id, session.GetTold())
		for _, in := range log.Of(id) {
			if in.Inode == 0 || !in.Witnessed || in.Number > session.GetTold() {
				continue
			}
			if c, err := awaitedContent(v, in); c == nil && err == nil {
				log.DropContent(id, in.Inode)
			}
		}
	}
}

// awaitedContent returns the content of a witnessed intent, or nil if the file no longer waits for
// it.
func awaitedContent(v *fsm.View, in intents.Intent) (*dfsv1.NewContent, error) {
	n, ok, err := v.Inode(in.Inode)
	if err != nil || !ok || !n.Awaits || n.Length > 0 || n.Chunks > 1 {
		return nil, err
	}
	w, err := decodeIntent(in)
	if err != nil || len(w.GetRequest().GetContents()) == 0 {
		return nil, err
	}
	c := w.GetRequest().GetContents()[0]
	if held, err := holds(v, in.Session, c.GetHome()); !held { // other sessions may have written the file
		return nil, err
	}
	return c, nil
}

// holds reports whether a session has a delegation on a directory.
func holds(v *fsm.View, session dfs.SessionID, b *dfsv1.BehindRight) (bool, error) {
	n, ok, err := v.Inode(dfs.InodeID(b.GetInode()))
	return ok && n.IsDir() && isDelegated(&n, session, b), err
}

func isDelegated(n *namespace.Inode, session dfs.SessionID, b *dfsv1.BehindRight) bool {
	return n.DelegatedTo == session && uint64(n.DelegationIndex) == b.GetNumber()
}

func decodeIntent(in intents.Intent) (*dfsv1.WitnessedIntent, error) {
	w := &dfsv1.WitnessedIntent{}
	if err := proto.Unmarshal(in.Data, w); err != nil {
		return nil, dfserr.Errorf(dfserr.ErrCorrupt, "intents of session %d: %v", in.Session, err)
	}
	return w, nil
}
