package members

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"dfs/internal/async"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/internal/access/callauth"
	"dfs/master/internal/access/pki"
	"dfs/master/internal/replica/replicas"
	"dfs/master/internal/service/group"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// Service admits and expels members during one term. It is safe for concurrent use.
type Service struct {
	*term.Term
	authority  *pki.Authority // nil if connections are unencrypted
	replicas   *replicas.Replicas
	deployment dfs.Deployment
	admissions atomic.Pointer[[]*dfsv1.Admission]
	naming     async.Mutex // held from the check of a provisioner's name until its token is committed
}

// New returns the service for a term. The caller then calls ApplyExpulsions.
func New(t *term.Term, authority *pki.Authority, replicas *replicas.Replicas, deployment dfs.Deployment) *Service {
	return &Service{Term: t, authority: authority, replicas: replicas, deployment: deployment}
}

// Admissions returns the revoked certificates, for chunkservers. It returns nil without a CA.
func (s *Service) Admissions() *[]*dfsv1.Admission { return s.admissions.Load() }

// Join issues a certificate to the bearer of a token. The cluster must have a CA. endedKeys
// describes the keys that a member has lost.
func (s *Service) Join(ctx context.Context, r *dfsv1.JoinRequest, endedKeys func(member string) ([]string, error)) (*dfsv1.JoinReply, error) {
	var err error
	role, name, id := auth.Role(r.GetRole()), r.GetName(), dfs.ServerID(0)
	replaces := role == auth.Chunkserver && r.GetReplace() != ""
	// Validate first, so that a request for an impossible certificate does not use up the token.
	switch {
	case !slices.Contains(auth.Roles(), role):
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "cannot join with role %.20q", role)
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
	if err := cmp.Or(auth.CheckKey(r.GetPublicKey()), s.Clocks.CheckVoted()); err != nil {
		return nil, err
	}
	secret, key := sha256.Sum256(r.GetSecret()), sha256.Sum256(r.GetPublicKey())
	join := &dfsv1.JoinCommand{SecretHash: secret[:], Role: string(role), Name: name, KeyHash: key[:]}
	if !replaces { // otherwise replaceServer checks the token
		if err := s.checkJoin(ctx, join); err != nil {
			return nil, err
		}
	}
	if id != 0 {
		if err := s.replicas.Fleet.MayJoin(id, rpc.CallerHost(ctx)); err != nil {
			return nil, err
		}
	}
	var old *replicas.Replacement
	taken := false
	if replaces {
		var refusal string
		if old, refusal, err = s.replaceServer(ctx, r.GetReplace(), secret[:], key[:]); err != nil || refusal != "" {
			return &dfsv1.JoinReply{Refusal: refusal}, err
		}
		defer func() { old.End(taken) }()
		var release func()
		ctx, release = s.Detach(ctx) // the outcome decides whether the old server may return
		defer release()
		join.Name = old.ID.String()
	}
	res, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Join{Join: join}})
	if err != nil {
		return nil, err
	}
	if res.GetAdmission() > 1 {
		if err := s.ApplyExpulsions(); err != nil {
			return nil, err
		}
	}
	taken = true
	who := auth.Identity{Cluster: s.Cluster, Role: role, ID: res.GetName(), Admission: res.GetAdmission(), Users: res.GetUsers(), Provisioner: res.GetProvisioner()}
	s.Log.Info("member joined", "member", who.String(), "replaces", r.GetReplace())
	reply, err := s.authority.Issue(who, r.GetPublicKey())
	if err == nil && res.GetAdmission() > 1 {
		reply.EndedKeys, err = endedKeys(dfs.MemberName(string(role), who.ID))
	}
	if err == nil && old != nil {
		reply.Rack, reply.Class = old.Rack, old.Class
	}
	if err == nil {
		reply.Masters, reply.Deployment = s.MasterAddrs(), string(s.deployment)
	}
	if ring := s.replicas.Fleet.Ring(); err == nil && role == auth.Chunkserver && !ring.HasClass("") {
		reply.Classes = ring.ClassNames()
	}
	if err == nil && role == auth.Master { // a master issues certificates when it leads
		reply.Authority, err = s.authority.CA.Marshal()
	}
	return reply, err
}

