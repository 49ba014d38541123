package master

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/pki"
	"dfs/master/replicas"
	dfsv1 "dfs/proto/dfs/v1"
)

// Membership: how a machine obtains, renews and loses its certificate.

// membersService serves dfs.v1.Members.
type membersService struct {
	dfsv1.UnimplementedMembersServer
	*Master
}

// leadWithCA returns the leader, or an error if the cluster has no CA.
func (s membersService) leadWithCA() (*leader, error) {
	if s.authority == nil {
		return nil, errNoCA()
	}
	return s.lead()
}

func (s membersService) Join(ctx context.Context, r *dfsv1.JoinRequest) (*dfsv1.JoinReply, error) {
	l, err := s.leadWithCA()
	if err != nil {
		return nil, err
	}
	role, name, id := auth.Role(r.GetRole()), r.GetName(), dfs.ServerID(0)
	replaces := role == auth.Chunkserver && r.GetReplace() != ""
	// Validate first, so that a request for an impossible certificate does not use up the token.
	switch {
	case !slices.Contains(auth.Roles(), role):
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "nobody joins as a %.20q", role)
	case replaces:
	case role == auth.Chunkserver:
		if id, err = dfs.ParseServerID(name); err != nil {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "%v", err)
		}
	case role == auth.Master:
		if _, err := dfs.ParseServerID(name); err != nil {
			return nil, dfserr.Errorf(dfserr.ErrInvalid, "%v", err)
		}
	case name != "":
		if err := auth.CheckName(name); err != nil {
			return nil, err
		}
	}
	if err := auth.CheckKey(r.GetPublicKey()); err != nil {
		return nil, err
	}
	secret, key := sha256.Sum256(r.GetSecret()), sha256.Sum256(r.GetPublicKey())
	join := &dfsv1.JoinCommand{SecretHash: secret[:], Role: string(role), Name: name, KeyHash: key[:]}
	if !replaces { // otherwise replaceServer checks the token
		if err := l.checkJoin(ctx, join); err != nil {
			return nil, err
		}
	}
	if id != 0 {
		if err := l.replicas.MayJoin(id, rpc.CallerHost(ctx)); err != nil {
			return nil, err
		}
	}
	var old *replicas.Replacement
	taken := false
	if replaces {
		var refusal string
		if old, refusal, err = l.replaceServer(ctx, r.GetReplace(), secret[:], key[:]); err != nil || refusal != "" {
			return &dfsv1.JoinReply{Refusal: refusal}, err
		}
		defer func() { old.End(taken) }()
		var release func()
		ctx, release = l.termContext(ctx) // the outcome decides whether the old server may return
		defer release()
		join.Name = old.ID.String()
	}
	res, err := l.propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Join{Join: join}})
	if err != nil {
		return nil, err
	}
	if res.GetAdmission() > 1 {
		if err := l.applyExpulsions(); err != nil {
			return nil, err
		}
	}
	taken = true
	who := auth.Identity{Cluster: l.cluster, Role: role, ID: res.GetName(), Admission: res.GetAdmission(), Users: res.GetUsers()}
	l.log.Info("a member has joined", "member", who.String(), "replaces", r.GetReplace())
	reply, err := l.authority.Issue(who, r.GetPublicKey())
	if err == nil && old != nil {
		reply.Rack = old.Rack
	}
	if err == nil {
		reply.Masters, reply.Deployment = l.masterAddrs(), string(l.cfg.Deployment)
	}
	if err == nil && role == auth.Master { // a master issues certificates when it leads
		reply.Authority, err = l.authority.CA.Marshal()
	}
	return reply, err
}

// checkJoin returns an error unless the token is valid, so that a peer without one cannot write to
// the log.
func (l *leader) checkJoin(ctx context.Context, r *dfsv1.JoinCommand) error {
	v, err := l.read(ctx, 0)
	if err != nil {
		return err
	}
	defer v.Close()
	return v.CheckJoin(r, l.clock.now())
}

// replaceServer frees the id of a dead chunkserver for the bearer of a token. A peer without a
// valid token learns only that its token is invalid.
func (l *leader) replaceServer(ctx context.Context, node string, secret, key []byte) (*replicas.Replacement, string, error) {
	v, err := l.view()
	if err != nil {
		return nil, "", err
	}
	admits, err := v.Admits(secret, key, string(auth.Chunkserver), l.clock.now())
	v.Close()
	if err != nil {
		return nil, "", err
	}
	if !admits {
		return nil, "this token is not known here, has ended, or was used. An administrator makes another by 'dfs admin token chunkserver'", nil
	}
	return l.replicas.BeginReplacement(ctx, node)
}

