package client

import (
	"context"
	"crypto/rand"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Key describes a credential with which a program or a browser authenticates at a gateway. It omits
// the secret. A key never allows more than the machine on which it was created.
type Key struct {
	ID       string
	Kind     KeyKind
	Name     string
	UID, GID uint32
	Path     string // the directory to which it is confined; "" if none
	ReadOnly bool
	Made     time.Time
	Ends     time.Time     // expiry, by the leader's clock
	Left     time.Duration // remaining lifetime when the leader replied
	MadeOn   string        // the member that created it, as in "client ws1"; "" without certificates
	Of       string        // for a token, the id of its key; "" if it has none, as for a sign-in by link
	Parent   string        // for a child key, the id of the key with which it ends
	// FirstUID and LastUID are the range of users of a proxy key, and 0 for other keys. A proxy key
	// acts for the user that each request names, not for UID, its creator.
	FirstUID, LastUID uint32
	// Gateways are the addresses of the running gateways that accept the key. Only
	// AccessKeys.Create sets it.
	Gateways []string
	// S3Endpoints are those of the same gateways, if the key can sign. Only AccessKeys.Create sets
	// it.
	S3Endpoints []string

	users string // limits the groups that count, in the format of package auth
}

// Proxy reports whether k is a proxy key.
func (k Key) Proxy() bool { return k.FirstUID != 0 }

// For returns the proxy key bound to one user, for Gateway.As. ok is false if the key may not act
// for that user.
func (k Key) For(uid uint32) (_ Key, ok bool) {
	k.UID, k.GID = uid, auth.Nobody
	return k, k.Proxy() && k.FirstUID <= uid && uid <= k.LastUID
}

// KeyKind distinguishes keys from the credentials derived from them.
type KeyKind int32

// The kinds of keys.
const (
	// KindKey is presented as an id and a secret.
	KindKey KeyKind = iota
	// KindToken stands for a key or a sign-in, and expires within 30 days. It is a single string
	// that may appear in a URL.
	KindToken
	// KindCode is a string that a gateway exchanges for a token, once and within a minute.
	KindCode
)

// KeyOptions limit a new key.
type KeyOptions struct {
	Name     string // a label for people
	Path     string // the directory to which it is confined; "" if none
	ReadOnly bool
	Life     time.Duration // up to ten years
	// FirstUID and LastUID, if not 0, request a proxy key (see Key). Only administrators may.
	FirstUID, LastUID uint32
}

func keyOf(k *dfsv1.KeyInfo) Key {
	key := Key{
		ID: k.GetId(), Kind: KeyKind(k.GetKind()), Name: k.GetName(), UID: k.GetUid(), GID: k.GetGid(), Path: string(k.GetPath()), ReadOnly: k.GetReadOnly(),
		Made: time.Unix(0, k.GetMadeNs()), Ends: time.Unix(0, k.GetEndsNs()), Left: time.Duration(k.GetLeftMs()) * time.Millisecond,
		MadeOn: displayName(k.GetMaker()), Of: k.GetOf(), Parent: k.GetParent(), users: k.GetUsers(),
	}
	if may, err := auth.ParseUsers(key.users); k.GetProxy() && err == nil {
		key.FirstUID, key.LastUID = may.First, may.Last
	}
	return key
}

func (c *Client) makeKey(ctx context.Context, r *dfsv1.MakeKeyRequest) (Key, string, error) {
	r.Nonce = make([]byte, 32)
	_, _ = rand.Read(r.Nonce) // never fails (crypto/rand)
	reply, err := ask(ctx, c, dfsv1.MasterClient.MakeKey, r)
	if err != nil {
		return Key{}, "", err
	}
	k := keyOf(reply.GetKey())
	k.Gateways, k.S3Endpoints = reply.GetGateways(), reply.GetS3Endpoints()
	return k, reply.GetSecret(), nil
}

// AccessKeys manages the keys and tokens with which the client's user authenticates at gateways, as
// 'dfs key' does. Its methods are safe for concurrent use.
type AccessKeys struct{ c *Client }

// AccessKeys returns the API for the keys of the client's user.
func (c *Client) AccessKeys() AccessKeys { return AccessKeys{c} }

// Create creates a key for the client's user. The secret cannot be retrieved later.
func (k AccessKeys) Create(ctx context.Context, o KeyOptions) (_ Key, secret string, _ error) {
	return k.c.makeKey(ctx, &dfsv1.MakeKeyRequest{
		Caller: k.c.caller, Name: o.Name, Path: []byte(o.Path), ReadOnly: o.ReadOnly, LifeMs: o.Life.Milliseconds(), FirstUid: o.FirstUID, LastUid: o.LastUID,
	})
}

// CreateToken creates a token for a key that the client's user has created on this machine. The
// token expires after life, or with the key. If the user has no such key, the error is ErrNotExist.
func (k AccessKeys) CreateToken(ctx context.Context, id string, life time.Duration) (_ Key, token string, _ error) {
	key, secret, err := k.c.makeKey(ctx, &dfsv1.MakeKeyRequest{
		Caller: k.c.caller, Kind: dfsv1.KeyKind_KEY_KIND_TOKEN, Of: dfs.KeyText(id), LifeMs: life.Milliseconds(),
	})
	return key, key.ID + secret, err
}

// CreateSignInCode returns a one-time code that signs a browser in as the client's user within a
// minute.
func (k AccessKeys) CreateSignInCode(ctx context.Context) (code string, _ error) {
	key, secret, err := k.c.makeKey(ctx, &dfsv1.MakeKeyRequest{Caller: k.c.caller, Kind: dfsv1.KeyKind_KEY_KIND_CODE, LifeMs: time.Minute.Milliseconds()})
	return key.ID + secret, err
}

// ListKeysOptions configures AccessKeys.List.
type ListKeysOptions struct {
	// AllUsers lists the keys and sign-ins of all users, but not the tokens of keys. Only an
	// administrator may set it.
	AllUsers bool
}

// List returns the valid keys and tokens of the client's user, oldest first.
func (k AccessKeys) List(ctx context.Context, o ListKeysOptions) (keys []Key, _ error) {
	r, err := ask(ctx, k.c, dfsv1.MasterClient.ListKeys, &dfsv1.ListKeysRequest{Caller: k.c.caller, All: o.AllUsers})
	for _, key := range r.GetKeys() {
		keys = append(keys, keyOf(key))
	}
	return keys, err
}

// Revoke revokes a key with its tokens and child keys, or a single token, and returns it.
// Gateways abort its requests within seconds. ErrNotExist means that the user has no such key,
// possibly because an earlier attempt succeeded but its reply was lost.
func (k AccessKeys) Revoke(ctx context.Context, id string) (Key, error) {
	r, err := ask(ctx, k.c, dfsv1.MasterClient.RemoveKey, &dfsv1.RemoveKeyRequest{Caller: k.c.caller, Id: dfs.KeyText(id)})
	return keyOf(r.GetKey()), err
}

// Gateways returns the addresses of the running gateways that serve the client's user, the least
// restricted first.
func (k AccessKeys) Gateways(ctx context.Context) ([]string, error) {
	r, err := ask(ctx, k.c, dfsv1.MasterClient.ListKeys, &dfsv1.ListKeysRequest{Caller: k.c.caller})
	return r.GetGateways(), err
}

// Gateway is the API for a program that authenticates other programs by their keys. Its calls
// return ErrNoAccess unless the client was admitted as a gateway (Users.Gateway), or the cluster
// has no certificates.
type Gateway struct {
	c  *Client
	s3 string
}

// Gateway returns the client's gateway API.
func (c *Client) Gateway() Gateway { return Gateway{c: c} }

// WithS3 returns the API of a gateway whose Keep also registers an S3 endpoint.
func (g Gateway) WithS3(endpoint string) Gateway { return Gateway{g.c, endpoint} }

// Proof is the credential that a request presents to a gateway.
type Proof struct{ ID, Secret string }

// KeyProof returns the Proof for an id and a secret as a person has typed them.
func KeyProof(id, secret string) Proof { return Proof{dfs.KeyText(id), dfs.KeyText(secret)} }

// TokenProof returns the Proof for a token or a code.
func TokenProof(token string) Proof {
	token = dfs.KeyText(token)
	at := min(len(token), dfs.KeyIDLen)
	return Proof{token[:at], token[at:]}
}

// malformed returns what is wrong with the format of a proof, or "".
func (p Proof) malformed() string {
	if _, ok := dfs.KeyUser(p.ID); !ok {
		return "this is not a dfs key or token, which begin with DFS; create a key with 'dfs key new'"
	}
	for _, c := range []byte(p.Secret) {
		if c >= 0x80 {
			return "the secret must contain only letters and digits"
		}
	}
	if len(p.Secret) != dfs.KeySecretLen {
		return "the secret has the wrong length: it must be 40 letters and digits"
	}
	return ""
}

// Check authenticates a proof and returns its key, or a refusal to show to the requester. The key's
// Path and ReadOnly include the gateway's own limits.
func (g Gateway) Check(ctx context.Context, p Proof) (_ Key, refusal string, _ error) {
	if refusal := p.malformed(); refusal != "" {
		return Key{}, refusal, nil
	}
	r, err := ask(ctx, g.c, dfsv1.MasterClient.CheckKey, &dfsv1.CheckKeyRequest{Id: p.ID, Secret: p.Secret})
	return keyOf(r.GetKey()), r.GetRefusal(), err
}

// Signature is the AWS signature of an S3 request.
type Signature struct {
	ID           string // of the key
	Scope        string // date/region/s3/aws4_request for Signature Version 4; empty for Version 2
	StringToSign string
	Value        []byte
}

// Verdict is the result of Gateway.CheckSignature.
type Verdict struct {
	// Refusal is empty if the signature is valid. Otherwise it is the reason to show to the
	// requester.
	Refusal string
	// Mismatch means that the key can sign, but has not made this signature.
	Mismatch bool
	Key      Key
	// SigningKey verifies further signatures with the same scope. It is nil for Version 2.
	SigningKey []byte
}

// CheckSignature is Check for a signed request. The leader verifies the signature, but not its
// date, and does not reveal the key's secret.
func (g Gateway) CheckSignature(ctx context.Context, s Signature) (Verdict, error) {
	id := dfs.KeyText(s.ID)
	if _, ok := dfs.KeyUser(id); !ok {
		return Verdict{Refusal: "this is not the id of a dfs key, which begins with DFS; create a key with 'dfs key new'"}, nil
	}
	r, err := ask(ctx, g.c, dfsv1.MasterClient.CheckSignature, &dfsv1.CheckSignatureRequest{
		Id: id, Scope: s.Scope, StringToSign: []byte(s.StringToSign), Signature: s.Value,
	})
	return Verdict{Refusal: r.GetRefusal(), Mismatch: r.GetMismatch(), Key: keyOf(r.GetKey()), SigningKey: r.GetSigningKey()}, err
}

// As returns a client that acts under a key from Check, as Client.As does for a user, and its
// effective identity. The leader enforces the key's limits on every call. groups are the groups of
// the key's user, primary first. If it is empty, As uses the group with which the key was created.
func (g Gateway) As(k Key, groups []uint32) (*Client, Caller) {
	if len(groups) == 0 {
		groups = []uint32{k.GID}
	}
	who := Caller{UID: k.UID, GID: auth.Nobody}
	if may, err := auth.ParseUsers(k.users); err == nil { // otherwise a newer master has set limits that this build cannot parse
		who.GID, who.Groups = may.Among(groups[0], groups[1:])
	}
	who = g.c.CountsAs(who)
	c := g.c.As(who)
	c.caller.Key = k.ID
	return c, who
}

// AsUser is Client.As for a user whom the gateway has identified without a key. The leader does not
// take that user for an administrator, even if the gateway is one.
func (g Gateway) AsUser(who Caller) *Client {
	c := g.c.As(who)
	c.caller.Unprivileged = true
	return c
}

// MakeToken creates a token from a key or a code. A code is consumed.
func (g Gateway) MakeToken(ctx context.Context, of Proof, name string, life time.Duration) (_ Key, token string, _ error) {
	if refusal := of.malformed(); refusal != "" {
		return Key{}, "", dfserr.Errorf(dfserr.ErrNoAccess, "%s", refusal)
	}
	k, secret, err := g.c.makeKey(ctx, &dfsv1.MakeKeyRequest{
		Kind: dfsv1.KeyKind_KEY_KIND_TOKEN, Of: of.ID, Secret: of.Secret, Name: name, LifeMs: life.Milliseconds(),
	})
	return k, k.ID + secret, err
}

// MakeChildKey creates a key for whoever presents the secret of another. The child has at most the
// rights and the life of its parent, whatever o asks for, and ends when the parent does. The error
// is ErrNoAccess unless parent proves a valid key that is not a proxy key, and ErrPermission if
// o.Path lies beside the parent's directory.
func (g Gateway) MakeChildKey(ctx context.Context, parent Proof, o KeyOptions) (_ Key, secret string, _ error) {
	if refusal := parent.malformed(); refusal != "" {
		return Key{}, "", dfserr.Errorf(dfserr.ErrNoAccess, "%s", refusal)
	}
	return g.c.makeKey(ctx, &dfsv1.MakeKeyRequest{
		Of: parent.ID, Secret: parent.Secret,
		Name: o.Name, Path: []byte(o.Path), ReadOnly: o.ReadOnly, LifeMs: o.Life.Milliseconds(), FirstUid: o.FirstUID, LastUid: o.LastUID,
	})
}

// RemoveToken revokes a token.
func (g Gateway) RemoveToken(ctx context.Context, token Proof) error {
	if refusal := token.malformed(); refusal != "" {
		return dfserr.Errorf(dfserr.ErrNoAccess, "%s", refusal)
	}
	_, err := ask(ctx, g.c, dfsv1.MasterClient.RemoveKey, &dfsv1.RemoveKeyRequest{Id: token.ID, Secret: token.Secret})
	return err
}

// Keep returns those of the key ids that are no longer valid, and registers the gateway's public
// address with the leader. A gateway calls it every few seconds.
func (g Gateway) Keep(ctx context.Context, address string, ids []string) (ended []string, _ error) {
	r, err := ask(ctx, g.c, dfsv1.MasterClient.KeepKeys, &dfsv1.KeepKeysRequest{Address: address, S3Endpoint: g.s3, Ids: ids})
	return r.GetEnded(), err
}
