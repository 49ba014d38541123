package group

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/internal/auth"
	"dfs/internal/rpc"
	"dfs/master/pki"
)

// Programs and chunkservers of earlier builds know only the first master. They are blocked while
// another master leads, so the first one takes the leadership back as long as they call it.

const (
	// callerMemory is how long such a caller is remembered after its last call or stream. One that
	// is waiting for this master calls every second.
	callerMemory = 10 * time.Second
	// maxCallers bounds the remembered callers.
	maxCallers = 1000
)

// legacyCallers tracks the recent callers that know only this master.
type legacyCallers struct {
	mu         sync.Mutex
	heard      map[string]*legacyCaller // guarded by mu
	handedOver bool                     // guarded by mu: an administrator has moved the leadership away from this master
}

// legacyCaller is a member or machine that runs such programs.
type legacyCaller struct {
	streams int // open streams
	at      time.Time
}

// track records the sender of a call or stream if it is a legacy caller, until callerMemory after
// end.
func (o *legacyCallers) track(ctx context.Context) (end func()) {
	if rpc.FindsMasters(ctx) {
		return func() {}
	}
	who := cmp.Or(rpc.CallerHost(ctx), "this machine")
	if v := pki.PeerOf(ctx); v != nil && v.Member != "" {
		who = v.Member + " at " + who
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.heard == nil {
		o.heard = map[string]*legacyCaller{}
	}
	c := cmp.Or(o.heard[who], &legacyCaller{})
	if len(o.heard) < maxCallers {
		o.heard[who] = c
	}
	c.streams++
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		c.streams, c.at = c.streams-1, time.Now()
	}
}

// callers lists the legacy callers. Chunkservers come last, because 'dfs admin servers' shows their
// versions too.
func (o *legacyCallers) callers() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.heard, func(_ string, c *legacyCaller) bool { return c.streams == 0 && time.Since(c.at) > callerMemory })
	var clients, servers []string
	for _, who := range slices.Sorted(maps.Keys(o.heard)) {
		if strings.HasPrefix(who, string(auth.Chunkserver)) {
			servers = append(servers, who)
		} else {
			clients = append(clients, who)
		}
	}
	return append(clients, servers...)
}

// summary returns as many callers as fit into a master's record, and the number of the others.
func (o *legacyCallers) summary() []string {
	all, size := o.callers(), 0
	for i, who := range all {
		if size += len(who); size > 280 {
			return append(all[:i], fmt.Sprintf("and %d more", len(all)-i))
		}
	}
	return all
}

// setHandedOver records that an administrator wants another master to lead. That holds until this
// one leads again.
func (o *legacyCallers) setHandedOver(given bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.handedOver = given
}

// wantsLead reports whether this master should lead for the sake of legacy callers.
func (n *Node) wantsLead() bool {
	all := n.raft.Members()
	if len(all) == 0 || all[0].ID != n.raft.ID() || !all[0].Voter || n.Space.Check() != nil {
		return false
	}
	n.legacy.mu.Lock()
	given := n.legacy.handedOver
	n.legacy.mu.Unlock()
	return !given && len(n.legacy.callers()) > 0
}
