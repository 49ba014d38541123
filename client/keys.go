package client

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// Key is a proof by which a program or a browser asks through a gateway: all but its secret. It
// never allows more than the machine on which it was made.
type Key struct {
	ID       string
	Kind     KeyKind
	Name     string
	UID, GID uint32
	Path     string // the directory that it does not leave; "": none
	ReadOnly bool
	Made     time.Time
	Ends     time.Time     // by the master's clock
	Left     time.Duration // until then, when the master answered
	MadeOn   string        // the member, as in "client ws1"; "" where there are no certificates
	Of       string        // id of the key that a token stands for; "": of none, as a sign-in by a link
	// FirstUID to LastUID are the users of a proxy key, which asks for whichever of them a request
	// names, and not for UID, who has made it. 0: it is none.
	FirstUID, LastUID uint32
	// Gateways are the addresses of those that run and take the key. Only MakeKey tells them.
	Gateways []string

	users string // whose groups count, as package auth writes it
}

// Proxy reports whether a key asks for several users.
func (k Key) Proxy() bool { return k.FirstUID != 0 }

// For returns a proxy key as it asks for one of its users, for Gateway.As.
func (k Key) For(uid uint32) (_ Key, ok bool) {
	k.UID, k.GID = uid, auth.Nobody
	return k, k.Proxy() && k.FirstUID <= uid && uid <= k.LastUID
}

// KeyKind tells keys from what is made of them.
type KeyKind int32

// The kinds of keys.
const (
	// KindKey is shown as id and secret.
	KindKey = KeyKind(dfsv1.KeyKind_KEY_KIND_KEY)
	// KindToken stands for a key or a sign-in and ends within 30 days. It is one word, which may
	// stand in an address.
	KindToken = KeyKind(dfsv1.KeyKind_KEY_KIND_TOKEN)
	// KindCode is a word that a gateway exchanges for a token, once and within a minute.
	KindCode = KeyKind(dfsv1.KeyKind_KEY_KIND_CODE)
)

// KeyOptions limit a new key.
type KeyOptions struct {
	Name     string // for people to know it by
	Path     string // the directory that it does not leave; "": none
	ReadOnly bool
	Life     time.Duration // up to ten years
	// FirstUID and LastUID, unless 0, make it a proxy key (see Key). That takes an administrator.
	FirstUID, LastUID uint32
}

func keyOf(k *dfsv1.KeyInfo) Key {
	key := Key{
		ID: k.GetId(), Kind: KeyKind(k.GetKind()), Name: k.GetName(), UID: k.GetUid(), GID: k.GetGid(), Path: string(k.GetPath()), ReadOnly: k.GetReadOnly(),
		Made: time.Unix(0, k.GetMadeNs()), Ends: time.Unix(0, k.GetEndsNs()), Left: time.Duration(k.GetLeftMs()) * time.Millisecond,
		MadeOn: displayName(k.GetMaker()), Of: k.GetOf(), users: k.GetUsers(),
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
		return Key{}, "", noKeys(err)
	}
	k := keyOf(reply.GetKey())
	k.Gateways = reply.GetGateways()
	return k, reply.GetSecret(), nil
}

// noKeys says what it means that a master does not know a call about keys.
func noKeys(err error) error {
	if errors.Is(err, dfserr.ErrUnsupported) {
		return dfserr.Errorf(dfserr.ErrUnsupported, "keys need a newer dfs on every master")
	}
	return err
}

// MakeKey makes a key for the client's user. Its secret cannot be had again.
func (c *Client) MakeKey(ctx context.Context, o KeyOptions) (_ Key, secret string, _ error) {
	return c.makeKey(ctx, &dfsv1.MakeKeyRequest{
		Caller: c.caller, Name: o.Name, Path: []byte(o.Path), ReadOnly: o.ReadOnly, LifeMs: o.Life.Milliseconds(), FirstUid: o.FirstUID, LastUid: o.LastUID,
	})
}

// MakeKeyToken makes a token for a key that the client's user has made on this machine. It ends
// after life, or with the key. ErrNotExist: the user has no such key.
func (c *Client) MakeKeyToken(ctx context.Context, id string, life time.Duration) (_ Key, token string, _ error) {
	k, secret, err := c.makeKey(ctx, &dfsv1.MakeKeyRequest{Caller: c.caller, Kind: dfsv1.KeyKind_KEY_KIND_TOKEN, Of: dfs.KeyText(id), LifeMs: life.Milliseconds()})
	return k, k.ID + secret, err
}

// MakeCode returns a word that signs a browser in as the client's user: once, and within a minute.
func (c *Client) MakeCode(ctx context.Context) (code string, _ error) {
	k, secret, err := c.makeKey(ctx, &dfsv1.MakeKeyRequest{Caller: c.caller, Kind: dfsv1.KeyKind_KEY_KIND_CODE, LifeMs: time.Minute.Milliseconds()})
	return k.ID + secret, err
}

// Keys returns the keys and tokens of the client's user that count, the oldest first. With all, an
// administrator gets the keys and sign-ins of everybody, without the tokens of keys.
func (c *Client) Keys(ctx context.Context, all bool) (keys []Key, _ error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.ListKeys, &dfsv1.ListKeysRequest{Caller: c.caller, All: all})
	for _, k := range r.GetKeys() {
		keys = append(keys, keyOf(k))
	}
	return keys, noKeys(err)
}

