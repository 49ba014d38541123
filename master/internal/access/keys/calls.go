package keys

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	dfsv1 "dfs/proto/dfs/v1"
)

// Calls with which users create, list and remove their keys, and gateways check them.

const (
	maxKeyLife      = 3660 * 24 * time.Hour
	maxKeyTokenLife = 30 * 24 * time.Hour
	maxCodeLife     = time.Minute
	maxKeyName      = 100 // bytes
)

// keyUser is the user and machine that make a call about keys.
type keyUser struct {
	uid, gid  uint32
	may       auth.Users // of the machine
	member    string     // role/name; "" without certificates
	admission uint64
	admin     bool
}

func keyUserOf(ctx context.Context, c *dfsv1.Caller) (keyUser, error) {
	if c == nil || c.GetKey() != "" {
		return keyUser{}, dfserr.Errorf(dfserr.ErrNoAccess,
			"only a user can create, list and remove keys; a request that is authenticated by a key cannot")
	}
	u := keyUser{uid: c.GetUid(), gid: c.GetGid(), admin: true} // package callauth has already mapped the caller
	if v := pki.PeerOf(ctx); v != nil && !v.Plain {
		if u.may = v.Users; v.HasCertificate() {
			u.member, u.admission = dfs.MemberName(string(v.Admitted.Role), v.Admitted.Name), v.Identity.Admission
		}
		u.may.Gateway, u.admin = false, v.Identity.Role == auth.Admin || u.uid == 0 && !v.Limited()
	}
	u.may.Path = string(c.GetWithin()) // the machine's, or deeper
	return u, nil
}

// sees reports whether the user may list and remove a key. A machine that is read-only or confined
// to a subtree has no access to keys that were created elsewhere. Only administrators see proxy
// keys.
func (u keyUser) sees(k Key) bool {
	return u.admin || !k.GetProxy() && k.GetUid() == u.uid && (k.GetMaker() == u.member || !u.may.ReadOnly && u.may.Path == "")
}

// MakeKey creates a key, a token or a sign-in code.
func (s *Service) MakeKey(ctx context.Context, r *dfsv1.MakeKeyRequest) (*dfsv1.MakeKeyReply, error) {
	if err := cmp.Or(checkKeyRequest(r), s.Clocks.CheckVoted()); err != nil {
		return nil, err
	}
	s.awaitGateways(ctx)
	salt := sha256.Sum256(r.GetNonce())
	id, cmd, err := s.planKey(ctx, r, salt[:])
	if err != nil {
		return nil, err
	}
	secret, err := s.newSecret(r, salt[:])
	if err != nil {
		return nil, err
	}
	if cmd != nil {
		hash := sha256.Sum256([]byte(secret))
		cmd.Key.Salt, cmd.Key.SecretHash = salt[:], hash[:]
		if _, err := s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Key{Key: cmd}}); err != nil {
			return nil, err
		}
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	k, why, err := s.Lookup(v, id)
	if err != nil || why != "" {
		return nil, cmp.Or(err, dfserr.Errorf(dfserr.ErrNoAccess, "the new key is not valid: %s", why))
	}
	if !isSecretOf(k.KeyRecord, secret) { // Another master has answered the first attempt.
		if secret = nonceSecret(r.GetNonce()); !isSecretOf(k.KeyRecord, secret) {
			return nil, dfserr.Errorf(dfserr.ErrServerConflict, "the masters have different key seeds; create the key again")
		}
	}
	gateways, s3 := s.gateways.serving(k)
	return &dfsv1.MakeKeyReply{Key: k.info(s.Now().UnixNano()), Secret: secret, Gateways: gateways, S3Endpoints: s3}, nil
}

func checkKeyRequest(r *dfsv1.MakeKeyRequest) error {
	what, longest := "key", maxKeyLife
	switch r.GetKind() {
	case dfsv1.KeyKind_KEY_KIND_KEY:
	case dfsv1.KeyKind_KEY_KIND_TOKEN:
		what, longest = "token", maxKeyTokenLife
	case dfsv1.KeyKind_KEY_KIND_CODE:
		what, longest = "link", maxCodeLife
	default:
		return dfserr.Errorf(dfserr.ErrUnsupported, "keys of kind %d", r.GetKind())
	}
	switch {
	case len(r.GetNonce()) != 32, !wantsChild(r) && (r.GetKind() == dfsv1.KeyKind_KEY_KIND_TOKEN) != (r.GetOf() != ""):
		return dfserr.Errorf(dfserr.ErrInvalid, "%s with a nonce of %d bytes, for %.40q", what, len(r.GetNonce()), r.GetOf())
	case r.GetLifeMs() < 1000 || r.GetLifeMs() > longest.Milliseconds():
		return dfserr.Errorf(dfserr.ErrInvalid, "the lifetime of a %s must be between one second and %.0f days", what, longest.Hours()/24)
	case r.GetLastUid() < r.GetFirstUid(), r.GetLastUid() != 0 && (r.GetFirstUid() == 0 || r.GetKind() != dfsv1.KeyKind_KEY_KIND_KEY):
		return dfserr.Errorf(dfserr.ErrInvalid,
			"%s for users %d-%d: only a key can act for a range of users, and the range must not include root", what, r.GetFirstUid(), r.GetLastUid())
	case len(r.GetName()) > maxKeyName || !utf8.ValidString(r.GetName()):
		return dfserr.Errorf(dfserr.ErrInvalid, "the name of a key must be UTF-8 text of at most %d bytes", maxKeyName)
	}
	return nil
}

