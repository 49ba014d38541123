package master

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
)

// Programs and chunkservers of earlier builds know one master, the first. They wait while another
// one leads, so it takes the lead back as long as they call it.

const (
	// callerMemory is for how long such a caller is remembered after its last call or stream. One
	// that waits for this master calls every second.
	callerMemory = 10 * time.Second
	// maxCallers bounds how many are.
	maxCallers = 1000
)

// oneMaster knows who has called this master of late, and knows no other one.
type oneMaster struct {
	mu    sync.Mutex
	heard map[string]*oldCaller // guarded by mu
	given bool                  // guarded by mu: an administrator has handed the lead over from here
}

// oldCaller is a member or machine with such programs.
type oldCaller struct {
	streams int // that are open
	at      time.Time
}

// note looks at a call or a stream. The caller is remembered until callerMemory after end.
func (o *oneMaster) note(ctx context.Context) (end func()) {
	if rpc.FindsMasters(ctx) {
		return func() {}
	}
	who := cmp.Or(rpc.CallerHost(ctx), "this machine")
	if v := visitor(ctx); v != nil && v.Member != "" {
		who = v.Member + " at " + who
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.heard == nil {
		o.heard = map[string]*oldCaller{}
	}
	c := cmp.Or(o.heard[who], &oldCaller{})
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

// callers returns who that is. Chunkservers come last, because 'dfs admin servers' shows their
// versions too.
func (o *oneMaster) callers() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.heard, func(_ string, c *oldCaller) bool { return c.streams == 0 && time.Since(c.at) > callerMemory })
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

// some returns as many callers as fit into a master's record, and the number of the others.
func (o *oneMaster) some() []string {
	all, size := o.callers(), 0
	for i, who := range all {
		if size += len(who); size > 280 {
			return append(all[:i], fmt.Sprintf("and %d more", len(all)-i))
		}
	}
	return all
}

// give notes that an administrator wants another master to lead, until this one leads again.
func (o *oneMaster) give(given bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.given = given
}

// wantsLead reports whether this master should lead because some know no other one.
func (m *Master) wantsLead() bool {
	all := m.node.Members()
	if len(all) == 0 || all[0].ID != m.node.ID() || !all[0].Voter || m.space.Check() != nil {
		return false
	}
	m.oneMaster.mu.Lock()
	given := m.oneMaster.given
	m.oneMaster.mu.Unlock()
	return !given && len(m.oneMaster.callers()) > 0
}

// take waits for a turn of a caller.
func (m *Master) take(ctx context.Context, method string) (over func(), err error) {
	if l := m.leader.Load(); l == nil || l.shared.Load() {
		m.oneMaster.note(ctx)()
	}
	return m.turns.take(ctx, method)
}