func (s membersService) Renew(ctx context.Context, r *dfsv1.RenewRequest) (*dfsv1.JoinReply, error) {
	l, err := s.leadWithCA()
	if err != nil {
		return nil, err
	}
	who, err := l.authority.Guard.Renews(rpc.Caller(ctx))
	if err != nil {
		return nil, err
	}
	if r.GetUsers() == "" {
		return l.authority.Issue(who, r.GetPublicKey())
	}
	user, err := userIdentity(who, r.GetUsers())
	if err != nil {
		return nil, err
	}
	return l.authority.JoinReply(l.authority.CA.IssueUser(user, who.Role, r.GetPublicKey(), time.Now()))
}

// userIdentity returns the identity for one of the users for which a machine may act.
func userIdentity(machine auth.Identity, users string) (auth.Identity, error) {
	own, err := auth.ParseUsers(machine.Users)
	if err != nil {
		return machine, err
	}
	one, err := auth.ParseUsers(users)
	if err != nil {
		return machine, err
	}
	if one.Groups != nil {
		as := func(own auth.Users) auth.Users {
			uid, gid, groups := own.As(one.First, one.Groups[0], one.Groups[1:])
			return auth.Users{First: uid, Last: uid, Groups: append([]uint32{gid}, groups...)}
		}
		user := as(own)
		// An older mount does not know which groups are allowed. A user who is in other groups too
		// is admitted without them.
		known := user.String() == users || as(own.Plain()).String() == users
		if known && (machine.Role == auth.Client || machine.Role == auth.Admin) {
			user.ReadOnly, user.Path = own.ReadOnly, own.Path
			machine.Role, machine.Users = auth.Client, user.String()
			return machine, nil
		}
	}
	return machine, dfserr.Errorf(dfserr.ErrNoAccess, "%s %s gives no certificate for users %.100q", machine.Role, machine.ID, users)
}

// restoringMembers serves dfs.v1.Members during a restore. The restore waits for all chunkservers,
// so those whose certificates expired while there was no master must be able to renew them.
type restoringMembers struct {
	dfsv1.UnimplementedMembersServer
	*pki.Authority
}

func (s restoringMembers) Join(context.Context, *dfsv1.JoinRequest) (*dfsv1.JoinReply, error) {
	return nil, dfserr.Errorf(dfserr.ErrSafeMode, "the master is being restored from a backup: nobody can join until that is done")
}

func (s restoringMembers) Renew(ctx context.Context, r *dfsv1.RenewRequest) (*dfsv1.JoinReply, error) {
	who, err := s.Guard.Renews(rpc.Caller(ctx))
	if err != nil {
		return nil, err
	}
	if who.Role != auth.Chunkserver {
		return nil, dfserr.Errorf(dfserr.ErrSafeMode, "the master is being restored from a backup")
	}
	return s.Issue(who, r.GetPublicKey())
}

// Bounds of a token.
const (
	maxTokenLife  = 30 * 24 * time.Hour
	maxTokenJoins = 1000
)

// TokenOptions describe the members that a token admits.
type TokenOptions struct {
	Role  auth.Role
	Name  string // assigned to the bearer; a chunkserver has its own
	Life  time.Duration
	Joins int // how many can join
	// Users are the users for which a client may act, and its limits. The zero value means all
	// users. A range of uids gets the same range of gids unless groups are named.
	Users auth.Users
}

// Creators of tokens that are not members: a process that embeds the master, such as 'dfs init',
// and a holder of the CA's key.
const (
	byMaster = string(auth.Master)
	byKey    = "ca-key"
)

// MakeToken returns a token with which new machines can join. It is for the process that embeds the
// master; other processes use the RPC.
func (m *Master) MakeToken(ctx context.Context, o TokenOptions) (auth.Token, error) {
	l, err := m.lead()
	if err != nil {
		return auth.Token{}, err
	}
	return l.makeToken(ctx, o)
}

