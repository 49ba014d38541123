package chunkconfigs

import (
	"slices"
	"strings"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/internal/replica/replicatest"
	dfsv1 "dfs/proto/dfs/v1"
)

// request returns a complaint about the chunk's present version. The reporter 0 is a client.
func (r *rig) request(reporter, server dfs.ServerID) *dfsv1.ReportFailureRequest {
	return &dfsv1.ReportFailureRequest{
		Chunk: uint64(r.id), Version: uint64(r.record().Version), Reporter: uint64(reporter), Server: uint64(server),
	}
}

func (r *rig) complain(reporter, server dfs.ServerID) error {
	return errorOf(r.co.ReportFailure(r.ctx, r.request(reporter, server), false))
}

func (r *rig) report(req *dfsv1.ReportFailureRequest) *dfsv1.ReportFailureReply {
	reply, err := r.co.ReportFailure(r.ctx, req, false)
	r.Must(err)
	return reply
}

// busy makes one heartbeat of a server late.
func busy(id dfs.ServerID) step {
	return func(r *rig) {
		r.silence(id, true)
		r.Sleep(r.ServingLease * 9 / 10)
		r.silence(id, false)
	}
}

func needs(id dfs.ServerID) step { return func(r *rig) { r.needed = id } }

// The complaint is repeated once a second until it has an effect.
func TestWhichReplicaAComplaintRemoves(t *testing.T) {
	type test struct {
		from, about  dfs.ServerID
		reader, full bool
		prepare      step
		left         servers // nil if the configuration stays
		repeats      int
		observed     bool // the configuration stays, and repair looks at the chunk
	}
	each(t, map[string]test{
		"a member about itself":         {from: 3, about: 3, left: servers{1, 2}},
		"the primary about a secondary": {from: 1, about: 2, left: servers{1, 3}},
		"a secondary about the primary": {from: 2, about: 1, left: servers{2, 3}, repeats: 3},
		"a secondary about another":     {from: 2, about: 3, observed: true},
		"a writer about the primary":    {about: 1, left: servers{2, 3, 1}, repeats: 10},
		"a writer about a secondary":    {about: 2, observed: true},
		"a reader about the primary":    {about: 1, reader: true, observed: true},
		"a reader about a stopped one":  {about: 1, reader: true, prepare: stop(1), left: servers{2, 3}},
		"from a stranger":               {from: 4, about: 1},
		"about a stranger":              {from: 1, about: 4},

		"full":               {from: 3, about: 3, full: true, left: servers{1, 2}},
		"full by hearsay":    {from: 1, about: 3, full: true, observed: true},
		"full like the rest": {from: 3, about: 3, full: true, prepare: func(r *rig) { r.cannotGrow = true }, observed: true},

		"busy":                      {from: 1, about: 2, prepare: busy(2), left: servers{1, 3}, repeats: 3},
		"busy, about itself":        {from: 2, about: 2, prepare: busy(2), left: servers{1, 3}},
		"busy, about a stopped one": {from: 1, about: 2, prepare: all(stop(2), busy(1)), left: servers{1, 3}},

		"isolated accuser":              {from: 1, about: 2, prepare: isolate(1), left: servers{2, 3}},
		"isolated, but needed":          {from: 1, about: 2, prepare: all(isolate(1), needs(1)), left: servers{1, 3}},
		"isolated, about a stopped one": {from: 1, about: 2, prepare: all(isolate(1), stop(2)), left: servers{1, 3}},

		"needed":                     {from: 3, about: 3, prepare: needs(3), observed: true},
		"another has stopped":        {from: 1, about: 2, prepare: stop(3), left: servers{1}},
		"another has not registered": {from: 1, about: 2, prepare: newTerm(1, 2, 4), left: servers{1}, repeats: 6},
		"it has not registered":      {from: 3, about: 3, prepare: newTerm(1, 2, 4), left: servers{1, 2}, repeats: 4},
	}, func(r *rig, tc test) {
		r.do(tc.prepare)
		req := r.request(tc.from, tc.about)
		req.Full = tc.full
		for repeats := range 12 {
			reply, err := r.co.ReportFailure(r.ctx, req, tc.reader)
			if r.Must(err); reply.GetConfig().GetVersion() != req.GetVersion() {
				r.want("replicas", r.record().Replicas, tc.left)
				r.want("repeats", repeats, tc.repeats)
				r.want("proposals", len(r.Seen("Reconfigure")), 1)
				r.want("open complaints", len(r.co.complaints.open), 0)
				if tc.from == 0 || tc.from == tc.about {
					r.want("witnesses", r.called("Probe"), servers{})
				}
				return
			}
			r.Sleep(time.Second)
		}
		r.want("new replicas", servers{}, tc.left)
		r.want("observed", len(r.told("Observe")) > 0, tc.observed)
	})
}

// Witnesses decide between two members, and the leader is none.
func TestLeadersComplaintNeedsNoWitnesses(t *testing.T) {
	run(t, func(r *rig) {
		before := r.record()
		for range clientRepeatFor/time.Second + 2 {
			_, err := r.co.handleComplaint(r.ctx, complaint{chunk: r.id, version: before.Version, server: 1})
			r.Must(err)
			r.Sleep(time.Second)
		}
		r.want("replicas", r.record().Replicas, servers{2, 3})
		r.want("witnesses", r.called("Probe"), servers{})
	})
}

