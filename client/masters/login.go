package masters

import (
	"context"
	"errors"
	"sync"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// login is the certificate of a client. When the machine logs in anew ('dfs login'), the old one
// ends at once: the client finds the new one and goes on, with its session.
type login struct {
	m *Conn

	mu sync.Mutex // held while another certificate is looked for
	// waitForNext says of a certificate that has counted, and has been refused once, that the next one
	// is waited for: 'dfs login' stores it just after the old one has ended.
	waitForNext bool // guarded by turn
}

// loginTimeout is how long a client waits for the next certificate.
const loginTimeout = 5 * time.Second

// users returns on whose behalf the client may ask, and for what.
func (l *login) users() auth.Users {
	if l.m.cfg.Member == nil {
		return auth.Users{}
	}
	return l.m.cfg.Member.Holder.Users()
}

// held tells the present certificate from others.
func (l *login) held() any {
	if l.m.cfg.Member == nil {
		return nil
	}
	return l.m.cfg.Member.Holder.Held()
}

// Reach returns once a master has answered. Sessions begin with the first call that needs one,
// unless the client caches or has to know which cluster it is.
func (m *Conn) Reach(ctx context.Context) error {
	var err error
	if m.cfg.ClusterID != 0 || m.cache != nil {
		_, err = m.OpenSession(ctx)
	} else {
		err = m.Ask(ctx, Committed, statFS)
	}
	if err != nil {
		return err
	}
	m.login.mu.Lock()
	defer m.login.mu.Unlock()
	m.login.waitForNext = true
	return nil
}

// statFS is a call that masters answer everybody with a certificate.
func statFS(ctx context.Context, c dfsv1.MasterClient) error {
	_, err := c.StatFs(ctx, &dfsv1.StatFsRequest{})
	return err
}

// shouldRetry reports whether a call is to be made again that was refused, as it was made with another
// certificate than the client has by now. err is the refusal, and held told the certificate.
func (l *login) shouldRetry(ctx context.Context, held any, err error) bool {
	member, log := l.m.cfg.Member, l.m.cfg.Logger
	if member == nil || !errors.Is(err, dfserr.ErrNoAccess) {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.held() != held {
		return true
	}
	if l.accepted(ctx) {
		return false // it was for what was asked
	}
	pause, until := NewBackoff(), time.Now().Add(loginTimeout)
	for {
		err := member.Anew(ctx, l.m.cfg.Network)
		if l.held() != held && l.accepted(ctx) {
			log.Info("this machine has logged in anew; going on with the new certificate", "member", member.Holder.Identity().String())
			l.waitForNext = true
			return true
		}
		if !l.waitForNext || time.Now().After(until) || pause.Wait(ctx) != nil {
			log.Debug("there is no other certificate", "error", err)
			l.waitForNext = l.waitForNext && ctx.Err() != nil
			return false
		}
	}
}

// accepted reports whether a master answers the client what it answers everybody with a certificate.
func (l *login) accepted(ctx context.Context) bool { return l.m.NoBarrier().Once(ctx, statFS) == nil }