func (l *leader) makeToken(ctx context.Context, o TokenOptions) (auth.Token, error) {
	role, name, life, joins := o.Role, o.Name, o.Life, o.Joins
	bad := func(format string, args ...any) (auth.Token, error) {
		return auth.Token{}, dfserr.Errorf(dfserr.ErrInvalid, format, args...)
	}
	switch {
	case l.authority == nil:
		return auth.Token{}, errNoCA()
	case !slices.Contains(auth.TokenRoles(), role):
		return bad("token for a %q: want one of %s", role, auth.TokenRoles())
	case life < time.Second || life > maxTokenLife:
		return bad("token for %v: want 1s to %.0fh", life, maxTokenLife.Hours())
	case joins < 1 || joins > maxTokenJoins:
		return bad("token for %d members: want 1 to %d", joins, maxTokenJoins)
	case role.Numbered() && name != "":
		return bad("a %s is known by its id: its token has no name", role)
	case role != auth.Client && (o.Users.Limited() || o.Users.Gateway):
		return bad("a token for a %s that asks on behalf of some users, only reads, stays below a directory or is a gateway: only clients do", role)
	case (o.Users.Path != "" || o.Users.Gateway) && l.level < fsm.LevelGateway:
		return auth.Token{}, dfserr.Errorf(dfserr.ErrUnsupported, "not all masters know gateways, and clients that stay below a directory: upgrade them")
	case o.Users.Gateway && o.Users.Groups != nil:
		return bad("a token for a gateway on which everybody counts as one user: name its users by --uids")
	case !role.Numbered() && joins != 1:
		return bad("token for %d members called %s: each would put out the one before; make a token for each, with a name of its own", joins, name)
	}
	if !role.Numbered() {
		if err := auth.CheckName(name); err != nil {
			return auth.Token{}, err
		}
	}
	token := auth.NewToken(role, l.authority.CA.KeyHash(), l.clock.now().Add(life))
	hash := token.SecretHash()
	record := &dfsv1.TokenRecord{
		Role: string(role), Name: name, EndsNs: token.Ends.UnixNano(),
		Joins: uint32(joins), Users: o.Users.WithOwnGroups().String(), Maker: byMaster,
	}
	switch v := pki.PeerOf(ctx); {
	case v == nil || v.Plain:
	case v.Identity.HasKey():
		record.Maker = byKey
	default:
		record.Maker, record.MakerAdmission = dfs.MemberName(string(v.Identity.Role), v.Identity.ID), v.Identity.Admission
	}
	_, err := l.propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Token{Token: &dfsv1.TokenCommand{SecretHash: hash[:], Token: record}}})
	return token, err
}

// errNoCA is the answer of a master without certificates.
func errNoCA() error {
	return dfserr.Errorf(dfserr.ErrUnsupported, "this cluster has no certificates: it is for one machine ('dfs init' makes one for many)")
}

// Calls for administrators.

// MakeToken is the RPC for Master.MakeToken.
func (s masterService) MakeToken(ctx context.Context, r *dfsv1.MakeTokenRequest) (*dfsv1.MakeTokenReply, error) {
	o := TokenOptions{Role: auth.Role(r.GetRole()), Name: r.GetName(), Life: time.Duration(r.GetLifeMs()) * time.Millisecond, Joins: int(r.GetJoins())}
	var err error
	if o.Users, err = auth.ParseUsers(r.GetUsers()); err != nil {
		return nil, err
	}
	if r.GetUsers() == "" && o.Role == auth.Client {
		o.Users = auth.AllButRoot()
	}
	token, err := s.Master.MakeToken(ctx, o)
	if err != nil {
		return nil, err
	}
	return &dfsv1.MakeTokenReply{Token: token.String()}, nil
}

// ListTokens returns the tokens that can still be used.
func (s masterService) ListTokens(ctx context.Context, r *dfsv1.ListTokensRequest) (*dfsv1.ListTokensReply, error) {
	return forwardDirect(ctx, s.Master, r, (*leader).listTokens)
}

func (l *leader) listTokens(ctx context.Context, _ *dfsv1.ListTokensRequest) (*dfsv1.ListTokensReply, error) {
	v, err := l.read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	reply, now := &dfsv1.ListTokensReply{}, l.clock.now().UnixNano()
	err = v.Tokens(func(hash []byte, t *dfsv1.TokenRecord) bool {
		if info := tokenInfo(hash, t); info.GetLeft() > 0 && now <= info.GetEndsNs() {
			reply.Tokens = append(reply.Tokens, info)
		}
		return true
	})
	slices.SortStableFunc(reply.Tokens, func(a, b *dfsv1.TokenInfo) int { return cmp.Compare(a.GetEndsNs(), b.GetEndsNs()) })
	return reply, err
}

// tokenID returns a token's display id, which reveals nothing of the secret.
func tokenID(hash []byte) string { return fmt.Sprintf("%x", hash[:6]) }

func tokenInfo(hash []byte, t *dfsv1.TokenRecord) *dfsv1.TokenInfo {
	info := &dfsv1.TokenInfo{
		Id: tokenID(hash), Role: t.GetRole(), Name: t.GetName(), Users: t.GetUsers(),
		EndsNs: t.GetEndsNs(), Maker: t.GetMaker(), Left: t.GetJoins() - uint32(len(t.GetJoined())),
	}
	for _, j := range t.GetJoined() {
		info.Joined = append(info.Joined, j.GetName())
	}
	return info
}

