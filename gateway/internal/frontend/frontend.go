// Package frontend holds what the gateway's front ends share: the principal of a request, HTTP
// ranges, preconditions and digests, and transfers between HTTP bodies and files. It is part of the
// gateway's implementation.
//
// Package gateway authenticates the principal. A front end calls the cluster as that user and has
// no privileges of its own. A Scheduler bounds the memory of all transfers. A download reads ahead
// with one goroutine per piece, and each transfer has a timer that detects an idle connection.
//
// Lock order: upload.mu, then Scheduler.mu.
package frontend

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

// Principal is the authenticated user and key of one request.
type Principal struct {
	// FS calls the cluster as the user, within the limits of the key. A front end must not share
	// anything that it has opened or learned through FS with a principal of another Scope.
	FS   *client.Client
	User client.Caller
	// Scope is equal for principals with the same access.
	Scope string
	// Key is the id of the key or sign-in that the request presented. It is empty if the cluster
	// has no certificates and the request comes from a local user.
	Key      string
	Path     string // the subtree to which the user is confined; "/" means no limit
	ReadOnly bool
	// Unconfirmed marks a browser whose sign-in was valid when a master last answered. FS is nil,
	// and the browser may see only what the gateway already knows about the cluster.
	Unconfirmed bool
	// Base is the gateway's address as the user sees it, which may be a proxy's: scheme, host, and
	// a path without a trailing slash.
	Base url.URL
	// Buckets tells where S3 prunes directories. It may be nil.
	Buckets *Buckets
	// Tokens is nil unless a program has presented a single-user key, or a token of such a key.
	Tokens Tokens
	// Scheduler admits the request's transfers.
	Scheduler *Scheduler
	// Confirmed, if not nil, blocks while the master's last confirmation of the key is too old.
	// Transfers pause during that time.
	Confirmed func(context.Context) error
}

// Tokens manages expiring tokens that stand for a principal's key.
type Tokens interface {
	// New returns a token that may be used in a URL.
	New(ctx context.Context) (token string, ends time.Time, err error)
	// Ends returns when a token of the same user expires, or ErrPermission if it is invalid.
	Ends(ctx context.Context, token string) (time.Time, error)
	// Cancel revokes a token of the same user. It returns ErrPermission if the token is invalid.
	Cancel(ctx context.Context, token string) error
}

// Handler is a front end. It serves authenticated requests. The gateway cancels a request's context
// when its key is revoked or expires.
type Handler interface {
	Serve(w http.ResponseWriter, r *http.Request, p *Principal)
	// Refuse answers a rejected request in the front end's own format. status is 400 for a
	// malformed request, 401 for a missing or invalid proof, 403 for a forbidden origin, and 503
	// while the masters are unavailable.
	Refuse(w http.ResponseWriter, r *http.Request, status int, why string)
}

// masterTimeout is how long a front end waits for the masters before it reports them unavailable.
const masterTimeout = 8 * time.Second

// WithMasterTimeout returns the context for metadata calls. Transfers use the request's own context
// instead, so that they survive a change of leader.
func WithMasterTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, masterTimeout)
}

// IsUnavailable reports whether an error means that the cluster did not answer, so that a retry may
// succeed. A call that times out returns the transient error on which it was retrying.
func IsUnavailable(err error) bool {
	return slices.ContainsFunc([]error{
		context.DeadlineExceeded, client.ErrUnavailable, client.ErrSafeMode, dfserr.ErrNotLeader, dfserr.ErrBusy, dfserr.ErrLeaseHeld, dfserr.ErrNamesHeld,
	}, func(away error) bool { return errors.Is(err, away) })
}
