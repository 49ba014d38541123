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

// Join becomes a member by a token. name is the newcomer's own, "" for the token's. network nil
// means TCP. Errors: ErrNoAccess says what is wrong with the token, or that whoever answers is not
// of its cluster; ErrUnavailable, ErrInvalid.
func Join(ctx context.Context, network rpc.Network, masters []string, token auth.Token, name string) (*Membership, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	return key.Join(ctx, network, masters, token, name)
}

// join completes a request with the token, and makes it.
func (k *Key) join(ctx context.Context, network rpc.Network, masters []string, token auth.Token, req *dfsv1.JoinRequest) (*Membership, string, error) {
	req.Secret, req.Role, req.PublicKey = token.Secret[:], string(token.Role), k.public
	newcomer := auth.Newcomer(token.CA)
	refused := make(chan error, 1) // has what Meets has said first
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
	reply, err := callMembers(ctx, network, masters, rpc.PoolOptions{TLS: func(string) *tls.Config { return newcomer }}, func(ctx context.Context, m dfsv1.MembersClient) (*dfsv1.JoinReply, error) {
		return m.Join(ctx, req) // the same key may ask again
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
	m := &Membership{Masters: masters, Deployment: dfs.Deployment(reply.GetDeployment()), Holder: holder, Authority: reply.GetAuthority(), ClockBehind: time.Until(time.Unix(0, reply.GetTimeNs()))}
	m.Masters = (&Membership{Masters: reply.GetMasters()}).Known(masters)
	return m, reply.GetRack(), nil
}

// tokenLife is how long the token counts that JoinByKey makes for itself.
const tokenLife = time.Minute

// JoinByKey becomes an administrator by the key of the cluster's CA, for when there is none who
// could make a token. Errors are as of Join.
func JoinByKey(ctx context.Context, network rpc.Network, masters []string, ca *auth.CA, name string) (*Membership, error) {
	token, err := tokenByKey(ctx, network, masters, ca, name, &dfsv1.MakeTokenRequest{Role: string(auth.Admin), Name: name, LifeMs: tokenLife.Milliseconds(), Joins: 1})
	if err != nil {
		return nil, err
	}
	return Join(ctx, network, masters, token, "")
}

// TokenByKey makes a token for a chunkserver by the key of the cluster's CA, which a master has.
// Errors are as of Join.
func TokenByKey(ctx context.Context, network rpc.Network, masters []string, ca *auth.CA) (auth.Token, error) {
	return tokenByKey(ctx, network, masters, ca, "master", &dfsv1.MakeTokenRequest{Role: string(auth.Chunkserver), LifeMs: tokenLife.Milliseconds(), Joins: 1})
}

// tokenByKey makes a token as an administrator of some name.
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
	// searchTimeout is how long a leader is looked for while masters answer: longer than an
	// election.
	searchTimeout = 5 * time.Second
	// tries is how often the masters are asked while none answers.
	tries = 3
)

// callMembers makes a call about certificates.
func callMembers(ctx context.Context, network rpc.Network, masters []string, o rpc.PoolOptions, call func(context.Context, dfsv1.MembersClient) (*dfsv1.JoinReply, error)) (*dfsv1.JoinReply, error) {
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

// Anew goes on with another certificate if this machine has one by now: it has logged in anew, or
// the present one has ended and can be renewed.
func (m *Membership) Anew(ctx context.Context, network rpc.Network) error {
	if m.renew == nil && !time.Now().After(m.Holder.Ends()) {
		return m.reread()
	}
	return m.Renew(ctx, network)
}

// reread goes on with what the file has by now, if that is another certificate: programs of one
// machine have one file, and so has who logs in anew.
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

// Renew gets a new certificate, with a new key, and goes on with it. The file follows, if there is
// one. If somebody else has renewed that meanwhile, nobody is asked.
func (m *Membership) Renew(ctx context.Context, network rpc.Network) error {
	before := m.Holder.Held()
	if err := m.reread(); err == nil && m.Holder.Held() != before && !m.Holder.Due(time.Now(), 0) {
		return nil
	}
	if m.renew != nil {
		next, err := m.renew(ctx)
		if err == nil && next == nil {
			err = dfserr.Errorf(dfserr.ErrNoAccess, "this machine has no mount any more that lets its users in")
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
	// lookEvery is how often Keep looks whether it is time. A timer for the day itself would be
	// late on a machine that has slept.
	lookEvery = 10 * time.Second
	// retryAfter is when it tries again after a failure.
	retryAfter = time.Hour
	// retryExpiredAfter is againAfter when the certificate has ended: as after a long time without power,
	// when the master may come back later than others.
	retryExpiredAfter = time.Minute
)

// Keep renews the certificate when it is due (auth.Holder.Due), and tries again hourly until that
// works, more often when it has ended. It returns when ctx ends. failed is told of failures.
func (m *Membership) Keep(ctx context.Context, network rpc.Network, share float64, failed func(error)) {
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	var tried time.Time
	for {
		// Without the part of the time that stands still while a machine sleeps.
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
