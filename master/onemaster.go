package master

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"dfs/internal/rpc"
)

// Programs and chunkservers of earlier builds know one master, the first. They wait while another
// one leads, so it takes the lead back as long as they call it.

const (
	// callerMemory is for how long such a caller is remembered.
	callerMemory = time.Minute
	// maxCallers bounds how many are.
	maxCallers = 1000
)

// oneMaster knows who has called this master of late, and knows no other one.
type oneMaster struct {
	mu    sync.Mutex
	heard map[string]time.Time // guarded by mu
	given bool                 // guarded by mu: an administrator has handed the lead over from here
}

// note looks at a call.
func (o *oneMaster) note(ctx context.Context) {
	if rpc.FindsMasters(ctx) {
		return
	}
	who := cmp.Or(rpc.CallerHost(ctx), "this machine")
	if v := visitor(ctx); v != nil && v.Member != "" {
		who = v.Member + " at " + who
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.heard == nil {
		o.heard = map[string]time.Time{}
	}
	if _, ok := o.heard[who]; ok || len(o.heard) < maxCallers {
		o.heard[who] = time.Now()
	}
}

// callers returns who that is.
func (o *oneMaster) callers() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.heard, func(_ string, at time.Time) bool { return time.Since(at) > callerMemory })
	return slices.Sorted(maps.Keys(o.heard))
}

// some returns as many callers as fit into a master's record.
func (o *oneMaster) some() []string {
	all, size := o.callers(), 0
	for i, who := range all {
		if size += len(who); size > 300 {
			return all[:i]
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
		m.oneMaster.note(ctx)
	}
	return m.turns.take(ctx, method)
}
