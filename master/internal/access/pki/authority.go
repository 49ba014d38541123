package pki

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/datadir"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// The cluster's certificate authority, and the expulsion of members.

const (
	// CAFile holds the CA's certificate and its key.
	CAFile = "ca.pem"
	// CertificateLife is how long a certificate is valid. Its holder renews it at half of that.
	CertificateLife = 90 * 24 * time.Hour
)

// Authority holds the CA and what depends on it. It is nil if connections are unencrypted.
type Authority struct {
	CA      *auth.CA
	Holder  *auth.Holder // the master's own
	Guard   *auth.Guard
	Permits *auth.Permits
	cfg     Config
}

// PoolOptions adds the TLS settings for dialing. A nil Authority adds nothing.
func (a *Authority) PoolOptions(o rpc.PoolOptions) rpc.PoolOptions {
	if a != nil {
		o.TLS, o.Held = a.Holder.Client, a.Holder.Held
	}
	return o
}

// ServerOptions adds the TLS settings and the guard for serving. A nil Authority adds a guard for
// local users.
func (a *Authority) ServerOptions(o rpc.ServerOptions) rpc.ServerOptions {
	if o.Guard = a.guard(); a != nil {
		o.TLS = a.Holder.Server()
	}
	return o
}

func (a *Authority) guard() *auth.Guard {
	if a == nil {
		return auth.NewLocalGuard()
	}
	return a.Guard
}

// Knows reports whether a peer is authenticated. a may be nil.
func (a *Authority) Knows(peer *auth.Peer) bool { return a.guard().Knows(peer) }

// Covers returns an error unless every method of the server is in the table of package method.
func (a *Authority) Covers(s *rpc.Server) error {
	return a.guard().Covers(s.GetServiceInfo())
}

// Config says where a master keeps the CA's key, and for whom its own certificate is.
type Config struct {
	KeyDir   string // "" if connections are unencrypted
	Cluster  dfs.ClusterID
	Node     uint64 // the master's id
	Insecure bool   // unencrypted connections are accepted too
	// OnRejected is called with the host of each connection that the Raft port rejects.
	OnRejected func(host string)
}

// Open loads the CA's key. It returns nil if there is none.
func (c *Config) Open() (*Authority, error) {
	if c.KeyDir == "" {
		return nil, nil
	}
	path := filepath.Join(c.KeyDir, CAFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("the key of the cluster's CA: %w", err)
	}
	ca, err := auth.ParseCA(text)
	if err != nil {
		return nil, fmt.Errorf("the key of the cluster's CA, %s: %w", path, err)
	}
	return c.useCA(ca)
}

// Create creates the CA. It fails if the cluster has members, whose certificates a new CA would not
// accept.
func (c *Config) Create(state *fsm.FSM) (*Authority, error) {
	v, err := state.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	known := false
	if err := v.Members(func(string, string, *dfsv1.MemberRecord) bool {
		known = true
		return false
	}); err != nil {
		return nil, err
	}
	if known {
		return nil, c.MissingKey()
	}
	ca, err := auth.NewCA(c.Cluster, time.Now())
	if err != nil {
		return nil, err
	}
	text, err := ca.Marshal()
	if err == nil {
		err = os.MkdirAll(c.KeyDir, 0o700)
	}
	if err == nil {
		err = datadir.WriteFile(c.KeyDir, CAFile, text)
	}
	if err != nil {
		return nil, fmt.Errorf("the key of the cluster's CA: %w", err)
	}
	return c.useCA(ca)
}

// MissingKey returns the error for a missing CA key.
func (c *Config) MissingKey() error {
	return dfserr.Errorf(dfserr.ErrNotExist,
		"the key of the cluster's CA, %s, is missing, but machines hold certificates that it signed: restore the file from a copy",
		filepath.Join(c.KeyDir, CAFile))
}

func (c *Config) useCA(ca *auth.CA) (*Authority, error) {
	holder, err := c.ownCertificate(ca)
	if err != nil {
		return nil, err
	}
	permits, err := ca.Permits()
	if err != nil {
		return nil, err
	}
	return &Authority{CA: ca, Holder: holder, Guard: auth.NewGuard(holder, c.Insecure), Permits: permits, cfg: *c}, nil
}

// ownCertificate issues a certificate for this master.
func (c *Config) ownCertificate(ca *auth.CA) (*auth.Holder, error) {
	who := auth.Identity{Cluster: c.Cluster, Role: auth.Master, ID: fmt.Sprintf("%016x", c.Node), Admission: 1}
	return ca.Admit(who, time.Now(), CertificateLife)
}

// certificateCheckEvery is how often a master checks whether its certificate is due for renewal.
// The check needs no RPC. A single timer would fire late after a suspend and miss a change of the
// clock, and many small machines boot with a wrong clock.
const certificateCheckEvery = 10 * time.Second

// RenewLoop renews the master's own certificate when it is due.
func (a *Authority) RenewLoop(ctx context.Context, log hclog.Logger) {
	tick := time.NewTicker(certificateCheckEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if !a.Holder.Due(time.Now(), 0) {
			continue
		}
		next, err := a.cfg.ownCertificate(a.CA)
		if err == nil {
			err = a.Holder.Replace(next)
		}
		if err != nil {
			log.Error("cannot renew the master's certificate", "error", err)
		}
	}
}

// Admissions holds the lowest valid admission number of each member that was expelled or has joined
// again.
type Admissions struct {
	List   []*dfsv1.Admission // for chunkservers
	Lowest map[auth.Admission]uint64
}

// NewAdmissions returns an empty list.
func NewAdmissions() *Admissions { return &Admissions{Lowest: map[auth.Admission]uint64{}} }

// Add takes a member's record into account.
func (a *Admissions) Add(role, name string, m *dfsv1.MemberRecord) {
	if from := fsm.MinAdmission(m); from > 1 {
		a.List = append(a.List, &dfsv1.Admission{Role: role, Name: name, Least: from})
		a.Lowest[auth.Admission{Role: auth.Role(role), Name: name}] = from
	}
}

// ApplyExpulsions makes the guard reject the certificates that a state has revoked. It returns the
// same list for chunkservers.
func (a *Authority) ApplyExpulsions(v *fsm.View) ([]*dfsv1.Admission, error) {
	list := NewAdmissions()
	err := v.Members(func(role, name string, m *dfsv1.MemberRecord) bool {
		list.Add(role, name, m)
		return true
	})
	if err == nil {
		a.Guard.Expel(list.Lowest)
	}
	return list.List, err
}

// Issue issues a member's certificate.
func (a *Authority) Issue(who auth.Identity, public []byte) (*dfsv1.JoinReply, error) {
	return a.JoinReply(a.CA.Issue(who, public, time.Now(), CertificateLife))
}

// JoinReply wraps a new certificate in a JoinReply.
func (a *Authority) JoinReply(cert []byte, err error) (*dfsv1.JoinReply, error) {
	if err != nil {
		return nil, err
	}
	return &dfsv1.JoinReply{Certificate: cert, Ca: a.CA.Certificate(), TimeNs: time.Now().UnixNano()}, nil
}