// checkJoin returns an error unless the token is valid, so that a peer without one cannot write to
// the log.
func (s *Service) checkJoin(ctx context.Context, r *dfsv1.JoinCommand) error {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return err
	}
	defer v.Close()
	return v.CheckJoin(r, s.Now())
}

// replaceServer frees the id of a dead chunkserver for the bearer of a token. A peer without a
// valid token learns only that its token is invalid.
func (s *Service) replaceServer(ctx context.Context, node string, secret, key []byte) (*replicas.Replacement, string, error) {
	v, err := s.View()
	if err != nil {
		return nil, "", err
	}
	admits, err := v.Admits(secret, key, string(auth.Chunkserver), s.Now())
	v.Close()
	if err != nil {
		return nil, "", err
	}
	if !admits {
		return nil, "this token is unknown, has expired or was already used. Ask an administrator for a new one ('dfs admin token chunkserver')", nil
	}
	return s.replicas.BeginReplacement(ctx, node)
}

// Renew issues a new certificate to a member, or to one of its users. The cluster must have a CA.
func (s *Service) Renew(ctx context.Context, r *dfsv1.RenewRequest) (*dfsv1.JoinReply, error) {
	who, err := s.authority.Guard.Renews(rpc.Caller(ctx))
	if err != nil {
		return nil, err
	}
	if r.GetUsers() == "" {
		return s.authority.Issue(who, r.GetPublicKey())
	}
	user, err := userIdentity(who, r.GetUsers())
	if err != nil {
		return nil, err
	}
	return s.authority.JoinReply(s.authority.CA.IssueUser(user, who.Role, r.GetPublicKey(), time.Now()))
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
			machine.Role, machine.Users, machine.Provisioner = auth.Client, user.String(), false
			return machine, nil
		}
	}
	return machine, dfserr.Errorf(dfserr.ErrNoAccess, "%s %s is not allowed to request a certificate for users %.100q",
		machine.Role, machine.ID, users)
}

// Bounds of a token.
const (
	MaxTokenLife  = 30 * 24 * time.Hour
	maxTokenJoins = 1000
)

// Creators of tokens that are not members: a process that embeds the master, such as 'dfs init',
// and a holder of the CA's key.
const (
	byMaster = string(auth.Master)
	byKey    = "ca-key"
)

// TokenOptions describe the members that a token admits. See master.TokenOptions.
type TokenOptions struct {
	Role  auth.Role
	Name  string
	Life  time.Duration
	Joins int
	Users auth.Users

	KeepKeys    bool
	Provisioner bool
	NamePrefix  string
	Mirror      bool
}

// checkProvisioning returns an error if Provisioner or NamePrefix does not suit the other options.
func (o TokenOptions) checkProvisioning() error {
	bad := func(format string, args ...any) error { return dfserr.Errorf(dfserr.ErrInvalid, format, args...) }
	switch u := o.Users; {
	case !o.Provisioner && o.NamePrefix == "":
	case o.Role != auth.Client:
		return bad("only a client token can be for a provisioner, or have a name prefix")
	case o.NamePrefix != "" && (o.Name != "" || o.Provisioner || o.KeepKeys):
		return bad("a token with a name prefix cannot have a name, be for a provisioner, or keep keys")
	case o.Provisioner && (u.Path == "" || !u.Everybody() || u.ReadOnly || u.Gateway):
		return bad("a provisioner needs root access to one directory other than /, and cannot be read-only or a gateway: use --root and --path")
	case len(o.Name+o.NamePrefix) > auth.MaxPrefix:
		return bad("the name %.100q is too long: it begins the names of other members, so it can have %d characters", o.Name+o.NamePrefix, auth.MaxPrefix)
	}
	return nil
}

