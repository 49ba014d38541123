package auth

import (
	"fmt"
	"net"
	"strings"

	"dfs/internal/accounts"
	"dfs/internal/dfserr"
	"dfs/internal/localuser"
)

// A connection without TLS has no certificate, so the kernel names its user. The server's own user
// and root may do everything. Any other user is a client that is limited to that user, exactly like
// one whose certificate a mount has obtained.

// localPrefix begins the name of such a client. Its uid follows.
const localPrefix = "uid-"

// NewLocalGuard returns the Guard for a server without a certificate.
func NewLocalGuard() *Guard { return NewGuard(nil, true) }

// GreetPlain identifies the peer of a new connection without TLS. It returns a *Peer, or an error
// if another attempt may succeed.
func (g *Guard) GreetPlain(conn net.Conn) (any, error) {
	if !g.plain {
		return g.identify(nil), nil
	}
	uid, err := localuser.Client(conn)
	switch {
	case dfserr.IsShortage(err):
		return nil, err
	case err != nil:
		return &Peer{refusal: dfserr.Errorf(dfserr.ErrNoAccess, "a cluster without TLS serves only the users of its own machine, but %v", err)}, nil
	case localuser.IsTrusted(uid):
		return &Peer{Plain: true}, nil
	}
	groups, err := accounts.System().Groups(uid)
	if err != nil {
		return nil, err
	}
	return localPeer(uid, groups), nil
}

// localPeer returns the Peer of a local user. Its Member lacks the groups, because each server
// looks them up at another time, and all must agree on the name in a permit.
func localPeer(uid uint32, groups []uint32) *Peer {
	if len(groups) == 0 {
		groups = []uint32{Nobody}
	}
	who := Identity{Role: Client, ID: fmt.Sprint(localPrefix, uid)}
	return &Peer{
		Identity: who, Member: who.String(), Admitted: Admission{who.Role, who.ID}, Local: true,
		Users: Users{First: uid, Last: uid, Groups: groups},
	}
}

// MayUseSession reports whether a session of owner is also one of member. Both are results of
// Peer.Holder. A session without an owner is open to all but local users: a trusted user has begun
// it.
func MayUseSession(owner, member string) bool {
	if owner == "" {
		return member == "" || !isLocalUser(member)
	}
	return SamePerson(owner, member)
}

// isLocalUser reports whether a result of Peer.Holder names a local user.
func isLocalUser(holder string) bool {
	member, _, _ := strings.Cut(holder, "#")
	who, err := ParseIdentity(member)
	return err == nil && who.Cluster == 0 // No cluster has that id.
}

// IsLocal reports whether the peer is a local user without a certificate. p may be nil.
func (p *Peer) IsLocal() bool { return p != nil && p.Local }

// LocalUsers returns the limits of a local user as text, and "" for any other peer. A client has no
// certificate in which it could read them.
func (p *Peer) LocalUsers() string {
	if !p.IsLocal() {
		return ""
	}
	return p.Users.String()
}

// HasCertificate reports whether the peer has an identity that the cluster has admitted. p may be
// nil.
func (p *Peer) HasCertificate() bool { return p != nil && !p.Plain && !p.Local }
