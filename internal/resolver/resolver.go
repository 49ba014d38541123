// Package resolver finds the leading master. The SDK, chunkservers, backups, logins and masters
// that announce themselves all use it.
//
// A Resolver holds the addresses of a cluster's masters and a choice among them. A caller sends its
// request to the choice and reports the outcome. After a failure the choice moves to the leader
// that a follower has named, or else to the next address. A request that stays unanswered is given
// up when a health probe finds that another master leads.
//
// Addresses come from three sources, in this order: the last leader's list, the configuration, and
// the lists of followers. Only a leader's list removes addresses, and never configured ones.
//
// The package does not decide whether a request may be repeated, or for how long.
package resolver

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
)

// Config configures a Resolver.
type Config struct {
	// Seeds are the configured addresses.
	Seeds []string
	// Saved is the last list that an earlier process passed to Save.
	Saved []string
	// Save, if not nil, receives each new list of masters from a leader. The leader comes first.
	Save func(addrs []string)
	// Pool makes the connections for health probes.
	Pool *rpc.Pool
	// Cluster, if not nil, returns the cluster that a probed master must belong to, or 0 for any.
	// Only plain connections need it: a certificate names its cluster.
	Cluster func() dfs.ServerID
}

// Resolver is safe for concurrent use.
type Resolver struct {
	cfg        Config
	choice     atomic.Pointer[Choice] // written with mu held
	probing    atomic.Bool
	nextResult atomic.Pointer[probeResult]

	mu       sync.Mutex
	failures map[string]error // guarded by mu: each address's last error since a leader answered
}

// Choice is the master to ask next.
type Choice struct {
	addr  string
	addrs []string
	// cursor is the position in addrs from which the search continues. A redirect does not move it,
	// so that a follower with a stale redirect cannot keep callers away from the other masters.
	cursor   int
	answered atomic.Bool
}

// Addr returns the master's address.
func (c *Choice) Addr() string { return c.addr }

// New returns a Resolver whose first choice is the saved leader, or else the first seed.
func New(cfg Config) *Resolver {
	r := &Resolver{cfg: cfg, failures: map[string]error{}}
	addrs := rpc.Addresses(cfg.Saved, cfg.Seeds)
	if len(addrs) == 0 {
		addrs = []string{""} // dialling it fails with ErrInvalid
	}
	r.choice.Store(&Choice{addr: addrs[0], addrs: addrs})
	r.nextResult.Store(&probeResult{done: make(chan struct{})})
	return r
}

// Choose returns the master to ask.
func (r *Resolver) Choose() *Choice { return r.choice.Load() }

// Addrs returns all known addresses.
func (r *Resolver) Addrs() []string { return slices.Clone(r.Choose().addrs) }

// Answered reports that the chosen master has answered as the leader, with success or a refusal.
func (r *Resolver) Answered(c *Choice) {
	if c.answered.Load() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	c.answered.Store(true)
	clear(r.failures)
}

// Failed reports that the chosen master does not lead or did not answer. The choice moves on,
// unless another caller has moved it already.
func (r *Resolver) Failed(c *Choice, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !errors.Is(err, context.Canceled) || r.failures[c.addr] == nil {
		r.failures[c.addr] = err
	}
	hint, now := dfserr.RedirectOf(err), r.Choose()
	next := &Choice{addr: now.addr, addrs: rpc.Addresses(now.addrs, hint.Masters), cursor: now.cursor}
	switch {
	case now.addr != c.addr:
		if len(next.addrs) == len(now.addrs) {
			return
		}
	case hint.Leader != c.addr && slices.Contains(next.addrs, hint.Leader) && c.addr == now.addrs[now.cursor]:
		next.addr = hint.Leader
	default:
		next.cursor = (now.cursor + 1) % len(next.addrs)
		next.addr = next.addrs[next.cursor]
	}
	r.choice.Store(next)
}

// Learn adopts a leader's list of all masters. It ignores an empty list.
func (r *Resolver) Learn(addrs []string) {
	if known := r.Choose().addrs; slices.Equal(addrs, known[:min(len(addrs), len(known))]) {
		return
	}
	r.mu.Lock()
	now := r.Choose()
	// The leader may have been reached under another name than that in its list.
	next := &Choice{addr: now.addr, addrs: rpc.Addresses(addrs, r.cfg.Seeds)}
	next.cursor = max(0, slices.Index(next.addrs, now.addr))
	next.answered.Store(now.answered.Load())
	r.choice.Store(next)
	r.mu.Unlock()
	if r.cfg.Save != nil {
		r.cfg.Save(slices.Clone(addrs))
	}
}

// moveTo chooses a master that a probe has found.
func (r *Resolver) moveTo(addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.Choose()
	if i := slices.Index(now.addrs, addr); i >= 0 && addr != now.addr {
		r.choice.Store(&Choice{addr: addr, addrs: now.addrs, cursor: i})
	}
}

// Elsewhere reports whether an error of the chosen master is a reason to ask another one.
func (r *Resolver) Elsewhere(c *Choice, err error) bool {
	if !rpc.IsForeign(err) {
		return errors.Is(err, dfserr.ErrNotLeader) || errors.Is(err, dfserr.ErrUnavailable) ||
			errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	}
	// Another cluster has taken over the address. That is final only if it holds for all of them.
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(c.addrs, func(addr string) bool { return addr != c.addr && !rpc.IsForeign(r.failures[addr]) })
}

// Try makes the call at each master in turn, at most once each, until the leader answers. It
// returns that answer, or the error from NoLeader.
func (r *Resolver) Try(ctx context.Context, call func(ctx context.Context, addr string) error) error {
	var last error
	for tried := map[string]bool{}; ; {
		c := r.Choose()
		if tried[c.addr] {
			i := slices.IndexFunc(c.addrs, func(addr string) bool { return !tried[addr] })
			if i < 0 {
				return r.NoLeader(last)
			}
			r.moveTo(c.addrs[i])
			continue
		}
		tried[c.addr] = true
		attempt, giveUp := context.WithCancel(ctx)
		watch := r.Watch(attempt, c, giveUp, func() bool { return true })
		last = call(attempt, c.addr)
		watch.Stop()
		giveUp()
		if !r.Elsewhere(c, last) {
			r.Answered(c)
			return last
		}
		if r.Failed(c, last); ctx.Err() != nil {
			return r.NoLeader(last)
		}
	}
}
