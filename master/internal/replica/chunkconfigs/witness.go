package chunkconfigs

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/replicaenv"
)

// A member of a chain that cannot reach another member accuses it. If the accused is alive, either
// of the two may be the isolated one, and dropping the wrong one leaves the chunk with a primary
// that no server can copy from. The leader therefore asks other chunkservers, the witnesses, which
// of the two they can reach.

const (
	maxWitnesses = 3
	verdictTTL   = 2 * time.Second // many chunks share the same pair of servers
	maxVerdicts  = 4096
	// partitionProbeInterval is how often a partitioned pair is probed again.
	partitionProbeInterval = 10 * time.Second
)

// verdicts briefly caches the witnesses' answers.
type verdicts struct {
	mu sync.Mutex
	m  map[serverPair]*verdict // guarded by mu
}

type serverPair struct{ accuser, accused dfs.ServerID }

// verdict is the witnesses' answer about one pair. It may be read once done is closed.
type verdict struct {
	done          chan struct{}
	at            time.Time
	accuserCutOff bool
}

// expired reports whether the verdict is complete and older than verdictTTL.
func (v *verdict) expired(now time.Time) bool {
	select {
	case <-v.done:
		return now.Sub(v.at) >= verdictTTL
	default:
		return false
	}
}

// accuserCutOff reports whether fewer witnesses reach the accuser than the accused. Without
// witnesses it is false.
func (co *Coordinator) accuserCutOff(ctx context.Context, accuser, accused dfs.ServerID, members []dfs.ServerID) bool {
	pair, now := serverPair{accuser, accused}, time.Now()
	co.verdicts.mu.Lock()
	v := co.verdicts.m[pair]
	if v == nil || v.expired(now) {
		if len(co.verdicts.m) >= maxVerdicts {
			maps.DeleteFunc(co.verdicts.m, func(_ serverPair, old *verdict) bool { return old.expired(now) })
		}
		if len(co.verdicts.m) >= maxVerdicts {
			co.verdicts.mu.Unlock()
			return false
		}
		if co.verdicts.m == nil {
			co.verdicts.m = map[serverPair]*verdict{}
		}
		v = &verdict{done: make(chan struct{})}
		co.verdicts.m[pair] = v
		co.Go(func(ctx context.Context) { co.watchPartition(ctx, pair) })
		co.Go(func(ctx context.Context) {
			v.accuserCutOff, v.at = co.askWitnesses(ctx, pair, members), time.Now()
			close(v.done)
		})
	}
	co.verdicts.mu.Unlock()
	async.BeforeWait(ctx)
	select {
	case <-v.done:
		return v.accuserCutOff
	case <-ctx.Done():
		return false
	case <-co.Context.Done(): // after Close, the goroutine above may never have started
		return false
	}
}

// askWitnesses asks a few live servers, members of the configuration first, which of the two they
// can reach. It reports whether fewer reach the accuser than the accused.
func (co *Coordinator) askWitnesses(ctx context.Context, pair serverPair, members []dfs.ServerID) bool {
	var witnesses []dfs.ServerID
	for _, id := range slices.Concat(members, co.Fleet.LiveServers(maxWitnesses+2)) {
		if id != pair.accuser && id != pair.accused && len(witnesses) < maxWitnesses && !slices.Contains(witnesses, id) && co.Fleet.Alive(id) {
			witnesses = append(witnesses, id)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, chunkcalls.WitnessTimeout)
	defer cancel()
	type answer struct{ given, accuser, accused bool }
	answers := make(chan answer, len(witnesses))
	for _, w := range witnesses {
		go func() {
			var wg sync.WaitGroup
			var accuser bool
			var accuserErr error
			wg.Go(func() { accuser, accuserErr = co.witnessReaches(ctx, w, pair.accuser) })
			accused, err := co.witnessReaches(ctx, w, pair.accused)
			wg.Wait()
			if err != nil || accuserErr != nil {
				answers <- answer{}
				return
			}
			answers <- answer{true, accuser, accused}
		}()
	}
	given, accuser, accused := 0, 0, 0
	for range witnesses {
		a := <-answers
		if a.given {
			given++
		}
		if a.accuser {
			accuser++
		}
		if a.accused {
			accused++
		}
	}
	// A complaint may also be about a failed or full disk. If only the link between the two is
	// broken, watchPartition logs that.
	if accuser < given || accused < given {
		co.Log.Info("one chunkserver cannot reach another", "reporter", pair.accuser.String(), "suspect", pair.accused.String(),
			"witnesses", len(witnesses), "reach_reporter", accuser, "reach_suspect", accused)
	}
	return accuser < accused
}

// witnessReaches asks a witness whether it reaches a server. If not, that is a further partition,
// which no other chunk should have to discover.
func (co *Coordinator) witnessReaches(ctx context.Context, witness, server dfs.ServerID) (bool, error) {
	reached, err := co.Calls.Reaches(ctx, witness, server)
	if err == nil && !reached {
		co.Go(func(ctx context.Context) { co.watchPartition(ctx, serverPair{witness, server}) })
	}
	return reached, err
}

// watchPartition asks the accuser whether it can reach the accused. If it cannot, the pair counts
// as partitioned until both can reach each other or one of them is dead. The operator hears of it
// only if a later probe fails while both answer, because a server may just be stopping or starting.
func (co *Coordinator) watchPartition(ctx context.Context, pair serverPair) {
	if reached, err := co.Calls.Reaches(ctx, pair.accuser, pair.accused); err != nil || reached || !co.Fleet.Partitions.Add(pair.accuser, pair.accused) {
		return
	}
	co.Fleet.PartitionChanged(pair.accuser, pair.accused)
	co.Go(func(ctx context.Context) {
		for range replicaenv.Ticks(ctx, partitionProbeInterval) {
			one, err := co.Calls.Reaches(ctx, pair.accuser, pair.accused)
			other, otherErr := co.Calls.Reaches(ctx, pair.accused, pair.accuser)
			if err == nil && one && otherErr == nil && other || co.Fleet.Dead(pair.accuser) || co.Fleet.Dead(pair.accused) {
				co.Fleet.Partitions.Remove(pair.accuser, pair.accused)
				co.Fleet.PartitionChanged(pair.accuser, pair.accused)
				co.repairs.Wake()
				return
			}
			if err == nil && otherErr == nil && co.Fleet.Partitions.Confirm(pair.accuser, pair.accused) {
				co.Log.Warn("two chunkservers cannot reach each other; they will not get replicas of the same chunks",
					"server", pair.accuser.String(), "peer", pair.accused.String())
			}
		}
	})
}
