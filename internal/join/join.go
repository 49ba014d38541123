package join

import (
	"context"
	"crypto/tls"
	"errors"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/resolver"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Join joins a cluster with a token. name is the new member's name, or "" to use the name in the
// token. A nil network means TCP. Join returns ErrNoAccess, with the reason, if the token is
// refused or the server is not of the token's cluster. It may also return ErrUnavailable or
// ErrInvalid.
func Join(ctx context.Context, network rpc.Network, masters []string, token auth.Token, name string) (*Membership, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	return key.Join(ctx, network, masters, token, name)
}

// join adds the token and the public key to req, and sends it.
func (k *Key) join(ctx context.Context, network rpc.Network, masters []string, token auth.Token, req *dfsv1.JoinRequest) (*Membership, string, error) {
	req.Secret, req.Role, req.PublicKey = token.Secret[:], string(token.Role), k.public
	newcomer := auth.Newcomer(token.CA)
	refused := make(chan error, 1) // holds the first error from Meets
	if check := newcomer.VerifyConnection; k.Meets != nil {
		newcomer.VerifyConnection = func(s tls.ConnectionState) error {
			if err := check(s); err != nil {
				return err
			}
			master, err := auth.IdentityOf(s.PeerCertificates[0])
			if err != nil {
				return err
			}
			if err = k.Meets(master); err != nil {
				select {
				case refused <- err:
				default:
				}
			}
			return err
		}
	}
	reply, err := callMembers(ctx, network, masters, rpc.PoolOptions{TLS: func(string) *tls.Config { return newcomer }},
		func(ctx context.Context, m dfsv1.MembersClient) (*dfsv1.JoinReply, error) {
			return m.Join(ctx, req) // safe to retry with the same key
		})
	select {
	case why := <-refused:
		return nil, "", why
	default:
	}
	if err == nil && reply.GetRefusal() != "" {
		err = errors.New(reply.GetRefusal())
	}
	if err != nil {
		return nil, "", err
	}
	holder, err := auth.NewHolder(k.private, reply.GetCertificate(), reply.GetCa())
	if err != nil {
		return nil, "", err
	}
	m := &Membership{
		Masters: masters, Deployment: dfs.Deployment(reply.GetDeployment()), Holder: holder,
		Classes:   reply.GetClasses(),
		Authority: reply.GetAuthority(), ReplacedClass: reply.GetClass(), ClockBehind: time.Until(time.Unix(0, reply.GetTimeNs())),
	}
	m.Masters = (&Membership{Masters: reply.GetMasters()}).Known(masters)
	m.EndedKeys, m.Unrecorded = reply.GetEndedKeys(), reply.GetUnrecorded()
	return m, reply.GetRack(), nil
}

// tokenLife is the lifetime of the tokens that JoinByKey and TokenByKey create.
const tokenLife = time.Minute

// JoinByKey joins as an administrator with the key of the cluster's CA, for when no administrator
// is left to create a token. It returns the same errors as Join.
func JoinByKey(ctx context.Context, network rpc.Network, masters []string, ca *auth.CA, name string) (*Membership, error) {
	token, err := tokenByKey(ctx, network, masters, ca, name,
		&dfsv1.MakeTokenRequest{Role: string(auth.Admin), Name: name, LifeMs: tokenLife.Milliseconds(), Joins: 1})
	if err != nil {
		return nil, err
	}
	return Join(ctx, network, masters, token, "")
}

// TokenByKey creates a chunkserver token with the key of the cluster's CA, which every master has.
// It returns the same errors as Join.
func TokenByKey(ctx context.Context, network rpc.Network, masters []string, ca *auth.CA) (auth.Token, error) {
	return tokenByKey(ctx, network, masters, ca, "master", &dfsv1.MakeTokenRequest{Role: string(auth.Chunkserver), LifeMs: tokenLife.Milliseconds(), Joins: 1})
}

// tokenByKey creates a token, acting as an administrator with the given name.
func tokenByKey(ctx context.Context, network rpc.Network, masters []string, ca *auth.CA, name string, req *dfsv1.MakeTokenRequest) (auth.Token, error) {
	holder, err := ca.Administrator(name, time.Now())
	if err != nil {
		return auth.Token{}, err
	}
	pool := rpc.NewPool(network, rpc.PoolOptions{TLS: holder.Client})
	defer pool.Close()
	reply, err := callLeader(ctx, pool, masters, func(ctx context.Context, cc *grpc.ClientConn) (*dfsv1.MakeTokenReply, error) {
		return dfsv1.NewMasterClient(cc).MakeToken(ctx, req)
	})
	if err != nil {
		return auth.Token{}, err
	}
	return auth.ParseToken(reply.GetToken())
}

const (
	// searchTimeout is how long to look for a leader while masters answer. It is longer than an
	// election.
	searchTimeout = 5 * time.Second
	// tries is the number of attempts while no master answers.
	tries = 3
)

// callMembers makes a call to the leader's Members service.
func callMembers(
	ctx context.Context, network rpc.Network, masters []string, o rpc.PoolOptions,
	call func(context.Context, dfsv1.MembersClient) (*dfsv1.JoinReply, error),
) (*dfsv1.JoinReply, error) {
	pool := rpc.NewPool(network, o)
	defer pool.Close()
	return callLeader(ctx, pool, masters, func(ctx context.Context, cc *grpc.ClientConn) (*dfsv1.JoinReply, error) {
		return call(ctx, dfsv1.NewMembersClient(cc))
	})
}

// callLeader makes a call to the leading master, which it finds through any of the addresses.
func callLeader[R any](ctx context.Context, pool *rpc.Pool, masters []string, call func(context.Context, *grpc.ClientConn) (*R, error)) (reply *R, err error) {
	leader := resolver.New(resolver.Config{Seeds: masters, Pool: pool})
	pause, began := rpc.Backoff{First: 100 * time.Millisecond, Last: time.Second}, time.Now()
	for try := 1; ; try++ {
		err = leader.Try(ctx, func(ctx context.Context, addr string) error {
			cc, err := pool.Get(addr)
			if err == nil {
				reply, err = call(ctx, cc)
			}
			return err
		})
		again := errors.Is(err, dfserr.ErrNotLeader) && time.Since(began) < searchTimeout || errors.Is(err, dfserr.ErrUnavailable) && try < tries
		if !again || pause.Wait(ctx) != nil {
			return reply, err
		}
	}
}

// Refresh switches to a new certificate if one is available: the file has changed after a new
// login, or the current certificate has expired and can be renewed.
func (m *Membership) Refresh(ctx context.Context, network rpc.Network) error {
	if m.renew == nil && !time.Now().After(m.Holder.Ends()) {
		return m.reread()
	}
	return m.Renew(ctx, network)
}

// reread switches to the certificate in the file, if that has changed. The programs of one machine
// share the file, and a new login overwrites it.
func (m *Membership) reread() error {
	if m.path == "" {
		return nil
	}
	now, err := Load(m.path)
	if err != nil || now.Holder.Same(m.Holder) {
		return err
	}
	return m.Holder.Replace(now.Holder)
}

// Renew obtains a new certificate with a new key, switches to it, and updates the file if there is
// one. If another process has already renewed the file, Renew uses that certificate and makes no
// call.
func (m *Membership) Renew(ctx context.Context, network rpc.Network) error {
	before := m.Holder.Held()
	if err := m.reread(); err == nil && m.Holder.Held() != before && !m.Holder.Due(time.Now(), 0) {
		return nil
	}
	if m.renew != nil {
		next, err := m.renew(ctx)
		if err == nil && next == nil {
			err = dfserr.Errorf(dfserr.ErrNoAccess, "cannot renew the login: the mount on this machine that issued it is no longer running")
		}
		if err != nil {
			return err
		}
		return m.Holder.Replace(next.Holder)
	}
	key, public, err := auth.NewKey()
	if err != nil {
		return err
	}
	reply, err := callMembers(ctx, network, m.Known(nil), m.Dial(), func(ctx context.Context, c dfsv1.MembersClient) (*dfsv1.JoinReply, error) {
		return c.Renew(ctx, &dfsv1.RenewRequest{PublicKey: public})
	})
	if err != nil {
		return err
	}
	next, err := auth.NewHolder(key, reply.GetCertificate(), reply.GetCa())
	if err == nil {
		err = m.Holder.Replace(next)
	}
	if err == nil && m.path != "" {
		err = m.Save(m.path)
	}
	return err
}

const (
	// lookEvery is how often Keep checks whether renewal is due. A single timer for the due date
	// would fire late on a machine that has been suspended.
	lookEvery = 10 * time.Second
	// retryAfter is how long Keep waits after a failure.
	retryAfter = time.Hour
	// retryExpiredAfter replaces retryAfter once the certificate has expired, for example after a
	// long power outage from which the master returns later than its members.
	retryExpiredAfter = time.Minute
)

// Keep renews the certificate whenever it is due (auth.Holder.Due), until ctx ends. It passes each
// error to failed and retries hourly, or more often once the certificate has expired.
func (m *Membership) Keep(ctx context.Context, network rpc.Network, share float64, failed func(error)) {
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	var tried time.Time
	for {
		// Strip the monotonic reading, which stops while the machine is suspended.
		now := time.Now().Round(0)
		pause := retryAfter
		if now.After(m.Holder.Ends()) {
			pause = retryExpiredAfter
		}
		if since := now.Sub(tried); (since >= pause || since < 0) && m.Holder.Due(now, share) {
			tried = now
			if err := m.Renew(ctx, network); err != nil && ctx.Err() == nil {
				failed(err)
			}
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return
		}
	}
}
