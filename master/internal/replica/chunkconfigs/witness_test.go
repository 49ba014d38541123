package chunkconfigs

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// A link is the direction of a probe.
type link struct{ from, to dfs.ServerID }

// probes lets a function answer all probes.
func (r *rig) probes(reaches func(link) (bool, error)) {
	r.Hook("Probe", func(_ context.Context, call *replicatest.Call) error {
		reached, err := reaches(link{call.Server, dfs.ServerID(call.Request.(*dfsv1.ProbeRequest).GetServer())})
		call.Reply = &dfsv1.ProbeReply{Reached: reached}
		return err
	})
}

func isolate(id dfs.ServerID) step {
	return func(r *rig) { r.probes(func(l link) (bool, error) { return l.from != id && l.to != id, nil }) }
}

// cut breaks these links, and no others. The probe of the link failing returns an error.
func (r *rig) cut(failing link, broken ...link) {
	r.probes(func(l link) (bool, error) {
		if l == failing {
			return false, dfserr.ErrBusy
		}
		return !slices.Contains(broken, l), nil
	})
}

// accuse lets server 1 accuse server 2, and reports whether the accuser is found to be cut off.
func (r *rig) accuse() bool {
	defer synctest.Wait()
	return r.co.accuserCutOff(r.ctx, 1, 2, r.record().Replicas)
}

func TestVerdicts(t *testing.T) {
	run(t, func(r *rig) {
		for _, tc := range []struct {
			name    string
			failing link
			broken  []link
			want    bool
		}{
			{name: "all reach both"},
			{name: "one misses the accuser", broken: []link{{4, 1}}, want: true},
			{name: "one misses the accused", broken: []link{{4, 2}}},
			{name: "a tie", broken: []link{{3, 1}, {4, 2}}},
			{name: "no answer about the accuser", failing: link{3, 1}},
			{name: "no answer about the accused", failing: link{3, 2}, broken: []link{{4, 1}}, want: true},
		} {
			r.cut(tc.failing, tc.broken...)
			r.want(tc.name, r.accuse(), tc.want)
			r.cut(link{})
			r.Sleep(verdictTTL - 1)
			r.want(tc.name+", from the cache", r.accuse(), tc.want)
			r.Sleep(1)
		}
	})
}

func TestChoiceOfWitnesses(t *testing.T) {
	run(t, func(r *rig) {
		r.AddServers(4)
		r.SetReplicas(r.id, 1, 2, 3, 7, 8)
		r.Server(7).Disconnect()
		release := r.hold("Probe")
		ctx, cancel := context.WithTimeout(r.ctx, time.Millisecond)
		defer cancel()
		r.want("for a caller that gives up", r.co.accuserCutOff(ctx, 1, 2, r.record().Replicas), false)
		time.AfterFunc(time.Millisecond, release)
		r.accuse() // it shares the verdict in progress
		r.want("probes", r.called("Probe"), servers{1, 3, 3, 4, 4, 8, 8})
	})
}

func TestVerdictsAreBounded(t *testing.T) {
	run(t, func(r *rig) {
		r.do(isolate(1))
		r.co.accuserCutOff(r.ctx, 3, 4, nil)
		for id := range dfs.ServerID(maxVerdicts - 1) {
			r.co.verdicts.m[serverPair{accuser: id}] = r.co.verdicts.m[serverPair{3, 4}]
		}
		r.want("while the cache is full", r.accuse(), false)
		r.Sleep(verdictTTL)
		r.want("after its verdicts have expired", r.accuse(), true)
	})
}

func (r *rig) wantPartitioned(when string, want bool) {
	r.t.Helper()
	r.want("partitioned "+when, len(r.Fleet.Partitions.Pairs()) > 0, want)
}

func TestPartitionLastsUntilBothDirectionsWork(t *testing.T) {
	run(t, func(r *rig) {
		placed := func() int { return len(r.Fleet.Place(r.id, "", 4, 0, dfs.MiB).Servers) }
		for _, failing := range []link{{}, {1, 2}} {
			r.cut(failing)
			r.accuse()
			r.want("servers for a new chunk without evidence", placed(), 4)
			r.Sleep(verdictTTL)
		}
		r.cut(link{}, link{1, 2})
		r.accuse()
		r.want("servers for a new chunk", placed(), 3)
		r.Sleep(partitionProbeInterval)
		r.wantPartitioned("one way", true)
		r.accuse()
		r.cut(link{}, link{2, 1})
		r.Sleep(partitionProbeInterval)
		r.wantPartitioned("the other way", true)
		r.cut(link{})
		r.Sleep(partitionProbeInterval)
		r.wantPartitioned("after the repair", false)
		r.want("servers for a new chunk", placed(), 4)
		r.Sleep(partitionProbeInterval)
		r.wantTold("Wake", true)
	})
}

// The leader used to report a partition if one probe met a server that was stopping or starting.
func TestOneFailedProbeIsNotReported(t *testing.T) {
	run(t, func(r *rig) {
		r.cut(link{2, 1}, link{1, 2})
		r.accuse()
		r.wantPartitioned("after one probe", false)
		r.Sleep(partitionProbeInterval)
		r.wantPartitioned("while the accused does not answer the leader either", false)
		r.cut(link{})
		r.Sleep(partitionProbeInterval)
		r.wantPartitioned("after its return", false)
	})
}

func TestPartitionEndsWithADeath(t *testing.T) {
	each(t, map[string]dfs.ServerID{"accuser": 1, "accused": 2}, func(r *rig, id dfs.ServerID) {
		r.cut(link{}, link{1, 2})
		r.accuse()
		r.do(sleep(partitionProbeInterval), stop(id), sleep(partitionProbeInterval))
		r.wantPartitioned("while it is away", true)
		r.Sleep(r.Settings().DeadAfter)
		r.wantPartitioned("after its death", false)
	})
}

func TestIsolatedServerGetsNoNewChunks(t *testing.T) {
	each(t, map[string]dfs.ServerID{"accuser": 1, "accused": 2}, func(r *rig, id dfs.ServerID) {
		r.AddServers(4)
		r.do(isolate(id))
		r.accuse()
		for chunk := range dfs.ChunkID(50) {
			placed := r.Fleet.Place(chunk, "", 3, id, dfs.MiB).Servers
			r.want("replicas", len(placed), 3)
			r.want("on the isolated server", slices.Contains(placed, id), false)
		}
		r.Sleep(partitionProbeInterval)
		r.want("pairs", len(r.Fleet.Partitions.Pairs()), 1+maxWitnesses)
	})
}
