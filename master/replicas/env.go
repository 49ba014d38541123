package replicas

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master/cluster"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config configures a Replicas. Every field must be set; package master has the defaults.
type Config struct {
	cluster.Config // liveness and serving leases

	ClusterID         dfs.ClusterID
	Addr              string // this master's address, for messages
	Pool              *rpc.Pool
	Log               hclog.Logger
	WriteLease        time.Duration // how long a chunk's primary may order writes without renewal
	HeartbeatInterval time.Duration
	Device            string          // the file system of this master's directory, as vfs.Device names it
	MinFreeBytes      int64           // free bytes that this master needs on Device
	Settings          settings.Values // initial values; Adopt changes them
	PartialScans      bool            // treat the cluster as large, and never prefer a full scan for its cost
	// Admissions returns the list that tells chunkservers which certificates are valid. It returns
	// another pointer whenever the list has changed.
	Admissions func() *[]*dfsv1.Admission
	// Permits signs this master's statements for chunkservers. It is nil in a cluster without
	// certificates.
	Permits Permits
	// Masters returns the addresses of all masters, or nil if there is only one.
	Masters func() []string
	// CheckCaller returns an error if the caller has authenticated as anything but chunkserver id.
	CheckCaller func(ctx context.Context, id dfs.ServerID) error
	// Superseded, if not nil, stops this master because another has replaced it. It may be called
	// from any goroutine.
	Superseded func(error)
	// WrongCluster, if not nil, is called likewise when a chunkserver has data of another cluster
	// while this one is still empty. The master has then lost its data, and must not start a new
	// cluster.
	WrongCluster func(error)
	// Repaired counts the bytes of completed copies. It outlives the term.
	Repaired *atomic.Int64
}

// Settings returns the current settings, which the caller must not modify.
func (rs *Replicas) Settings() *settings.Values { return rs.settings.Load() }

// background runs f in a goroutine that Close waits for. It does nothing once Close has been
// called.
func (rs *Replicas) background(f func(ctx context.Context)) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.end {
		return
	}
	rs.wg.Go(func() { f(rs.ctx) })
}

// ticks yields at every interval until ctx ends. Like a ticker, it drops the ticks that a slow loop
// misses.
func ticks(ctx context.Context, interval time.Duration) func(yield func() bool) {
	return func(yield func() bool) {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				if !yield() {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

// throttle limits an action to once per replica and throttleInterval. It keeps at most
// maxComplaints entries.
type throttle struct {
	mu    sync.Mutex
	begun map[complaintKey]time.Time // guarded by mu
}

// throttleInterval is the minimum time between two actions on one replica, however often it is
// reported.
const throttleInterval = 10 * time.Second

// allow reports whether the action may run now, and if so records it.
func (v *throttle) allow(chunk dfs.ChunkID, server dfs.ServerID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	now, k := time.Now(), complaintKey{chunk, server}
	if at, ok := v.begun[k]; ok && now.Sub(at) < throttleInterval {
		return false
	}
	if len(v.begun) >= maxComplaints {
		maps.DeleteFunc(v.begun, func(_ complaintKey, at time.Time) bool { return now.Sub(at) >= throttleInterval })
	}
	if len(v.begun) >= maxComplaints {
		return false
	}
	if v.begun == nil {
		v.begun = map[complaintKey]time.Time{}
	}
	v.begun[k] = now
	return true
}
