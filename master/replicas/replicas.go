// Package replicas keeps chunks on chunkservers: who is there, who may order writes, which replicas
// a chunk has, and what is copied, mended and deleted. It serves what chunkservers ask of the
// master, but for where files end. It knows no sessions, and of files only which chunks they have.
//
// A Replicas is the soft state of one reign. It begins with the list of servers that ever
// registered and is filled by heartbeats and chunk reports. What must outlast it is proposed as
// commands through Metadata.
//
// # Locks
//
// A chunk's lock (Replicas.locks) is held across proposals and calls to chunkservers by whoever
// changes the chunk's configuration or deletes replicas of it; several are taken only in ascending
// order of chunk id. Below it, and never held across anything that blocks:
//
//	repairs.mu
//	  fleet.mu (also taken by Raft's goroutine, for each command that makes chunks)
//	  Replicas.mu
//	silences.mu, verdicts.mu
//	  Replicas.mu
//	complaints.mu, recently.mu, placementHint.mu, notes.mu
//
// # Goroutines
//
// Those of the calls that it serves, and those started through Replicas.background, which Close
// joins.
package replicas

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/master/chunks"
	"dfs/master/cluster"
	"dfs/master/fsm"
	"dfs/master/keyed"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// Metadata is the replicated state, and the way to change it.
type Metadata interface {
	// View returns the applied state as of now. On a leader that is everything it has acknowledged.
	View() (*fsm.View, error)
	// Propose commits a command and returns its result. The error is the command's own when it was
	// refused; others leave open whether it will be applied.
	Propose(ctx context.Context, cmd *dfsv1.Command) (*dfsv1.Result, error)
	// ReadBarrier returns when a View reflects everything acknowledged before the call by whatever
	// master.
	ReadBarrier(ctx context.Context) (dfs.Index, error)
}

// Permits makes proofs for chunkservers, and the keys by which they check them.
type Permits interface {
	// Keys adds a chunkserver's keys to a reply to it.
	Keys(server dfs.ServerID, reply *dfsv1.HeartbeatReply)
	// Seal makes a configuration one that chunkservers believe whichever of its replicas passes it
	// on.
	Seal(config *dfsv1.ChunkConfig)
	// Copy lets target read a chunk at source, which has not heard of it.
	Copy(chunk dfs.ChunkID, target, source dfs.ServerID) []byte
}

// Config says how chunks are kept. Every field must be set; the defaults are those of package
// master.
type Config struct {
	cluster.Config // who counts as alive, and until when it may serve reads

	ClusterID         dfs.ClusterID
	Addr              string // of this master, for messages
	Pool              *rpc.Pool
	Log               hclog.Logger
	WriteLease        time.Duration // for which a chunk's primary may order writes without renewal
	HeartbeatInterval time.Duration
	Device            string          // the file system of this master's directory, as vfs.Device names it
	Room              int64           // bytes that it needs free there
	Settings          settings.Values // to begin with; Adopt changes them
	// Admissions returns what chunkservers are told with each heartbeat of whose certificates
	// count.
	Admissions func() *[]*dfsv1.Admission
	// Permits proves to chunkservers what this master has said; nil where there are no
	// certificates.
	Permits Permits
	// Masters returns where all masters are, nil where there is one.
	Masters func() []string
	// Speaks returns an error when the chunkserver that makes a call has proved to be another one
	// than it says.
	Speaks func(ctx context.Context, id dfs.ServerID) error
	// Superseded is told, from any goroutine, that another master has taken this one's place, and
	// stops it. nil: nobody is told.
	Superseded func(error)
	// Mistaken is told likewise that a chunkserver has data of another cluster while this one has
	// nothing yet: its master has lost its data, and must not begin anew. nil: nobody is told.
	Mistaken func(error)
	// Repaired gets the bytes of each copy that is complete. It outlives the reign.
	Repaired *atomic.Int64
}

// Replicas is what the leading master knows of chunkservers, and what it does with them. Its
// methods are safe for concurrent use.
type Replicas struct {
	cfg      Config
	meta     Metadata
	settings atomic.Pointer[settings.Values] // in force

	fleet           *fleet
	repairs         *repairs
	complaints      complaints
	verdicts        verdicts
	livenessChecks  livenessChecks
	detector        *rpc.Vigil // of chunkservers that are called
	verifyThrottle  throttle   // replicas that servers were asked to read
	keptLogThrottle throttle   // replicas of which the log has said that they stay
	locks           keyed.Locks[dfs.ChunkID]
	nextChunk       placementHint
	diskIndexes     diskIndexes
	beganAt         dfs.Index // the state's index when the reign began

	ctx context.Context // of the reign
	wg  sync.WaitGroup
	mu  sync.Mutex
	end bool // guarded by mu; no new goroutines
}

// New returns the Replicas of a reign, which ends with ctx, with the servers that the metadata
// know. Start and Close follow.
func New(ctx context.Context, cfg Config, meta Metadata) (*Replicas, error) {
	rs := &Replicas{cfg: cfg, meta: meta, ctx: ctx}
	rs.settings.Store(&cfg.Settings)
	rs.fleet = newFleet(cfg, time.Now())
	rs.repairs = newRepairs(rs)
	v, err := meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	err = v.Servers(func(id dfs.ServerID, s *dfsv1.ServerRecord) bool {
		rs.fleet.known(id, s)
		return true
	})
	if err != nil {
		return nil, err
	}
	rs.beganAt = v.Index()
	rs.detector = rpc.NewVigil(rs.ping)
	poke(rs.repairs.trigger)
	return rs, nil
}

