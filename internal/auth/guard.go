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

// Visitor is who is at the other end of a connection.
type Visitor struct {
	Identity    Identity  // zero: unknown
	Member      string    // the identity as text
	Users       Users     // on whose behalf it may ask, and for what
	Admitted    Admission // the member whose admission lets it in; of a machine's user the machine
	Plain       bool      // the connection is not encrypted
	machineUser bool      // a machine has let it in, for a day
	refusal     error     // why the certificate proves nothing; nil: it counts between the two instants
	from        time.Time
	until       time.Time
}

// Limited reports whether the visitor may ask on behalf of some users only, only read, or only
// below a directory. Then it takes permits to use what has a number. A nil Visitor is anybody,
// where there are no certificates.
func (v *Visitor) Limited() bool { return v != nil && v.Users.Limited() }

// Path returns the directory that the visitor may not leave, as Users has it.
func (v *Visitor) Path() string {
	if v == nil {
		return ""
	}
	return v.Users.Path
}

// Holder returns whose the visitor's sessions and permits for inodes are: Member, and behind it the
// directory that it may not leave. So none of them counts under another limit.
func (v *Visitor) Holder() string {
	if v.Users.Path == "" {
		return v.Member
	}
	return v.Member + "#" + url.PathEscape(v.Users.Path)
}

// Guard admits calls by the table of methods; it is the rpc.Guard of a server that has a Holder.
// Safe for concurrent use.
type Guard struct {
	holder *Holder
	// plain says that whoever connects without encryption may call everything, as in releases that
	// knew no certificates. Only loopback addresses can be listened on then.
	plain bool
	least atomic.Pointer[map[Admission]uint64]

	mu    sync.Mutex
	conns map[*Visitor]func() // guarded by mu: who was a member when he connected, and what closes the connection
}

// Admission is a name that is given out again and again.
type Admission struct {
	Role Role
	Name string
}

// NewGuard returns the Guard of a holder's server. With plain, connections that are not encrypted
// may call everything.
func NewGuard(h *Holder, plain bool) *Guard {
	return &Guard{holder: h, plain: plain, conns: map[*Visitor]func(){}}
}

// Expel refuses certificates of the names in least from now on when their admission is lower than
// it says. Connections that were made with them are closed, so that no call that was admitted goes
// on: who dials again reads why. The map belongs to the Guard then.
func (g *Guard) Expel(least map[Admission]uint64) {
	g.least.Store(&least)
	g.mu.Lock()
	defer g.mu.Unlock()
	for v, end := range g.conns {
		if g.admitted(v) != nil {
			end()
		}
	}
}

// Greet finds out who connects; it returns a *Visitor.
func (g *Guard) Greet(state *tls.ConnectionState, end func()) any {
	v := g.identify(state)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.admitted(v) == nil { // others have no call to end, only an answer to read
		g.conns[v] = end
	}
	return v
}

// Left forgets the connection of a Visitor.
func (g *Guard) Left(who any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.conns, who.(*Visitor))
}

func (g *Guard) identify(state *tls.ConnectionState) *Visitor {
	v := &Visitor{}
	switch {
	case state == nil:
		v.Plain = true
		v.refusal = dfserr.Errorf(dfserr.ErrNoAccess, "cluster %s takes encrypted connections only, and this one is not: use a dfs that can, and 'dfs login'", g.holder.Identity().Cluster)
	case len(state.PeerCertificates) == 0:
		v.refusal = dfserr.Errorf(dfserr.ErrNoAccess, "cluster %s takes a certificate: 'dfs login' gets one for a token from 'dfs admin token client NAME'", g.holder.Identity().Cluster)
	default:
		cert := state.PeerCertificates[0]
		if v.refusal = checkIssued(g.holder.current.Load().ca, cert, x509.ExtKeyUsageClientAuth); v.refusal == nil {
			v.Identity, v.refusal = IdentityOf(cert)
		}
		if v.refusal == nil {
			v.Member = v.Identity.String()
			v.Users, v.refusal = ParseUsers(v.Identity.Users)
			v.Admitted = admittedBy(cert, v.Identity)
			v.machineUser = v.Users.Groups != nil && cert.NotAfter.Sub(cert.NotBefore) <= backdated+userLife
		}
		v.from, v.until = cert.NotBefore, cert.NotAfter
	}
	return v
}

// Master returns nil when a connection comes from another master of the cluster. Errors wrap
// ErrNoAccess.
func (g *Guard) Master(state *tls.ConnectionState) error {
	v := g.identify(state)
	if err := cmp.Or(v.known(time.Now()), g.admitted(v)); err != nil {
		return err
	}
	if v.Identity.Role != Master {
		return dfserr.Errorf(dfserr.ErrNoAccess, "%s is no master", v.Identity)
	}
	return nil
}