// RemoveKey ends a key with its tokens, or one token, and returns it. Gateways end what is under
// way by it within seconds. ErrNotExist: the user has no such key, perhaps since an attempt whose
// answer was lost.
func (c *Client) RemoveKey(ctx context.Context, id string) (Key, error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.RemoveKey, &dfsv1.RemoveKeyRequest{Caller: c.caller, Id: dfs.KeyText(id)})
	return keyOf(r.GetKey()), noKeys(err)
}

// Gateways returns the addresses of the gateways that run and serve the client's user, the least
// limited first.
func (c *Client) Gateways(ctx context.Context) ([]string, error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.ListKeys, &dfsv1.ListKeysRequest{Caller: c.caller})
	return r.GetGateways(), noKeys(err)
}

// Gateway has the calls of a program that lets others in by their keys. They give ErrNoAccess
// unless the cluster has no certificates, or the client was admitted as a gateway (Users.Gateway).
type Gateway struct{ c *Client }

// Gateway returns the calls of a gateway.
func (c *Client) Gateway() Gateway { return Gateway{c} }

// Proof is what somebody shows to a gateway.
type Proof struct{ ID, Secret string }

// KeyProof returns the proof of an id and a secret as people have typed them.
func KeyProof(id, secret string) Proof { return Proof{dfs.KeyText(id), dfs.KeyText(secret)} }

// TokenProof returns the proof that a token or a code is.
func TokenProof(token string) Proof {
	token = dfs.KeyText(token)
	at := min(len(token), dfs.KeyIDLen)
	return Proof{token[:at], token[at:]}
}

// malformed says what is wrong with the form of a proof; "": nothing.
func (p Proof) malformed() string {
	if _, ok := dfs.KeyUser(p.ID); !ok {
		return "this is no key or token of dfs, which begin with DFS: 'dfs key new' makes one"
	}
	for _, c := range []byte(p.Secret) {
		if c >= 0x80 {
			return "a secret has letters and digits only"
		}
	}
	if len(p.Secret) != dfs.KeySecretLen {
		return "the secret is not whole: it has 40 letters and digits"
	}
	return ""
}

// Check returns the key that a proof is of, or a sentence for the one who has shown it. Path and
// ReadOnly include the limits of the gateway.
func (g Gateway) Check(ctx context.Context, p Proof) (_ Key, refusal string, _ error) {
	if refusal := p.malformed(); refusal != "" {
		return Key{}, refusal, nil
	}
	r, err := ask(ctx, g.c, dfsv1.MasterClient.CheckKey, &dfsv1.CheckKeyRequest{Id: p.ID, Secret: p.Secret})
	return keyOf(r.GetKey()), r.GetRefusal(), noKeys(err)
}

// As returns a client that asks by a key that Check has returned, as Client.As does for a user, and
// as whom it counts: the master holds each call to the key's limits. groups are those of the key's
// user, the primary one first; none: the one that the key was made with.
func (g Gateway) As(k Key, groups []uint32) (*Client, Caller) {
	if len(groups) == 0 {
		groups = []uint32{k.GID}
	}
	who := Caller{UID: k.UID, GID: auth.Nobody}
	if may, err := auth.ParseUsers(k.users); err == nil { // else a newer master has limits that are not known here
		who.GID, who.Groups = may.Among(groups[0], groups[1:])
	}
	who = g.c.CountsAs(who)
	c := g.c.As(who)
	c.caller.Key = k.ID
	return c, who
}

// MakeToken makes a token of a key, or of a code, which is used up by that.
func (g Gateway) MakeToken(ctx context.Context, of Proof, name string, life time.Duration) (_ Key, token string, _ error) {
	if refusal := of.malformed(); refusal != "" {
		return Key{}, "", dfserr.Errorf(dfserr.ErrNoAccess, "%s", refusal)
	}
	k, secret, err := g.c.makeKey(ctx, &dfsv1.MakeKeyRequest{Kind: dfsv1.KeyKind_KEY_KIND_TOKEN, Of: of.ID, Secret: of.Secret, Name: name, LifeMs: life.Milliseconds()})
	return k, k.ID + secret, err
}

// RemoveToken ends a token.
func (g Gateway) RemoveToken(ctx context.Context, token Proof) error {
	if refusal := token.malformed(); refusal != "" {
		return dfserr.Errorf(dfserr.ErrNoAccess, "%s", refusal)
	}
	_, err := ask(ctx, g.c, dfsv1.MasterClient.RemoveKey, &dfsv1.RemoveKeyRequest{Id: token.ID, Secret: token.Secret})
	return noKeys(err)
}

// Keep returns which of the keys with ids count no more, and tells the master at which address
// people reach this gateway. A gateway calls it every few seconds.
func (g Gateway) Keep(ctx context.Context, address string, ids []string) (ended []string, _ error) {
	r, err := ask(ctx, g.c, dfsv1.MasterClient.KeepKeys, &dfsv1.KeepKeysRequest{Address: address, Ids: ids})
	return r.GetEnded(), noKeys(err)
}
