package master

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// The cluster's certificate authority, and the expulsion of members.

const (
	// caFile holds the CA's certificate and its key.
	caFile = "ca.pem"
	// certificateLife is how long a certificate is valid. Its holder renews it at half of that.
	certificateLife = 90 * 24 * time.Hour
)

// authority holds the CA and what depends on it. It is nil if connections are unencrypted.
type authority struct {
	ca      *auth.CA
	holder  *auth.Holder // the master's own
	guard   *auth.Guard
	permits *auth.Permits
	// onRejected is called with the host of each connection that the Raft port rejects.
	onRejected func(host string)
}

// dial and serve add the TLS settings to options. A nil authority adds nothing.
func (g *authority) dial(o rpc.PoolOptions) rpc.PoolOptions {
	if g != nil {
		o.TLS, o.Held = g.holder.Client, g.holder.Held
	}
	return o
}

func (g *authority) serve(o rpc.ServerOptions) rpc.ServerOptions {
	if g != nil {
		o.TLS, o.Guard = g.holder.Server(), g.guard
	}
	return o
}

// covers returns an error unless every method of the server is in the table of package auth.
func (g *authority) covers(s *rpc.Server) error {
	if g == nil {
		return nil
	}
	return g.guard.Covers(s.GetServiceInfo())
}

// openAuthority loads the CA's key, if there is one.
func (m *Master) openAuthority() error {
	if m.cfg.KeyDir == "" {
		return nil
	}
	path := filepath.Join(m.cfg.KeyDir, caFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("the key of the cluster's CA: %w", err)
	}
	ca, err := auth.ParseCA(text)
	if err != nil {
		return fmt.Errorf("the key of the cluster's CA, %s: %w", path, err)
	}
	return m.useCA(ca)
}

// makeCA creates the CA. It fails if the cluster has members, whose certificates a new CA would not
// accept.
func (m *Master) makeCA() error {
	v, err := m.fsm.View()
	if err != nil {
		return err
	}
	defer v.Close()
	known := false
	if err := v.Members(func(string, string, *dfsv1.MemberRecord) bool {
		known = true
		return false
	}); err != nil {
		return err
	}
	if known {
		return m.noKey()
	}
	ca, err := auth.NewCA(m.dir.ident.Cluster, time.Now())
	if err != nil {
		return err
	}
	text, err := ca.Marshal()
	if err == nil {
		err = os.MkdirAll(m.cfg.KeyDir, 0o700)
	}
	if err == nil {
		err = writeFileDurably(m.cfg.KeyDir, caFile, text)
	}
	if err != nil {
		return fmt.Errorf("the key of the cluster's CA: %w", err)
	}
	return m.useCA(ca)
}

// noKey returns the error for a missing CA key.
func (m *Master) noKey() error {
	return dfserr.Errorf(dfserr.ErrNotExist,
		"the key of the cluster's CA, %s, is missing, and machines have certificates that it made: put the file back from a copy",
		filepath.Join(m.cfg.KeyDir, caFile))
}

func (m *Master) useCA(ca *auth.CA) error {
	holder, err := m.ownCertificate(ca)
	if err != nil {
		return err
	}
	permits, err := ca.Permits()
	if err != nil {
		return err
	}
	m.authority = &authority{ca: ca, holder: holder, guard: auth.NewGuard(holder, m.cfg.Insecure), permits: permits, onRejected: m.auditRejectedConn}
	return nil
}

// ownCertificate issues a certificate for this master.
func (m *Master) ownCertificate(ca *auth.CA) (*auth.Holder, error) {
	who := auth.Identity{Cluster: m.dir.ident.Cluster, Role: auth.Master, ID: fmt.Sprintf("%016x", m.dir.ident.Node), Admission: 1}
	return ca.Admit(who, time.Now(), certificateLife)
}

// certificateCheckEvery is how often a master checks whether its certificate is due for renewal.
// The check needs no RPC. A single timer would fire late after a suspend and miss a change of the
// clock, and many small machines boot with a wrong clock.
const certificateCheckEvery = 10 * time.Second

// renewCertificateLoop renews the master's own certificate when it is due.
func (m *Master) renewCertificateLoop() {
	tick := time.NewTicker(certificateCheckEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-m.ctx.Done():
			return
		}
		if !m.authority.holder.Due(time.Now(), 0) {
			continue
		}
		next, err := m.ownCertificate(m.authority.ca)
		if err == nil {
			err = m.authority.holder.Replace(next)
		}
		if err != nil {
			m.log.Error("the master's certificate could not be renewed", "error", err)
		}
	}
}

// admissions holds the lowest valid admission number of each member that was expelled or has joined
// again.
type admissions struct {
	list  []*dfsv1.Admission // for chunkservers
	least map[auth.Admission]uint64
}

func (a *admissions) add(role, name string, m *dfsv1.MemberRecord) {
	if from := fsm.MinAdmission(m); from > 1 {
		a.list = append(a.list, &dfsv1.Admission{Role: role, Name: name, Least: from})
		a.least[auth.Admission{Role: auth.Role(role), Name: name}] = from
	}
}

// applyExpulsions makes the guard reject the certificates that a state has revoked. It returns the
// same list for chunkservers.
func (g *authority) applyExpulsions(v *fsm.View) ([]*dfsv1.Admission, error) {
	a := admissions{least: map[auth.Admission]uint64{}}
	err := v.Members(func(role, name string, m *dfsv1.MemberRecord) bool {
		a.add(role, name, m)
		return true
	})
	if err == nil {
		g.guard.Expel(a.least)
	}
	return a.list, err
}

// applyExpulsions applies the current state's expulsions. Chunkservers get them with their next
// heartbeats.
func (l *leader) applyExpulsions() error {
	if l.authority == nil {
		return nil
	}
	v, err := l.view()
	if err != nil {
		return err
	}
	defer v.Close()
	list, err := l.authority.applyExpulsions(v)
	if err == nil {
		l.admissions.Store(&list)
	}
	return err
}

// checkServerIdentity returns an error if the caller uses the id of a chunkserver that it is not.
func checkServerIdentity(ctx context.Context, id dfs.ServerID) error {
	v := peerOf(ctx)
	if v == nil || v.Plain || v.Identity.Role == auth.Chunkserver && v.Identity.ID == id.String() {
		return nil
	}
	return dfserr.Errorf(dfserr.ErrNoAccess, "%s %s speaks for chunkserver %s", v.Identity.Role, v.Identity.ID, id)
}
