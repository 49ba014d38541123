// Package replicaenv has what the parts of replica management share during one term: the
// configuration and the settings, the fleet, the chunk records, the calls to chunkservers, the
// chunk locks and the background goroutines. Package replicas describes the parts and the order of
// their locks.
//
// Env.mu and Throttle.mu are leaves. Every goroutine that outlives a call starts through Env.Go, so
// none runs after Env.Close has returned.
package replicaenv

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/fleet"
	"dfs/master/internal/replica/records"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// Config configures replica management. Every field must be set; package master has the defaults.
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
	InitialSettings   settings.Values // Env.Settings has the current ones
	PartialScans      bool            // treat the cluster as large, and never prefer a full scan for its cost
	MinCodedBytes     int64           // the least length of a chunk that is coded; 0: the default
	FullCopyBytes     int64           // the size from which a copy takes a whole slot; 0: the default
	// Admissions returns the list that tells chunkservers which certificates are valid. It returns
	// another pointer whenever the list has changed.
	Admissions func() *[]*dfsv1.Admission
	// Permits signs this master's statements for chunkservers. Tests may leave it nil.
	Permits chunkcalls.Permits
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
	// ClockOf, if not nil, returns the function that takes the times in a server's heartbeats.
	ClockOf func(h cluster.Hello, machine string) func(timeNs int64)
	// Repaired counts the bytes of completed copies. It outlives the term.
	Repaired *atomic.Int64
}

// Env is what the parts of replica management share during one term. Each part embeds it.
type Env struct {
	Config
	Meta    records.Metadata
	Fleet   *fleet.Fleet
	Records *records.Store
	Calls   *chunkcalls.Caller
	// Locks has a lock for each chunk. A goroutine holds it while it changes the chunk's
	// configuration or deletes its replicas.
	Locks      async.KeyedLocks[dfs.ChunkID]
	BeganAt    dfs.Index       // the applied index at the start of the term
	RestoredAt uint64          // as in ClusterRecord
	Level      uint32          // the apply level of the term
	Context    context.Context // ends with the term

	settings      atomic.Pointer[settings.Values]
	powerFailedAt async.Highest
	wg            sync.WaitGroup
	mu            sync.Mutex
	end           bool // guarded by mu; no new goroutines may start
}

// New returns the Env of a term that ends with ctx. Its fleet knows the servers in the metadata.
func New(ctx context.Context, cfg Config, meta records.Metadata) (*Env, error) {
	e := &Env{Config: cfg, Meta: meta, Context: ctx}
	e.settings.Store(&cfg.InitialSettings)
	e.Fleet = fleet.New(fleet.Config{Config: cfg.Config, WriteLease: cfg.WriteLease, Settings: cfg.InitialSettings}, time.Now())
	v, err := meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	err = v.Servers(func(id dfs.ServerID, s *dfsv1.ServerRecord) bool {
		e.Fleet.Known(id, s)
		e.powerFailedAt.Raise(s.GetPowerFailedAt())
		return true
	})
	if err != nil {
		return nil, err
	}
	if e.Records, err = records.New(meta, v, e.Fleet, cfg.Log); err != nil {
		return nil, err
	}
	if e.Level, err = v.Level(); err != nil {
		return nil, err
	}
	if e.RestoredAt, err = v.RestoredAt(); err != nil {
		return nil, err
	}
	e.powerFailedAt.Raise(e.RestoredAt) // so that every reply makes a client check its writes
	e.BeganAt = v.Index()
	e.Calls = chunkcalls.New(cfg.Pool, cfg.Permits, e.Fleet, e.Records, e.Settings)
	return e, nil
}

// PowerFailedAt returns the index of the latest return of any chunkserver from a power failure, or
// 0. Replies carry it to clients, which then check their unsynced writes.
func (e *Env) PowerFailedAt() uint64 { return e.powerFailedAt.Load() }

// NotePowerFailure raises PowerFailedAt. It must precede the registration of the server.
func (e *Env) NotePowerFailure() error {
	index, err := e.Records.Index()
	e.powerFailedAt.Raise(uint64(index))
	return err
}

// Close ends the heartbeat streams and waits for all background goroutines. The term's context must
// already have ended.
func (e *Env) Close() {
	e.mu.Lock()
	e.end = true
	e.mu.Unlock()
	e.Fleet.EndAll()
	e.wg.Wait()
	e.Calls.Close()
}

// Settings returns the current settings, which the caller must not modify.
func (e *Env) Settings() *settings.Values { return e.settings.Load() }

// SetSettings replaces the settings, and applies them to the fleet.
func (e *Env) SetSettings(v settings.Values) {
	e.settings.Store(&v)
	e.Fleet.Adopt(fleet.ClusterConfig(e.Config.Config, &v), v.MinReplicas)
}

// Go runs f in a goroutine that Close waits for. It does nothing once Close has been
// called.
func (e *Env) Go(f func(ctx context.Context)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.end {
		return
	}
	e.wg.Go(func() { f(e.Context) })
}

// Ticks yields at every interval until ctx ends. Like a ticker, it drops the ticks that a slow loop
// misses.
func Ticks(ctx context.Context, interval time.Duration) func(yield func() bool) {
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

// Throttle limits an action to once per replica and throttleInterval. It keeps at most
// maxThrottled entries.
type Throttle struct {
	mu    sync.Mutex
	begun map[throttleKey]time.Time // guarded by mu
}

type throttleKey struct {
	chunk  dfs.ChunkID
	server dfs.ServerID
}

const maxThrottled = 10_000

// throttleInterval is the minimum time between two actions on one replica, however often it is
// reported.
const throttleInterval = 10 * time.Second

// Allow reports whether the action may run now, and if so records it.
func (t *Throttle) Allow(chunk dfs.ChunkID, server dfs.ServerID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now, k := time.Now(), throttleKey{chunk, server}
	if at, ok := t.begun[k]; ok && now.Sub(at) < throttleInterval {
		return false
	}
	if len(t.begun) >= maxThrottled {
		maps.DeleteFunc(t.begun, func(_ throttleKey, at time.Time) bool { return now.Sub(at) >= throttleInterval })
	}
	if len(t.begun) >= maxThrottled {
		return false
	}
	if t.begun == nil {
		t.begun = map[throttleKey]time.Time{}
	}
	t.begun[k] = now
	return true
}
