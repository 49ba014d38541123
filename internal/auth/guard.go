package auth

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfserr"
)

// Peer describes the peer at the other end of a connection.
type Peer struct {
	Identity    Identity  // zero: unknown
	Member      string    // the identity as text
	Users       Users     // the users for which the peer may act, and its limits
	Admitted    Admission // the admitted member; for a machine's user, the machine
	Plain       bool      // the connection is not encrypted, and the peer has no identity and no limits
	Local       bool      // the connection is not encrypted, and the kernel has named an untrusted user
	machineUser bool      // the certificate is a one-day one that a machine obtained for a user
	refusal     error     // why the certificate is invalid; nil: it is valid between from and until
	from        time.Time
	until       time.Time
}

// PeerNamed returns the limits of the peer whose Member this was, for a request that outlives its
// connection. A Guard admits no call from the result.
func PeerNamed(member string) (*Peer, error) {
	identity, err := ParseIdentity(member)
	if err != nil {
		return nil, err
	}
	users, err := ParseUsers(identity.Users)
	return &Peer{Identity: identity, Member: member, Users: users}, err
}

// Limited reports whether the peer is restricted to some users, to reading, or to a subtree. Such a
// peer needs a permit to name an inode or chunk by number. A nil Peer, as in the leader's own
// jobs, is not limited.
func (p *Peer) Limited() bool { return p != nil && p.Users.Limited() }

// IsProvisioner reports whether the peer may manage the quotas, snapshots and members of its
// subtree.
func (p *Peer) IsProvisioner() bool { return p != nil && p.Identity.Provisioner && p.Users.Path != "" }

// Path returns the subtree to which the peer is confined (Users.Path).
func (p *Peer) Path() string {
	if p == nil {
		return ""
	}
	return p.Users.Path
}

// Holder returns the owner name of the peer's sessions and inode permits: Member, followed by the
// peer's subtree. Sessions and permits are therefore not valid under a different subtree limit.
func (p *Peer) Holder() string {
	if p.Users.Path == "" {
		return p.Member
	}
	return p.Member + "#" + url.PathEscape(p.Users.Path)
}

// Guard authorizes calls by the table of methods. It is the rpc.Guard of a server, and is safe for
// concurrent use.
type Guard struct {
	holder *Holder // nil if the server has no certificate
	// plain admits unencrypted connections, by the user whom the kernel names. The server can then
	// listen on loopback addresses only.
	plain bool
	least atomic.Pointer[map[Admission]uint64]

	mu    sync.Mutex
	conns map[*Peer]func() // guarded by mu: peers admitted when they connected, with their close functions
}

// Admission names a member. The same name can be admitted repeatedly (Identity.Admission).
type Admission struct {
	Role Role
	Name string
}

// NewGuard returns the Guard for a holder's server. With plain, it also admits local users
// without TLS (GreetPlain).
func NewGuard(h *Holder, plain bool) *Guard {
	return &Guard{holder: h, plain: plain, conns: map[*Peer]func(){}}
}

// Expel rejects from now on each certificate whose admission number is lower than its member's
// entry in least. It closes the connections that use such certificates, so that calls in progress
// end. A peer that reconnects gets the reason. The Guard takes ownership of the map.
func (g *Guard) Expel(least map[Admission]uint64) {
	g.least.Store(&least)
	g.mu.Lock()
	defer g.mu.Unlock()
	for p, end := range g.conns {
		if g.admitted(p) != nil {
			end()
		}
	}
}

// Greet identifies the peer of a new TLS connection. It returns a *Peer.
func (g *Guard) Greet(state *tls.ConnectionState, end func()) any {
	p := g.identify(state)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.admitted(p) == nil { // an expelled peer has no call to abort, and must read the error
		g.conns[p] = end
	}
	return p
}

// Left forgets the connection of a Peer.
func (g *Guard) Left(who any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.conns, who.(*Peer))
}

func (g *Guard) identify(state *tls.ConnectionState) *Peer {
	p := &Peer{}
	switch {
	case state == nil:
		p.Plain = true
		p.refusal = dfserr.Errorf(dfserr.ErrNoAccess,
			"cluster %s accepts only encrypted connections: run 'dfs login' as this user, and upgrade dfs if it has no such command",
			g.holder.Identity().Cluster)
	case len(state.PeerCertificates) == 0:
		p.refusal = dfserr.Errorf(dfserr.ErrNoAccess,
			"cluster %s requires a certificate: run 'dfs login' with a token from 'dfs admin token client NAME'",
			g.holder.Identity().Cluster)
	default:
		cert := state.PeerCertificates[0]
		if p.refusal = checkIssued(g.holder.current.Load().ca, cert, x509.ExtKeyUsageClientAuth); p.refusal == nil {
			p.Identity, p.refusal = IdentityOf(cert)
		}
		if p.refusal == nil {
			p.Member = p.Identity.String()
			p.Users, p.refusal = ParseUsers(p.Identity.Users)
			p.Admitted = admittedBy(cert, p.Identity)
			p.machineUser = p.Users.Groups != nil && cert.NotAfter.Sub(cert.NotBefore) <= backdated+userLife
		}
		p.from, p.until = cert.NotBefore, cert.NotAfter
	}
	return p
}

// Master returns nil when a connection comes from another master of the cluster. Errors wrap
// ErrNoAccess.
func (g *Guard) Master(state *tls.ConnectionState) error {
	p := g.identify(state)
	if err := cmp.Or(p.known(time.Now()), g.admitted(p)); err != nil {
		return err
	}
	if p.Identity.Role != Master {
		return dfserr.Errorf(dfserr.ErrNoAccess, "%s is not a master", p.Identity)
	}
	return nil
}