func TestComplaintErrors(t *testing.T) {
	failOnce := func(r *rig) { r.Hook("Reconfigure", replicatest.Once(replicatest.Fail(errInjected))) }
	each(t, map[string]outcome{
		"deposed leader":                {fail("ReadBarrier", dfserr.ErrNotLeader), dfserr.ErrNotLeader},
		"impostor":                      {impostor, dfserr.ErrPermission},
		"stripe":                        {asStripe, dfserr.ErrNotExist},
		"deleted":                       {deleted, dfserr.ErrNotExist},
		"no commit":                     {failOnce, errInjected},
		"no commit without the accuser": {all(isolate(1), failOnce), errInjected},
		"renewed during the check":      {before("Ping", renewed), nil},
		"truncated during the commit":   {before("Reconfigure", shortened), nil},
	}, func(r *rig, tc outcome) {
		r.do(tc.prepare)
		r.wantErr(r.complain(1, 2), tc.err)
		r.wantTold("Dropped")
	})
}

func TestComplaintAboutAnotherVersionIsIgnored(t *testing.T) {
	run(t, func(r *rig) {
		req := r.request(1, 2)
		for _, req.Version = range []uint64{req.GetVersion() - 1, req.GetVersion() + 1} {
			r.report(req)
		}
		r.want("calls", len(r.Seen("Ping", "Reconfigure")), 0)
	})
}

func TestServerThatResumesKeepsItsReplica(t *testing.T) {
	run(t, func(r *rig) {
		r.silence(2, true)
		r.Sleep(2 * r.HeartbeatInterval)
		r.Must(r.complain(1, 2))
		r.wantTold("Dropped")
		r.Must(r.complain(2, 2)) // its own word needs no check
		r.wantTold("Dropped", servers{2})
	})
}

func TestCorruptReplicaIsVerified(t *testing.T) {
	run(t, func(r *rig) {
		corrupt := func(reporter, server dfs.ServerID) {
			req := r.request(reporter, server)
			req.Corrupt, req.Reason = true, strings.Repeat("x", maxReasonBytes+1)
			r.report(req)
		}
		r.Must(r.complain(0, 2))
		corrupt(0, 0)
		corrupt(4, 2)
		r.wantTold("VerifyReplica")
		r.do(stop(1))
		corrupt(0, 1)
		r.wantTold("VerifyReplica", []any{dfs.ServerID(1), maxReasonBytes})
		r.wantTold("Dropped")
		corrupt(2, 1)
		r.wantTold("Dropped", servers{1})
	})
}

func TestOnlyMembersGetProofsAndSeeds(t *testing.T) {
	run(t, func(r *rig) {
		lookUp := func(reporter dfs.ServerID, proof string, seed int) {
			r.t.Helper()
			reply := r.report(r.request(reporter, 0))
			r.want("proof", proofOf(reply.GetConfig()), proof)
			r.want("seed", len(reply.GetConfig().GetSeed()), seed)
			r.want("address", reply.GetConfig().GetReplicas()[0].GetAddr(), r.Server(1).Hello().Addr)
			r.want("index", reply.GetIndex(), r.record().Version)
		}
		r.AddStripe(r.id, 2, 1, 2, 3)
		lookUp(2, "read", 0)
		lookUp(4, "", 0)
		r.do(seeded)
		lookUp(2, "seal", dfs.InlineMax)
		lookUp(4, "", 0)
		r.do(impostor) // a client is no chunkserver
		lookUp(0, "", dfs.InlineMax)
	})
}

func TestPrefetch(t *testing.T) {
	run(t, func(r *rig) {
		prefetch := func(reporter dfs.ServerID) []*dfsv1.ChunkConfig {
			req := r.request(reporter, 0)
			req.Prefetch = slices.Repeat([]uint64{uint64(r.id)}, dfs.PrefetchMax+1)
			req.Prefetch[0]++ // this chunk does not exist
			return r.report(req).GetPrefetched()
		}
		r.do(seeded)
		r.want("for a chunkserver", len(prefetch(1)), dfs.PrefetchMax-1)
		r.want("for a client", len(prefetch(0)), 0)
		r.want("seed for a stranger", len(prefetch(4)[0].GetSeed()), 0)

		r.sealPadding = dfs.PrefetchBytes / 10
		r.newChunk()
		r.want("large configurations", len(prefetch(1)), 9)
		r.do(deleted)
		r.wantErr(r.complain(1, 0), dfserr.ErrNotExist)
	})
}

func TestComplaintsMustRecur(t *testing.T) {
	run(t, func(r *rig) {
		c := &r.co.complaints
		recurs := func(id dfs.ChunkID, version dfs.Version) bool { return c.repeated(id, 1, version, 0) }
		r.want("the first", recurs(1, 1), false)
		r.want("about another server", c.repeated(1, 2, 1, 0), false)
		for range 2 {
			r.Sleep(complaintTTL)
			r.want("in time", recurs(1, 1), true)
		}
		r.Sleep(complaintTTL + 1)
		r.want("too late", recurs(1, 1), false)
		r.want("about a new version", recurs(1, 2), false)
		c.forget(2)
		r.want("after a change of another chunk", recurs(1, 2), true)
		c.forget(1)

		for id := range dfs.ChunkID(maxComplaints + 1) {
			recurs(id, 1)
		}
		r.want("beyond the limit", recurs(maxComplaints, 1), false)
		r.want("within the limit", recurs(maxComplaints-1, 1), true)
		r.Sleep(complaintTTL + 1)
		recurs(maxComplaints, 1)
		r.want("after the others have expired", recurs(maxComplaints, 1), true)
	})
}