// MakeToken returns a token with which new machines can join.
func (s *Service) MakeToken(ctx context.Context, o TokenOptions) (auth.Token, error) {
	role, name, life, joins := o.Role, o.Name, o.Life, o.Joins
	bad := func(format string, args ...any) (auth.Token, error) {
		return auth.Token{}, dfserr.Errorf(dfserr.ErrInvalid, format, args...)
	}
	switch {
	case s.authority == nil:
		return auth.Token{}, NoCA()
	case !slices.Contains(auth.TokenRoles(), role):
		return bad("invalid token role %q: expected one of %s", role, auth.TokenRoles())
	case life < time.Second || life > MaxTokenLife:
		return bad("invalid token lifetime %v: expected 1s to %.0fh", life, MaxTokenLife.Hours())
	case joins < 1 || joins > maxTokenJoins:
		return bad("invalid token for %d members: expected 1 to %d", joins, maxTokenJoins)
	case role.Numbered() && name != "":
		return bad("a %s is identified by its id, so its token takes no name", role)
	case role != auth.Client && (o.Users.Limited() || o.Users.Gateway):
		return bad("a token for a %s cannot be limited to users, to reading or to a directory, or be for a gateway: only a client token can", role)
	case o.Mirror && (!o.Users.Everybody() || !o.Users.ReadOnly || o.Users.Gateway || o.NamePrefix != ""):
		return bad("a mirror login is one client with read-only root access, and cannot be a gateway: use --root and --read-only")
	case o.Users.Gateway && o.Users.Groups != nil:
		return bad("a gateway token cannot map all users to one user: specify its users with --uids")
	case !role.Numbered() && joins != 1 && o.NamePrefix == "":
		return bad("token for %d members named %s: each would replace the previous one; create a token with a different name for each, or one with a name prefix",
			joins, name)
	}
	if err := cmp.Or(o.checkProvisioning(), s.Clocks.CheckVoted()); err != nil {
		return auth.Token{}, err
	}
	if !role.Numbered() {
		if err := auth.CheckName(cmp.Or(o.NamePrefix, name)); err != nil {
			return auth.Token{}, err
		}
	}
	if o.Provisioner {
		s.naming.Lock()
		defer s.naming.Unlock()
		var release context.CancelFunc
		ctx, release = s.Detach(ctx) // the lock must outlast the proposal
		defer release()
		if err := s.checkProvisionerName(ctx, name); err != nil {
			return auth.Token{}, err
		}
	}
	token := auth.NewToken(role, s.authority.CA.KeyHash(), s.Now().Add(life))
	hash := token.SecretHash()
	record := &dfsv1.TokenRecord{
		Role: string(role), Name: name, EndsNs: token.Ends.UnixNano(),
		Joins: uint32(joins), Users: o.Users.WithOwnGroups().String(), Maker: byMaster, KeepKeys: o.KeepKeys,
		Provisioner: o.Provisioner, NamePrefix: o.NamePrefix, Mirror: o.Mirror,
	}
	switch v := pki.PeerOf(ctx); {
	case v == nil || v.Plain:
	case v.Identity.HasKey():
		record.Maker = byKey
	default:
		record.Maker, record.MakerAdmission = dfs.MemberName(string(v.Identity.Role), v.Identity.ID), v.Identity.Admission
	}
	_, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Token{Token: &dfsv1.TokenCommand{SecretHash: hash[:], Token: record}}})
	return token, err
}

// NoCA returns the error of a master without certificates.
func NoCA() error {
	return dfserr.Errorf(dfserr.ErrUnsupported,
		"this cluster does not use certificates and is limited to one machine ('dfs init' creates a cluster for several machines)")
}