// planKey returns the command that creates the requested key, without its salt and hash. The
// command is nil if an earlier attempt of the request has created the key.
func (s *Service) planKey(ctx context.Context, r *dfsv1.MakeKeyRequest, salt []byte) (id string, _ *dfsv1.KeyCommand, err error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return "", nil, err
	}
	defer v.Close()
	uid, derived := dfs.KeyUser(r.GetOf())
	if !derived {
		uid = r.GetCaller().GetUid()
	}
	id = dfs.KeyID(uid, salt)
	if made, err := v.Key(id); err != nil || bytes.Equal(made.GetSalt(), salt) {
		return id, nil, err
	}
	now := s.Now().UnixNano()
	cmd := &dfsv1.KeyCommand{}
	ends := now + r.GetLifeMs()*1e6
	if wantsChild(r) {
		cmd.Key, err = s.newChild(ctx, v, r)
		ends = min(ends, cmd.GetKey().GetEndsNs())
	} else if r.GetKind() != dfsv1.KeyKind_KEY_KIND_TOKEN {
		cmd.Key, err = s.newKey(ctx, r)
	} else if of, refused := s.keyOfToken(ctx, v, r); refused != nil {
		err = refused
	} else if cmd.Key = proto.CloneOf(of.KeyRecord); of.GetKind() == dfsv1.KeyKind_KEY_KIND_CODE {
		cmd.Code = of.id
	} else {
		cmd.Key.Of, ends = of.id, min(ends, of.GetEndsNs())
	}
	if err != nil {
		return "", nil, err
	}
	cmd.Key.Kind, cmd.Key.Name, cmd.Key.MadeNs, cmd.Key.EndsNs = r.GetKind(), r.GetName(), now, ends
	return id, cmd, nil
}

// newKey returns the user and the limits of a key or code. They never exceed those of the creating
// machine.
func (s *Service) newKey(ctx context.Context, r *dfsv1.MakeKeyRequest) (*dfsv1.KeyRecord, error) {
	u, err := keyUserOf(ctx, r.GetCaller())
	if err != nil {
		return nil, err
	}
	if !u.may.Has(u.uid) || u.uid == auth.Nobody {
		return nil, dfserr.Errorf(dfserr.ErrNoAccess,
			"you are mapped to the user nobody on this machine, and that user cannot have keys: see 'dfs admin token --help'")
	}
	if err := s.CheckSpace(); err != nil && r.GetKind() == dfsv1.KeyKind_KEY_KIND_KEY { // sign-in must still work, so that users can see that the disk is full
		return nil, err
	}
	path, err := dfs.CleanLimit(string(r.GetPath()))
	if err != nil {
		return nil, err
	}
	may, ok := u.may, false
	if may.Path, ok = dfs.Narrower(u.may.Path, path); !ok {
		return nil, dfserr.Errorf(dfserr.ErrPermission, "this machine is limited to %q, and so are its keys", u.may.Path)
	}
	may.ReadOnly = may.ReadOnly || r.GetReadOnly()
	proxy := r.GetFirstUid() != 0
	if proxy {
		if !u.admin || !u.may.Everybody() {
			return nil, dfserr.Errorf(dfserr.ErrNoAccess, "only an administrator can create a proxy key, which acts for other users")
		}
		may.First, may.Last = r.GetFirstUid(), r.GetLastUid()
	}
	return &dfsv1.KeyRecord{Uid: u.uid, Gid: u.gid, Users: may.String(), Maker: u.member, MakerAdmission: u.admission, Proxy: proxy}, nil
}

// keyOfToken returns the key or code that a new token will stand for. Without the secret, the
// caller must be the key's user on the machine that created the key, because another machine may
// have fewer permissions than the key.
func (s *Service) keyOfToken(ctx context.Context, v *fsm.View, r *dfsv1.MakeKeyRequest) (k Key, err error) {
	refusal := ""
	if r.GetSecret() != "" {
		k, refusal, err = s.verifyKey(ctx, v, r.GetOf(), r.GetSecret())
	} else {
		var u keyUser
		if u, k, err = s.ownKey(ctx, v, r.GetCaller(), r.GetOf()); err == nil && (k.GetUid() != u.uid || k.GetMaker() != u.member) {
			refusal = "only the key's user can create tokens for it, on the machine that created the key"
		}
	}
	if err == nil && refusal == "" && k.GetKind() == dfsv1.KeyKind_KEY_KIND_TOKEN {
		refusal = "a token cannot create further tokens: use its key"
	}
	if err == nil && refusal != "" {
		err = dfserr.Errorf(dfserr.ErrNoAccess, "%s", refusal)
	}
	return k, err
}

