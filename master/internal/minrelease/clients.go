package minrelease

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

const (
	// refusalMemory is how long a client is reported after its last refusal.
	refusalMemory = 10 * time.Minute
	// maxRefused bounds the reported hosts.
	maxRefused = 100
)

// Clients refuses old clients during one term. It is safe for concurrent use.
type Clients struct {
	log hclog.Logger
	// suspects are the sessions of earlier terms whose records show no supported release. The map
	// does not change, so the calls of other sessions take no lock.
	suspects map[dfs.SessionID]*suspect

	mu      sync.Mutex
	refused map[string]attempt // guarded by mu: by host, so that a script cannot hide other machines
}

// An attempt is the latest refused call from a host.
type attempt struct {
	who string // the client and its host, for the report
	at  time.Time
}

// A suspect is a session that may belong to an old client. Below apply level 21 the masters
// recorded no version, even for a client of 0.8.0, so only its keep-alive stream can tell.
type suspect struct {
	client  string
	verdict verdict // guarded by Clients.mu
}

type verdict int

const (
	undecided verdict = iota
	supported
	tooOld
)

// NewClients returns the Clients of a term that begins at the state v.
func NewClients(v *fsm.View, log hclog.Logger) (*Clients, error) {
	c := &Clients{log: log, suspects: map[dfs.SessionID]*suspect{}, refused: map[string]attempt{}}
	return c, v.Sessions(func(id dfs.SessionID, r *dfsv1.SessionRecord) bool {
		if r.GetSoftware() == "" {
			c.suspects[id] = &suspect{client: r.GetClient()}
		} else if !isSupported(r.GetSoftware()) {
			c.suspects[id] = &suspect{client: r.GetClient(), verdict: tooOld}
		}
		return true
	})
}

// CheckOpen returns ErrInvalid if an old client asks for a session.
func (c *Clients) CheckOpen(ctx context.Context, r *dfsv1.OpenSessionRequest) error {
	if isSupported(r.GetSoftware()) || hasProtocol(ctx) {
		return nil
	}
	return c.refuse(ctx, r.GetClient())
}

// CheckKeepAlive returns ErrInvalid if the first message of a stream is from an old client,
// whose session then expires. Clients send their status from release 0.8.0.
func (c *Clients) CheckKeepAlive(ctx context.Context, first *dfsv1.KeepAliveRequest) error {
	id := dfs.SessionID(first.GetSession())
	s := c.suspects[id]
	if s == nil {
		return nil
	}
	found := tooOld
	if first.GetStatus() != nil || hasProtocol(ctx) {
		found = supported
	}
	c.mu.Lock()
	s.verdict = found
	c.mu.Unlock()
	return c.CheckCall(ctx, id)
}

// CheckCall returns ErrInvalid if an old client makes a call in a session. While its release is
// unknown, the error is ErrUnavailable, after which clients try again.
func (c *Clients) CheckCall(ctx context.Context, id dfs.SessionID) error {
	s := c.suspects[id]
	if s == nil || hasProtocol(ctx) {
		return nil
	}
	c.mu.Lock()
	found := s.verdict
	c.mu.Unlock()
	switch found {
	case supported:
		return nil
	case undecided:
		return dfserr.Errorf(dfserr.ErrUnavailable, "the client must renew session %d first, because the masters do not know its release", id)
	}
	return c.refuse(ctx, s.client)
}

// refuse remembers a client for the report, and returns its error. That is not ErrUnsupported,
// whose text an old mount replaces by "not a master".
func (c *Clients) refuse(ctx context.Context, name string) error {
	host := cmp.Or(rpc.CallerHost(ctx), "the leader's machine")
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgetLocked()
	_, known := c.refused[host]
	if known || len(c.refused) < maxRefused {
		who := fmt.Sprintf("%.100q at %s", name, host)
		c.refused[host] = attempt{who, time.Now()}
		if !known {
			c.log.Warn("client refused, because its release is older than 0.8.0", "client", who)
		}
	}
	return dfserr.Errorf(dfserr.ErrInvalid, "the masters refuse this client, %s; for a mount, run 'dfs umount -f' and mount again", reason)
}

// Refused describes the latest refused client of each machine that has had one recently.
func (c *Clients) Refused() (clients []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgetLocked()
	for _, host := range slices.Sorted(maps.Keys(c.refused)) {
		clients = append(clients, c.refused[host].who)
	}
	return clients
}

func (c *Clients) forgetLocked() {
	maps.DeleteFunc(c.refused, func(_ string, a attempt) bool { return time.Since(a.at) > refusalMemory })
}