// Start begins what is done without being asked.
func (rs *Replicas) Start() {
	for _, loop := range []func(context.Context){rs.tickLoop, rs.garbageLoop, rs.repairs.scanLoop, rs.repairs.executeLoop, rs.unsyncedLoop, rs.diskIndexLoop} {
		rs.background(loop)
	}
}

// Close ends the heartbeat streams and waits for everything that was started; the reign's context
// must have ended.
func (rs *Replicas) Close() {
	rs.mu.Lock()
	rs.end = true
	rs.mu.Unlock()
	rs.fleet.endAll()
	rs.wg.Wait()
	rs.detector.Close()
}

// background runs f in a goroutine of the reign's; it does nothing once the reign has ended.
func (rs *Replicas) background(f func(ctx context.Context)) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.end {
		return
	}
	rs.wg.Go(func() { f(rs.ctx) })
}

// tickLoop notices what time brings: dead servers, leases that are over, exclusions to be tried
// again.
func (rs *Replicas) tickLoop(ctx context.Context) {
	tick := time.NewTicker(max(time.Millisecond, rs.cfg.ServingLease/8))
	defer tick.Stop()
	safe := rs.fleet.safeMode().On
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		for _, id := range rs.fleet.tick() {
			rs.cfg.Log.Warn("chunkserver is dead", "server", id.String(), "silent_for", rs.Settings().DeadAfter)
			rs.repairs.serverLost(id)
		}
		if now := rs.fleet.safeMode(); safe && !now.On {
			safe = false
			rs.cfg.Log.Info("safe mode is over", "registered", now.Registered, "known", now.Known)
			rs.repairs.wake()
		}
		for _, e := range rs.fleet.exclusions(maxResolve) {
			if unlock, ok := rs.locks.TryLock(e.chunk); ok {
				unlock()
				rs.background(func(ctx context.Context) { rs.resolveExclusion(ctx, e) })
			}
		}
	}
}

// maxResolve bounds how many exclusions are tried again per tick.
const maxResolve = 64

// ChunksMade notes chunks before anybody can know of them. It blocks for moments only.
func (rs *Replicas) ChunksMade(made []dfs.ChunkID) { rs.fleet.chunksMade(made) }

// Check has all chunks looked at soon: how many replicas some have, or are to have, has changed.
func (rs *Replicas) Check() { rs.repairs.wake() }

// SafeMode returns whether chunks are not to be changed yet because too few servers have come back
// since the reign began.
func (rs *Replicas) SafeMode() cluster.SafeMode { return rs.fleet.safeMode() }

// Servers returns what is known about all servers, in order of id.
func (rs *Replicas) Servers() []cluster.Server { return rs.fleet.snapshot() }

// Totals returns the sums over the live servers.
func (rs *Replicas) Totals() cluster.Totals { return rs.fleet.totals() }

// On returns the chunkserver on the machine with an address, 0 for none.
func (rs *Replicas) On(host string) dfs.ServerID { return rs.fleet.serverOn(host) }

// Rack returns the rack of a chunkserver, "" when that is not known.
func (rs *Replicas) Rack(id dfs.ServerID) string {
	s, _ := rs.fleet.lookup(id)
	return s.Rack
}

// InRack returns the chunkservers in a rack, also those that are away.
func (rs *Replicas) InRack(rack string) []uint64 {
	var ids []dfs.ServerID
	for _, s := range rs.fleet.snapshot() {
		if s.Rack == rack {
			ids = append(ids, s.ID)
		}
	}
	return dfs.Recast[uint64](ids)
}

// Standing returns what is known of chunks that lack replicas.
func (rs *Replicas) Standing() Standing { return rs.repairs.status() }

// Reachable reports whether a chunk has a replica on a server that is alive. One that has gone
// needs none.
func (rs *Replicas) Reachable(id dfs.ChunkID) bool {
	r, err := rs.chunkRecord(id)
	return err != nil || rs.liveReplicas(r.Replicas) > 0
}

// read returns the state after a read barrier. The view must be closed.
func (rs *Replicas) read(ctx context.Context) (*fsm.View, error) {
	if _, err := rs.meta.ReadBarrier(ctx); err != nil {
		return nil, err
	}
	return rs.meta.View()
}

// chunkRecord reads a chunk's record as of now, from the applied state. ErrNotExist when there is
// none.
func (rs *Replicas) chunkRecord(id dfs.ChunkID) (chunks.Record, error) {
	v, err := rs.meta.View()
	if err != nil {
		return chunks.Record{}, err
	}
	defer v.Close()
	r, ok, err := v.Chunk(id)
	if err == nil && !ok {
		err = dfserr.Errorf(dfserr.ErrNotExist, "chunk %s", id)
	}
	return r, err
}

// poke puts the one token into a channel.
func poke(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