// ListTokens returns the tokens that can still be used. A provisioner gets only its own.
func (s *Service) ListTokens(ctx context.Context, _ *dfsv1.ListTokensRequest) (*dfsv1.ListTokensReply, error) {
	if err := s.Clocks.CheckVoted(); err != nil {
		return nil, err
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	reply, now := &dfsv1.ListTokensReply{}, s.Now().UnixNano()
	err = v.Tokens(func(hash []byte, t *dfsv1.TokenRecord) bool {
		if info := tokenInfo(hash, t); info.GetLeft() > 0 && !fsm.TokenEnded(t, now) && callauth.MaySeeToken(ctx, t) {
			reply.Tokens = append(reply.Tokens, info)
		}
		return true
	})
	slices.SortStableFunc(reply.Tokens, func(a, b *dfsv1.TokenInfo) int { return cmp.Compare(a.GetEndsNs(), b.GetEndsNs()) })
	return reply, err
}

func tokenInfo(hash []byte, t *dfsv1.TokenRecord) *dfsv1.TokenInfo {
	info := &dfsv1.TokenInfo{
		Id: auth.TokenID(hash), Role: t.GetRole(), Name: t.GetName(), Users: t.GetUsers(),
		EndsNs: t.GetEndsNs(), Maker: t.GetMaker(), Left: t.GetJoins() - uint32(len(t.GetJoined())),
		Provisioner: t.GetProvisioner(), NamePrefix: t.GetNamePrefix(), Mirror: t.GetMirror(),
	}
	for _, j := range t.GetJoined() {
		info.Joined = append(info.Joined, j.GetName())
	}
	return info
}

// RevokeToken invalidates a token. Members that have joined with it stay.
func (s *Service) RevokeToken(ctx context.Context, r *dfsv1.RevokeTokenRequest) (*dfsv1.RevokeTokenReply, error) {
	hash, _, err := s.findToken(ctx, r.GetId())
	if err != nil {
		return nil, err
	}
	if _, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Revoke{Revoke: &dfsv1.RevokeCommand{SecretHash: hash}}}); err != nil {
		return nil, err
	}
	_, info, err := s.findToken(ctx, r.GetId()) // read again: a member may have joined just before
	return &dfsv1.RevokeTokenReply{Token: info}, err
}

// findToken returns the token that has an id. Errors wrap ErrNotExist.
func (s *Service) findToken(ctx context.Context, id string) (hash []byte, info *dfsv1.TokenInfo, err error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, nil, err
	}
	defer v.Close()
	err = v.Tokens(func(h []byte, t *dfsv1.TokenRecord) bool {
		if auth.TokenID(h) == id {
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
func (s *Service) ListMembers(ctx context.Context, _ *dfsv1.ListMembersRequest) (*dfsv1.ListMembersReply, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	records, err := v.Masters()
	if err != nil {
		return nil, err
	}
	reply, masters := &dfsv1.ListMembersReply{}, group.ByName(records)
	err = v.Members(func(role, name string, m *dfsv1.MemberRecord) bool {
		if role == string(auth.Master) {
			removed := masters[name].GetRemoved()
			if delete(masters, name); removed {
				return true
			}
		}
		users, _ := auth.ParseUsers(m.GetUsers()) // as MakeToken wrote it
		reply.Members = append(reply.Members, &dfsv1.ListMembersReply_Member{
			Role: role, Name: name, SinceNs: m.GetSinceNs(), Expelled: m.GetExpelled(), Users: users.Plain().String(), May: m.GetUsers(),
			AdmittedBy: m.GetAdmittedBy(), Provisioner: m.GetProvisioner(), NamePrefix: m.GetNamePrefix(), Mirror: m.GetMirror(),
		})
		return true
	})
	for _, name := range slices.Sorted(maps.Keys(masters)) {
		if s.authority != nil && !masters[name].GetRemoved() { // it created or restored the cluster, and so never joined
			reply.Members = append(reply.Members, &dfsv1.ListMembersReply_Member{Role: string(auth.Master), Name: name})
		}
	}
	return reply, err
}

// Expel revokes a member's certificates.
func (s *Service) Expel(ctx context.Context, r *dfsv1.ExpelRequest) (*dfsv1.ExpelReply, error) {
	_, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Expel{Expel: &dfsv1.ExpelCommand{Role: r.GetRole(), Name: r.GetName()}}})
	if err == nil {
		err = s.ApplyExpulsions()
	}
	return &dfsv1.ExpelReply{}, err
}

// ApplyExpulsions applies the current state's expulsions. Chunkservers get them with their next
// heartbeats.
func (s *Service) ApplyExpulsions() error {
	if s.authority == nil {
		return nil
	}
	v, err := s.View()
	if err != nil {
		return err
	}
	defer v.Close()
	list, err := s.authority.ApplyExpulsions(v)
	if err == nil {
		s.admissions.Store(&list)
	}
	return err
}