// ownKey returns a key that the caller sees. Errors wrap ErrNotExist for others.
func (s *Service) ownKey(ctx context.Context, v *fsm.View, c *dfsv1.Caller, id string) (keyUser, Key, error) {
	u, err := keyUserOf(ctx, c)
	if err != nil {
		return u, Key{}, err
	}
	k, why, err := s.Lookup(v, id)
	if err == nil && (why != "" || !u.sees(k)) {
		err = dfserr.Errorf(dfserr.ErrNotExist, "you have no key %.40q", id)
	}
	return u, k, err
}

// ListKeys returns the valid keys, and the addresses of gateways.
func (s *Service) ListKeys(ctx context.Context, r *dfsv1.ListKeysRequest) (*dfsv1.ListKeysReply, error) {
	s.awaitGateways(ctx)
	u, err := keyUserOf(ctx, r.GetCaller())
	if err = cmp.Or(err, s.Clocks.CheckVoted()); err != nil {
		return nil, err
	}
	whose := &u.uid
	if r.GetAll() {
		if whose = nil; !u.admin {
			return nil, dfserr.Errorf(dfserr.ErrNoAccess, "only an administrator can list the keys of all users")
		}
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	widest := Key{KeyRecord: &dfsv1.KeyRecord{Uid: u.uid}, Limits: u.may}
	gateways, _ := s.gateways.serving(widest)
	reply, now := &dfsv1.ListKeysReply{Gateways: gateways}, s.Now().UnixNano()
	ids, _, err := v.Keys(whose, now)
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		k, why, err := s.Lookup(v, id)
		if err != nil {
			return nil, err
		}
		if why == "" && u.sees(k) && (!r.GetAll() || k.GetOf() == "") { // the tokens of all users would not fit into a reply
			reply.Keys = append(reply.Keys, k.info(now))
		}
	}
	slices.SortStableFunc(reply.Keys, func(a, b *dfsv1.KeyInfo) int { return cmp.Compare(a.GetMadeNs(), b.GetMadeNs()) })
	return reply, nil
}

// RemoveKey revokes a key with its tokens and child keys.
func (s *Service) RemoveKey(ctx context.Context, r *dfsv1.RemoveKeyRequest) (*dfsv1.RemoveKeyReply, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	var k Key
	if refusal := ""; r.GetSecret() == "" {
		_, k, err = s.ownKey(ctx, v, r.GetCaller(), r.GetId())
	} else if k, refusal, err = s.verifyKey(ctx, v, r.GetId(), r.GetSecret()); err == nil && (refusal != "" || k.GetKind() != dfsv1.KeyKind_KEY_KIND_TOKEN) {
		err = dfserr.Errorf(dfserr.ErrNoAccess, "%s", cmp.Or(refusal, "use 'dfs key remove' to remove a key"))
	}
	v.Close()
	if err == nil {
		_, err = s.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_RemoveKey{RemoveKey: &dfsv1.RemoveKeyCommand{Ids: []string{k.id}}}})
	}
	if err != nil {
		return nil, err
	}
	return &dfsv1.RemoveKeyReply{Key: k.info(s.Now().UnixNano())}, nil
}

// CheckKey verifies a key's secret for a gateway, and returns the key's user and limits.
func (s *Service) CheckKey(ctx context.Context, r *dfsv1.CheckKeyRequest) (*dfsv1.CheckKeyReply, error) {
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	k, refusal, err := s.verifyKey(ctx, v, r.GetId(), r.GetSecret())
	if err != nil || refusal != "" {
		return &dfsv1.CheckKeyReply{Refusal: refusal}, err
	}
	return &dfsv1.CheckKeyReply{Key: s.infoAt(pki.PeerUsers(ctx), k)}, nil
}

// infoAt describes a key with the limits that it has at a gateway, which shows them to its user.
func (s *Service) infoAt(gateway auth.Users, k Key) *dfsv1.KeyInfo {
	k.Limits.Path, _ = dfs.Narrower(k.Limits.Path, gateway.Path)
	k.Limits.ReadOnly = k.Limits.ReadOnly || gateway.ReadOnly
	return k.info(s.Now().UnixNano())
}

// KeepKeys tells a gateway which of its cached keys are no longer valid.
func (s *Service) KeepKeys(ctx context.Context, r *dfsv1.KeepKeysRequest) (*dfsv1.KeepKeysReply, error) {
	if err := CheckGateway(ctx); err != nil {
		return nil, err
	}
	v, err := s.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	s.gateways.record(r.GetAddress(), r.GetS3Endpoint(), pki.PeerUsers(ctx))
	reply := &dfsv1.KeepKeysReply{}
	for _, id := range r.GetIds() {
		k, why, err := s.Lookup(v, id)
		if err != nil {
			return nil, err
		}
		if why != "" || GatewayRefusal(pki.PeerUsers(ctx), k) != "" {
			reply.Ended = append(reply.Ended, id)
		}
	}
	return reply, nil
}