// Admit returns nil if the peer may call a method ("/package.Service/Method") now. Errors wrap
// ErrNoAccess and say what to do.
func (g *Guard) Admit(who any, method string) error {
	p, _ := who.(*Peer)
	if p == nil {
		return dfserr.Errorf(dfserr.ErrNoAccess, "an unauthenticated peer is not allowed to call %s", method)
	}
	roles := methods()[method]
	if p.Plain && g.plain || slices.Contains(roles, Anybody) || !p.Plain && slices.Contains(roles, Newcomers) {
		return nil
	}
	if err := p.known(time.Now()); err != nil {
		return err
	}
	if err := g.admitted(p); err != nil {
		return err
	}
	if !slices.Contains(roles, p.Identity.Role) && !(p.IsProvisioner() && slices.Contains(roles, Provisioners)) {
		if p.Local {
			return dfserr.Errorf(dfserr.ErrNoAccess,
				"user %d is not allowed to do this: in a cluster without TLS, only root and the user who runs the servers are", p.Users.First)
		}
		if slices.Equal(roles, []Role{Admin}) || slices.Equal(roles, []Role{Admin, Provisioners}) {
			return dfserr.Errorf(dfserr.ErrNoAccess,
				"%s %s is not allowed to do this: log in as an administrator, with a token from 'dfs admin token admin NAME'",
				p.Identity.Role, p.Identity.ID)
		}
		return dfserr.Errorf(dfserr.ErrNoAccess, "%s %s is not allowed to call %s", p.Identity.Role, p.Identity.ID, method)
	}
	return nil
}

// Knows reports whether the peer is a member now, or may call every method without being one.
func (g *Guard) Knows(who any) bool {
	p := who.(*Peer)
	return p.Plain && g.plain || p.known(time.Now()) == nil && g.admitted(p) == nil
}

// Open reports whether an unauthenticated peer may call a method.
func (g *Guard) Open(method string) bool {
	roles := methods()[method]
	return slices.Contains(roles, Anybody) || slices.Contains(roles, Newcomers)
}

// admitted returns an error if the certificate's admission was revoked or superseded.
func (g *Guard) admitted(p *Peer) error {
	if least := g.least.Load(); least != nil && !p.Local && p.Identity.Admission < (*least)[p.Admitted] {
		return dfserr.Errorf(dfserr.ErrNoAccess, "%s %s was expelled, or has joined again with another certificate: %s",
			p.Admitted.Role, p.Admitted.Name, p.Admitted.newToken())
	}
	return nil
}

// newToken returns advice on how a former member can join again.
func (a Admission) newToken() string {
	command := "dfs admin token " + string(a.Role)
	if a.Role != Chunkserver { // chunkserver tokens have no name
		command += " " + a.Name
	}
	return fmt.Sprintf("ask an administrator for a new token ('%s')", command)
}

// known returns an error unless the peer is a local user, or has shown a certificate that is valid
// at now.
func (p *Peer) known(now time.Time) error {
	switch i := p.Identity; {
	case p.refusal != nil:
		return p.refusal
	case p.Local:
	case now.After(p.until) && p.machineUser:
		return dfserr.Errorf(dfserr.ErrNoAccess, "the certificate of a user of %s %s expired on %s: %s",
			p.Admitted.Role, p.Admitted.Name, p.until.Format(time.DateTime), askMachine)
	case now.After(p.until):
		return dfserr.Errorf(dfserr.ErrNoAccess, "the certificate of %s %s expired on %s: %s",
			i.Role, i.ID, p.until.Format(time.DateOnly), p.Admitted.newToken())
	case now.Before(p.from):
		return dfserr.Errorf(dfserr.ErrNoAccess,
			"the certificate of %s %s is not valid before %s, and the server's time is %s: one of the two clocks is wrong",
			i.Role, i.ID, p.from.Format(time.DateTime), now.Format(time.DateTime))
	}
	return nil
}

// Covers returns an error that names the first method of a server's services that the table lacks.
func (g *Guard) Covers(services map[string]grpc.ServiceInfo) error {
	for service, info := range services {
		for _, m := range info.Methods {
			if name := "/" + service + "/" + m.Name; methods()[name] == nil {
				return dfserr.Errorf(dfserr.ErrUnsupported, "method %s has no access rule in the table of package method", name)
			}
		}
	}
	return nil
}

// askMachine is advice on how a machine's user gets a new certificate.
const askMachine = "a mount on that machine issues a new one if the user still has an account there"

// renewalGrace is how long after its expiry a certificate can be renewed, so that one on a
// discarded disk does not grant access forever. Chunkservers are exempt, because they hold data.
const renewalGrace = 90 * 24 * time.Hour

// Renews returns the identity whose certificate the peer may renew, which is its own. Renewal also
// works for a while after expiry, and for a certificate that is not yet valid because a clock was
// wrong. A machine's user cannot renew and must ask the machine.
func (g *Guard) Renews(who any) (Identity, error) {
	p, _ := who.(*Peer)
	switch now := time.Now(); {
	case !p.HasCertificate():
		return Identity{}, dfserr.Errorf(dfserr.ErrNoAccess, "only a caller that has a certificate can renew it")
	case p.refusal != nil:
		return Identity{}, p.refusal
	case p.machineUser:
		return Identity{}, dfserr.Errorf(dfserr.ErrNoAccess, "a user of %s %s cannot renew a certificate: %s",
			p.Admitted.Role, p.Admitted.Name, askMachine)
	case p.Identity.Role != Chunkserver && now.After(p.until.Add(renewalGrace)):
		return Identity{}, p.known(now)
	}
	return p.Identity, g.admitted(p)
}
