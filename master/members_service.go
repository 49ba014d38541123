package master

import (
	"context"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/master/internal/service/members"
	dfsv1 "dfs/proto/dfs/v1"
)

// membersService serves dfs.v1.Members.
type membersService struct {
	dfsv1.UnimplementedMembersServer
	*Master
}

// leadWithCA returns the leader, or an error if the cluster has no CA.
func (s membersService) leadWithCA() (*leader, error) {
	if s.authority == nil {
		return nil, members.NoCA()
	}
	return s.lead()
}

func (s membersService) Join(ctx context.Context, r *dfsv1.JoinRequest) (*dfsv1.JoinReply, error) {
	l, err := s.leadWithCA()
	if err != nil {
		return nil, err
	}
	replaced := false
	reply, err := l.members.Join(ctx, r, func(member string) ([]string, error) {
		replaced = true // only then can keys have ended
		return l.keys.EndedOn(member)
	})
	if err != nil {
		return reply, err
	}
	// The newcomer gets its certificate in any case, because it may be needed to start
	// chunkservers.
	if !replaced || auth.Role(r.GetRole()) == auth.Chunkserver {
		l.access.Flush(ctx)
	} else if err := l.access.Await(ctx); err != nil {
		reply.Unrecorded = dfserr.Words(err)
	}
	return reply, nil
}

func (s membersService) Renew(ctx context.Context, r *dfsv1.RenewRequest) (*dfsv1.JoinReply, error) {
	l, err := s.leadWithCA()
	if err != nil {
		return nil, err
	}
	return l.members.Renew(ctx, r)
}

// TokenOptions describe the members that a token admits.
type TokenOptions struct {
	Role  auth.Role
	Name  string // assigned to the bearer; a chunkserver has its own
	Life  time.Duration
	Joins int // how many can join
	// Users are the users for which a client may act, and its limits. The zero value means all
	// users. A range of uids gets the same range of gids unless groups are named.
	Users auth.Users
	// KeepKeys keeps the keys that were created under Name valid, within the new limits.
	KeepKeys bool
	// Provisioner lets a client manage the quotas, snapshots and members of Users.Path.
	Provisioner bool
	// NamePrefix, in place of Name, lets each client choose the rest of its name.
	NamePrefix string
	// Mirror lets a read-only client keep two snapshots of Users.Path.
	Mirror bool
}

// MakeToken returns a token with which new machines can join. It is for the process that embeds the
// master; other processes use the RPC.
func (m *Master) MakeToken(ctx context.Context, o TokenOptions) (auth.Token, error) {
	l, err := m.lead()
	if err != nil {
		return auth.Token{}, err
	}
	return l.members.MakeToken(ctx, members.TokenOptions(o))
}

// MakeToken is the RPC for Master.MakeToken.
func (s masterService) MakeToken(ctx context.Context, r *dfsv1.MakeTokenRequest) (*dfsv1.MakeTokenReply, error) {
	o := TokenOptions{Role: auth.Role(r.GetRole()), Name: r.GetName(), Life: time.Duration(r.GetLifeMs()) * time.Millisecond, Joins: int(r.GetJoins())}
	o.KeepKeys, o.Provisioner, o.NamePrefix = r.GetKeepKeys(), r.GetProvisioner(), r.GetNamePrefix()
	o.Mirror = r.GetMirror()
	l, err := s.lead()
	if err != nil {
		return nil, err
	}
	if err := l.authz.Authorize(ctx, r); err != nil {
		return nil, err
	}
	if o.Users, err = auth.ParseUsers(r.GetUsers()); err != nil {
		return nil, err
	}
	if r.GetUsers() == "" && o.Role == auth.Client {
		o.Users = auth.AllButRoot()
	}
	token, err := l.members.MakeToken(ctx, members.TokenOptions(o))
	if err != nil {
		return nil, err
	}
	return &dfsv1.MakeTokenReply{Token: token.String(), KeepsKeys: o.KeepKeys}, nil
}

func (s masterService) ListTokens(ctx context.Context, r *dfsv1.ListTokensRequest) (*dfsv1.ListTokensReply, error) {
	return forwardDirect(ctx, s.Master, r, membersOf, (*members.Service).ListTokens)
}

func (s masterService) RevokeToken(ctx context.Context, r *dfsv1.RevokeTokenRequest) (*dfsv1.RevokeTokenReply, error) {
	reply, err := forwardDirect(ctx, s.Master, r, membersOf, (*members.Service).RevokeToken)
	return reply, s.awaitAccessRecord(ctx, err)
}

func (s masterService) ListMembers(ctx context.Context, r *dfsv1.ListMembersRequest) (*dfsv1.ListMembersReply, error) {
	return forwardDirect(ctx, s.Master, r, membersOf, (*members.Service).ListMembers)
}

func (s masterService) Expel(ctx context.Context, r *dfsv1.ExpelRequest) (*dfsv1.ExpelReply, error) {
	reply, err := forwardDirect(ctx, s.Master, r, membersOf, (*members.Service).Expel)
	return reply, s.awaitAccessRecord(ctx, err)
}

// awaitAccessRecord ends a call that takes access away, given its error so far. It returns nil
// only if a restore would not undo the change.
func (m *Master) awaitAccessRecord(ctx context.Context, err error) error {
	if err != nil {
		return err
	}
	l, err := m.lead()
	if err != nil {
		return err
	}
	return l.access.Await(ctx)
}
