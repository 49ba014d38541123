package masters

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// login tracks the client's certificate. When the machine logs in again ('dfs login'), the old
// certificate becomes invalid at once. The client then loads the new one and keeps its session.
type login struct {
	m *Conn

	// looking is held while the client looks for a new certificate. Its holder sleeps, so a wait
	// for a mutex would stop virtual time.
	looking chan struct{}
	// waitForNext is set once the leader has accepted the certificate. After the first refusal the
	// client then waits for a new one, which 'dfs login' stores just after revoking the old.
	waitForNext bool // guarded by looking

	local atomic.Pointer[auth.Users] // without a certificate: the limits that the leader has reported
}

// loginTimeout is how long a client waits for the new certificate.
const loginTimeout = 5 * time.Second

// users returns the users for which the client may act, and its restrictions.
func (l *login) users() auth.Users {
	if l.m.cfg.Member != nil {
		return l.m.cfg.Member.Holder.Users()
	}
	if users := l.local.Load(); users != nil {
		return *users
	}
	return auth.Users{}
}

// learnLocalUsers records the limits in a reply. Both calls of Reach return them.
func (l *login) learnLocalUsers(text string) {
	if users, err := auth.ParseUsers(text); err == nil { // The leader enforces them in any case.
		l.local.Store(&users)
	}
}

// held returns a comparable value that identifies the current certificate.
func (l *login) held() any {
	if l.m.cfg.Member == nil {
		return nil
	}
	return l.m.cfg.Member.Holder.Held()
}

// Reach returns once a master has reported the apply level. It opens a session only if the client
// caches or must verify the cluster id. Otherwise the first call that needs a session opens it.
// A client that caches gets ErrBelowFloor at once, and any other from its later calls.
func (m *Conn) Reach(ctx context.Context) error {
	if err := m.Ask(ctx, Committed, statFS); err != nil {
		return err
	}
	if m.cache != nil && m.belowFloor.Load() {
		return ErrBelowFloor
	}
	if m.cfg.ClusterID != 0 || m.cache != nil {
		if _, err := m.OpenSession(ctx); err != nil {
			return err
		}
	}
	m.login.looking <- struct{}{}
	defer func() { <-m.login.looking }()
	m.login.waitForNext = true
	return nil
}

// statFS is a call that masters answer for any valid certificate.
func statFS(ctx context.Context, c dfsv1.MasterClient) error {
	_, err := c.StatFs(ctx, &dfsv1.StatFsRequest{})
	return err
}

// shouldRetry reports whether to retry a call that failed with err, because the client now has a
// different certificate. held identifies the certificate that the call used.
func (l *login) shouldRetry(ctx context.Context, held any, err error) bool {
	member, log := l.m.cfg.Member, l.m.cfg.Logger
	if member == nil || !errors.Is(err, dfserr.ErrNoAccess) {
		return false
	}
	l.looking <- struct{}{}
	defer func() { <-l.looking }()
	if l.held() != held {
		return true
	}
	if l.accepted(ctx) {
		return false // the certificate is valid; the request itself was denied
	}
	pause, until := NewBackoff(), time.Now().Add(loginTimeout)
	for {
		err := member.Refresh(ctx, l.m.cfg.Network)
		if l.held() != held && l.accepted(ctx) {
			log.Info("this machine has logged in again; using the new certificate", "member", member.Holder.Identity().String())
			l.waitForNext = true
			return true
		}
		if !l.waitForNext || time.Now().After(until) || pause.Wait(ctx) != nil {
			log.Debug("no new certificate is available", "error", err)
			l.waitForNext = l.waitForNext && ctx.Err() != nil
			return false
		}
	}
}

// accepted reports whether a master accepts the current certificate.
func (l *login) accepted(ctx context.Context) bool { return l.m.NoBarrier().Once(ctx, statFS) == nil }
