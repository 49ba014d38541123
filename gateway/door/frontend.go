// Package door has what the doors of a gateway have in common: who makes a request, and how bytes
// go between HTTP and files. Package gateway finds out who it is; a door asks the cluster as that
// user, and has no rights of its own.
package door

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"time"

	"dfs/client"
	"dfs/internal/dfserr"
)

// Principal is a request whose user is known.
type Principal struct {
	// FS asks as the user, within the limits of the key. A door passes nothing that it has opened
	// or learnt by it on to a visit with another Scope.
	FS   *client.Client
	User client.Caller
	// Scope is the same for visits that may see the same.
	Scope string
	// Key is the id of the key or sign-in that was shown; "" where the cluster has no certificates
	// and the user's word counts.
	Key      string
	Path     string // the user gets at this directory and what is below it; "/": no limit
	ReadOnly bool
	// Unconfirmed marks a browser whose sign-in was valid when a master last answered. FS is nil:
	// it may see only what the gateway already knows about the cluster.
	Unconfirmed bool
	// Base is the gateway's address as the user has it, which may be a proxy's: scheme, host, and a
	// path without a slash at its end.
	Base url.URL
	// Tokens is nil unless a program has shown a key of one user, or a token of that.
	Tokens Tokens
	// Scheduler carry the bytes of files.
	Scheduler *Scheduler
	// Confirmed, unless nil, waits while it is too long ago that a master has said that the key
	// counts. Transfers pause then.
	Confirmed func(context.Context) error
}

// Tokens are proofs that stand for the key of a visit, and end.
type Tokens interface {
	// New returns a token that may stand in an address.
	New(ctx context.Context) (token string, ends time.Time, err error)
	// Ends returns when a token of the same user ends. ErrPermission: it is not good.
	Ends(ctx context.Context, token string) (time.Time, error)
	// Cancel ends a token of the same user. ErrPermission: it is not good.
	Cancel(ctx context.Context, token string) error
}

// Handler serves requests whose user is known. The request's context ends when the key does.
type Handler interface {
	Serve(w http.ResponseWriter, r *http.Request, v *Principal)
	// Refuse answers a request that does not get in, in the door's own form. status is 400 for a
	// malformed request, 401 for no proof or a bad one, 403 for what may not come from there, 503
	// while the masters are away.
	Refuse(w http.ResponseWriter, r *http.Request, status int, why string)
}

// masterTimeout is for how long a door waits for masters before it says that they are away.
const masterTimeout = 8 * time.Second

// WithMasterTimeout returns the context for questions to the master. Transfers have the request's own, and
// outlast a change of masters.
func WithMasterTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, masterTimeout)
}

// IsUnavailable reports whether an error says that the cluster did not answer, so that a later try may work.
// A call whose time is up fails with what it was waiting out.
func IsUnavailable(err error) bool {
	return slices.ContainsFunc([]error{
		context.DeadlineExceeded, client.ErrUnavailable, client.ErrSafeMode, dfserr.ErrNotLeader, dfserr.ErrBusy, dfserr.ErrLeaseHeld, dfserr.ErrNamesHeld,
	}, func(away error) bool { return errors.Is(err, away) })
}