// RevokeToken invalidates a token. Members that have joined with it stay.
func (s masterService) RevokeToken(ctx context.Context, r *dfsv1.RevokeTokenRequest) (*dfsv1.RevokeTokenReply, error) {
	return forwardDirect(ctx, s.Master, r, (*leader).revokeToken)
}

func (l *leader) revokeToken(ctx context.Context, r *dfsv1.RevokeTokenRequest) (*dfsv1.RevokeTokenReply, error) {
	hash, _, err := l.findToken(ctx, r.GetId())
	if err != nil {
		return nil, err
	}
	if _, err := l.propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Revoke{Revoke: &dfsv1.RevokeCommand{SecretHash: hash}}}); err != nil {
		return nil, err
	}
	_, info, err := l.findToken(ctx, r.GetId()) // read again: a member may have joined just before
	return &dfsv1.RevokeTokenReply{Token: info}, err
}

// findToken returns the token that has an id. Errors wrap ErrNotExist.
func (l *leader) findToken(ctx context.Context, id string) (hash []byte, info *dfsv1.TokenInfo, err error) {
	v, err := l.read(ctx, 0)
	if err != nil {
		return nil, nil, err
	}
	defer v.Close()
	err = v.Tokens(func(h []byte, t *dfsv1.TokenRecord) bool {
		if tokenID(h) == id {
			hash, info = bytes.Clone(h), tokenInfo(h, t)
		}
		return hash == nil
	})
	if err == nil && hash == nil {
		err = dfserr.Errorf(dfserr.ErrNotExist, "no token has the id %.40q", id)
	}
	return hash, info, err
}

// ListMembers returns the current and expelled members.
func (s masterService) ListMembers(ctx context.Context, r *dfsv1.ListMembersRequest) (*dfsv1.ListMembersReply, error) {
	return forwardDirect(ctx, s.Master, r, (*leader).listMembers)
}

func (l *leader) listMembers(ctx context.Context, _ *dfsv1.ListMembersRequest) (*dfsv1.ListMembersReply, error) {
	v, err := l.read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	records, err := v.Masters()
	if err != nil {
		return nil, err
	}
	reply, masters := &dfsv1.ListMembersReply{}, byName(records)
	err = v.Members(func(role, name string, m *dfsv1.MemberRecord) bool {
		if role == string(auth.Master) {
			removed := masters[name].GetRemoved()
			if delete(masters, name); removed {
				return true
			}
		}
		users, _ := auth.ParseUsers(m.GetUsers()) // as makeToken wrote it
		reply.Members = append(reply.Members, &dfsv1.ListMembersReply_Member{
			Role: role, Name: name, SinceNs: m.GetSinceNs(), Expelled: m.GetExpelled(), Users: users.Plain().String(), May: m.GetUsers(),
			AdmittedBy: m.GetAdmittedBy(),
		})
		return true
	})
	for _, name := range slices.Sorted(maps.Keys(masters)) {
		if l.authority != nil && !masters[name].GetRemoved() { // it created or restored the cluster, and so never joined
			reply.Members = append(reply.Members, &dfsv1.ListMembersReply_Member{Role: string(auth.Master), Name: name})
		}
	}
	return reply, err
}

// anyGroup returns the clients that were admitted before groups could be limited.
func anyGroup(v *fsm.View) (list []*dfsv1.AnyGroup, err error) {
	err = v.Members(func(role, name string, m *dfsv1.MemberRecord) bool {
		if users, err := auth.ParseUsers(m.GetUsers()); err == nil && users.AnyGroup() && !m.GetExpelled() {
			list = append(list, &dfsv1.AnyGroup{Name: name, Users: m.GetUsers()})
		}
		return true
	})
	return list, err
}

// Expel revokes a member's certificates.
func (s masterService) Expel(ctx context.Context, r *dfsv1.ExpelRequest) (*dfsv1.ExpelReply, error) {
	return forwardDirect(ctx, s.Master, r, (*leader).expel)
}

func (l *leader) expel(ctx context.Context, r *dfsv1.ExpelRequest) (*dfsv1.ExpelReply, error) {
	_, err := l.propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Expel{Expel: &dfsv1.ExpelCommand{Role: r.GetRole(), Name: r.GetName()}}})
	if err == nil {
		err = l.applyExpulsions()
	}
	return &dfsv1.ExpelReply{}, err
}