// Admit returns nil when a Visitor may call a method ("/package.Service/Method") now. Errors wrap
// ErrNoAccess and say what to do.
func (g *Guard) Admit(who any, method string) error {
	v, _ := who.(*Visitor)
	if v == nil {
		return dfserr.Errorf(dfserr.ErrNoAccess, "nobody is known to call %s", method)
	}
	roles := methods()[method]
	if v.Plain && g.plain || slices.Contains(roles, Anybody) || !v.Plain && slices.Contains(roles, Newcomers) {
		return nil
	}
	if err := v.known(time.Now()); err != nil {
		return err
	}
	if err := g.admitted(v); err != nil {
		return err
	}
	if !slices.Contains(roles, v.Identity.Role) {
		if slices.Equal(roles, []Role{Admin}) {
			return dfserr.Errorf(dfserr.ErrNoAccess, "%s %s may not call %s: that takes an administrator, who is made by 'dfs admin token admin NAME'", v.Identity.Role, v.Identity.ID, method)
		}
		return dfserr.Errorf(dfserr.ErrNoAccess, "%s %s may not call %s", v.Identity.Role, v.Identity.ID, method)
	}
	return nil
}

// Knows reports whether a Visitor counts as a member now, or may call everything without being one.
func (g *Guard) Knows(who any) bool {
	v := who.(*Visitor)
	return v.Plain && g.plain || v.known(time.Now()) == nil && g.admitted(v) == nil
}

// Open reports whether newcomers may call a method.
func (g *Guard) Open(method string) bool {
	roles := methods()[method]
	return slices.Contains(roles, Anybody) || slices.Contains(roles, Newcomers)
}

// admitted returns an error when the admission behind a certificate does not count any more.
func (g *Guard) admitted(v *Visitor) error {
	if least := g.least.Load(); least != nil && v.Identity.Admission < (*least)[v.Admitted] {
		return dfserr.Errorf(dfserr.ErrNoAccess, "%s %s was expelled, or has joined anew with another certificate: %s",
			v.Admitted.Role, v.Admitted.Name, v.Admitted.newToken())
	}
	return nil
}

// newToken says how somebody who has been a member becomes one again.
func (a Admission) newToken() string {
	command := "dfs admin token " + string(a.Role)
	if a.Role != Chunkserver { // whose tokens have no name
		command += " " + a.Name
	}
	return fmt.Sprintf("an administrator gives it a new token by '%s'", command)
}

// known returns an error unless the visitor has proved who it is.
func (v *Visitor) known(now time.Time) error {
	switch i := v.Identity; {
	case v.refusal != nil:
		return v.refusal
	case now.After(v.until) && v.machineUser:
		return dfserr.Errorf(dfserr.ErrNoAccess, "the access of a user of %s %s ended on %s: %s", v.Admitted.Role, v.Admitted.Name, v.until.Format(time.DateTime), askMachine)
	case now.After(v.until):
		return dfserr.Errorf(dfserr.ErrNoAccess, "the access of %s %s ended on %s: %s",
			i.Role, i.ID, v.until.Format(time.DateOnly), v.Admitted.newToken())
	case now.Before(v.from):
		return dfserr.Errorf(dfserr.ErrNoAccess, "the certificate of %s %s counts from %s on, and here it is %s: one of the two clocks is wrong",
			i.Role, i.ID, v.from.Format(time.DateTime), now.Format(time.DateTime))
	}
	return nil
}

// Covers returns an error that names the first method of a server's services that the table lacks.
func (g *Guard) Covers(services map[string]grpc.ServiceInfo) error {
	for service, info := range services {
		for _, m := range info.Methods {
			if name := "/" + service + "/" + m.Name; methods()[name] == nil {
				return dfserr.Errorf(dfserr.ErrUnsupported, "who may call %s is not in the table of package auth", name)
			}
		}
	}
	return nil
}

// askMachine says how a machine's user gets another certificate.
const askMachine = "a mount on that machine gives another, to whom the machine still knows"

// renewalGrace is for how long after its end a certificate can be renewed. What lies on a disk that
// was given away must not let anybody in for ever. A chunkserver's always can: it has data.
const renewalGrace = 90 * 24 * time.Hour

// Renews returns whose certificate a Visitor may have renewed: its own, also for a while after its
// end, or when it is not valid yet because a clock was wrong. A machine's user asks the machine.
func (g *Guard) Renews(who any) (Identity, error) {
	v, _ := who.(*Visitor)
	switch now := time.Now(); {
	case v == nil || v.Plain:
		return Identity{}, dfserr.Errorf(dfserr.ErrNoAccess, "a certificate is renewed for who has one")
	case v.refusal != nil:
		return Identity{}, v.refusal
	case v.machineUser:
		return Identity{}, dfserr.Errorf(dfserr.ErrNoAccess, "a user of %s %s renews no certificate: %s", v.Admitted.Role, v.Admitted.Name, askMachine)
	case v.Identity.Role != Chunkserver && now.After(v.until.Add(renewalGrace)):
		return Identity{}, v.known(now)
	}
	return v.Identity, g.admitted(v)
}
