package resolver

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/health/grpc_health_v1"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A master whose machine has vanished neither answers nor refuses. Health probes find its successor
// long before the request's own timeout.

const (
	// Silence is how long a leader may leave a request unanswered before the masters are probed.
	Silence = time.Second
	// firstSilence replaces Silence for a master that has never answered.
	firstSilence = 250 * time.Millisecond
	probeEvery   = 250 * time.Millisecond
	probeTimeout = time.Second
)

// probeResult is a future for the next master that a round of probes selects.
type probeResult struct {
	done chan struct{} // closed when addr is set
	addr string
}

// Watch returns a timer for a request to the chosen master, which the caller stops when the answer
// comes. Once the timer has fired, the masters are probed until ctx ends or waiting returns false.
// If another master leads, it becomes the choice and giveUp is called.
func (r *Resolver) Watch(ctx context.Context, c *Choice, giveUp func(), waiting func() bool) *time.Timer {
	after := firstSilence
	if c.answered.Load() {
		after = Silence
	}
	return time.AfterFunc(after, func() {
		for len(r.Choose().addrs) > 1 && waiting() {
			next := r.nextResult.Load()
			r.probeAll(ctx, c)
			select {
			case <-next.done:
			case <-time.After(probeEvery):
				continue
			case <-ctx.Done():
				return
			}
			if next.addr != c.addr {
				giveUp()
				return
			}
			select { // the master still leads; only the request is slow
			case <-time.After(Silence):
			case <-ctx.Done():
				return
			}
		}
	})
}

// probed is the outcome of one probe: nil from the leader, ErrNotLeader from a follower.
type probed struct {
	addr string
	err  error
}

// probeAll looks for a master to replace the silent one, unless another caller is already probing.
// It prefers the leader. If no known master leads, it takes a follower that has not been asked yet,
// because that may know more addresses.
func (r *Resolver) probeAll(ctx context.Context, silent *Choice) {
	if !r.probing.CompareAndSwap(false, true) {
		return
	}
	defer r.probing.Store(false)
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	addrs := r.Choose().addrs
	outcomes := make(chan probed, len(addrs))
	for _, addr := range addrs {
		go func() { outcomes <- probed{addr, r.Probe(ctx, addr)} }()
	}
	better, follower, absent := "", "", false
	for i := 0; i < len(addrs) && better == ""; i++ {
		switch p := <-outcomes; {
		case p.err == nil:
			better = p.addr
		case p.addr == silent.addr:
			absent = !errors.Is(p.err, dfserr.ErrNotLeader)
			r.recordProbe(p)
		case r.recordProbe(p) && errors.Is(p.err, dfserr.ErrNotLeader):
			follower = p.addr
		}
	}
	if better == "" && absent && !silent.answered.Load() {
		better = follower
	}
	if better == "" {
		return
	}
	r.moveTo(better)
	found := r.nextResult.Swap(&probeResult{done: make(chan struct{})})
	found.addr = better
	close(found.done)
}

// recordProbe records a failed probe, and reports whether it is the first recorded failure of the
// address.
func (r *Resolver) recordProbe(p probed) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failures[p.addr] != nil {
		return false
	}
	r.failures[p.addr] = p.err
	return true
}

// Probe asks a master whether it leads. It returns nil for the leader, and ErrNotLeader for another
// master that answers. It does not change the choice.
func (r *Resolver) Probe(ctx context.Context, addr string) error {
	cluster := dfs.ServerID(0)
	if r.cfg.Cluster != nil {
		cluster = r.cfg.Cluster()
	}
	conn, err := r.cfg.Pool.GetServer(addr, cluster)
	if err != nil {
		return err
	}
	reply, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	if err == nil && reply.GetStatus() != grpc_health_v1.HealthCheckResponse_SERVING {
		err = dfserr.Errorf(dfserr.ErrNotLeader, "master at %s", addr)
	}
	return err
}
