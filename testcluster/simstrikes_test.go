package testcluster

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"dfs/internal/suite"
)

// This file has the faults that hit a mount of the trees workload while its intents are pending.

// strike is such a fault. It starts the mount's programs, and kills the mount or lets it go on.
type strike struct {
	name    string
	do      func(k *striker, ctx context.Context)
	mayLose bool // a mount that survives may lose its delegations
}

// mountStrikes returns the strikes that leave the masters alone, and so can join any other fault.
func mountStrikes() []strike {
	return []strike{
		{name: "mount dies", do: (*striker).mountDies},
		{name: "mount freezes", do: (*striker).mountFreezes, mayLose: true},
		{name: "mount loses a master", do: (*striker).mountLosesMaster, mayLose: true},
		{name: "mount loses the chunkservers", do: (*striker).mountLosesChunkservers},
	}
}

// masterStrikes returns the strikes that need three healthy masters.
func masterStrikes() []strike {
	return []strike{
		{name: "mount dies with a master", do: (*striker).diesWithMaster},
		{name: "mount dies, and a master returns empty to lead", do: (*striker).emptyMasterLeads},
		{name: "mount dies, and the masters lose power in turn", do: (*striker).powerCutsInTurn},
		{name: "mount dies, and a master is replaced", do: (*striker).diesWithReplaced},
		{name: "mount dies as a voter leaves", do: (*striker).voterLeaves},
		{name: "mount dies as a voter joins", do: (*striker).voterJoins},
		{name: "mount survives a master", do: (*striker).survivesMaster},
		{name: "mount survives all masters", do: (*striker).survivesAll},
	}
}

// leaderSettles is how long a new leader grants no delegations on files, without which only the
// closes of inline files are witnessed.
const leaderSettles = 6 * time.Second

// strikeMasters runs a mount for each strike, and one that dies with each master. It needs a
// cluster without other faults of machines, in which nearly every close is witnessed.
func (tr *trees) strikeMasters(ctx context.Context, s *sim, rng *rand.Rand, strikes []strike) {
	defer s.recoverFailed()
	m := s.masters
	m.stop = nil
	m.dial(ctx)
	defer m.admin.Close()
	round := func(k strike, afterLeader int) {
		m.awaitWhole(ctx)
		tr.round(ctx, s, rng, k, (max(0, s.cl.leader())+afterLeader)%len(m.machines))
	}
	time.Sleep(leaderSettles)
	for _, i := range []int{1, 2, 0} { // the leader last
		round(masterStrikes()[0], i)
	}
	for _, k := range strikes {
		time.Sleep(leaderSettles)
		round(k, max(0, rng.IntN(5)-2))
	}
	for n := 0; n < 10 && !tr.covered(); n++ {
		time.Sleep(leaderSettles)
		round(masterStrikes()[0], 1)
	}
}

// striker carries out one strike.
type striker struct {
	w      *treeWriter
	m      *simMasters // nil: there is one master
	rng    *rand.Rand
	master int    // the one that it hits
	repair func() // runs once the guest has read the files, because a further election could restore lost ones
}

func (k *striker) sleep(longest time.Duration) {
	time.Sleep(time.Duration(k.rng.Int64N(int64(longest))))
}

// write starts the programs, and returns soon after one of their closes.
func (k *striker) write(ctx context.Context) {
	k.w.start(ctx, k.rng, 20)
	k.awaitCloses(1 + k.rng.IntN(6))
	k.w.left.Store(min(k.w.left.Load(), 4))
}

func (k *striker) awaitCloses(n int) {
	for range n {
		select {
		case <-k.w.closed:
		case <-k.w.ended:
		}
	}
	k.sleep([]time.Duration{time.Microsecond, 5 * time.Millisecond, 120 * time.Millisecond}[k.rng.IntN(5)/2])
	if p := k.w.Inodes().Pending(); !p.None() {
		k.w.s.trace.note("%s has pending: %v", k.w.dir, p)
		k.w.s.trees.struck.Add(1)
	}
}

// killMount ends the mount's process, or its whole machine, so that no peer notices.
func (k *striker) killMount() {
	w := k.w
	close(w.dead)
	if k.rng.IntN(3) > 0 {
		w.s.cl.Net.Pause(w.host)
	} else {
		w.s.cl.Net.Kill(w.host)
	}
	w.cancel()
}

// cutPower stops a master and takes all its intents. Unlike simMasters.switchOff, it excuses no
// loss.
func (k *striker) cutPower(i int) {
	k.m.s.cl.killMaster(i)
	k.m.machines[i].disk = k.m.machines[i].disk.CrashKeepNothing()
}

func (k *striker) restart(ctx context.Context, i int) { k.m.s.must(k.m.s.cl.startMaster(ctx, i)) }

func (k *striker) mountDies(ctx context.Context) {
	k.write(ctx)
	k.killMount()
}

func (k *striker) mountFreezes(ctx context.Context) {
	k.write(ctx)
	k.w.s.cl.Net.Pause(k.w.host)
	k.sleep(6 * time.Second)
	k.w.s.cl.Net.Resume(k.w.host)
}

func (k *striker) mountLosesMaster(ctx context.Context) { k.partition(ctx, masterHost(k.master)) }

func (k *striker) mountLosesChunkservers(ctx context.Context) { k.partition(ctx, k.w.s.servers()...) }

// partition cuts the mount off from some hosts for a while, at the end of which it may die.
func (k *striker) partition(ctx context.Context, hosts ...string) {
	k.write(ctx)
	for _, h := range hosts {
		k.w.s.cl.Net.Cut(k.w.host, h)
	}
	if k.sleep(3 * time.Second); k.rng.IntN(3) == 0 {
		k.killMount()
	}
	for _, h := range hosts {
		k.w.s.cl.Net.Heal(k.w.host, h)
	}
}

func (k *striker) diesWithMaster(ctx context.Context) {
	k.mountDies(ctx)
	k.cutPower(k.master)
	if k.rng.IntN(2) == 0 {
		k.sleep(3 * time.Second)
		k.restart(ctx, k.master)
	}
	k.repair = func() { k.restart(ctx, k.master) }
}

// emptyMasterLeads restarts a master at once and without its intents. It wins the election, because
// its timeout is the shortest. If it was a follower, the leader's process crashes.
func (k *striker) emptyMasterLeads(ctx context.Context) {
	k.mountDies(ctx)
	cl, on := k.m.s.cl, k.m.machines[k.master]
	leader := max(0, cl.leader())
	k.cutPower(k.master)
	cl.killMaster(leader)
	on.heartbeat = 100 * time.Millisecond
	k.restart(ctx, k.master)
	k.restart(ctx, leader)
	on.heartbeat = 0
	k.repair = func() { k.m.kill(ctx, k.master) } // for its usual timeout
}

// awaitCommit waits until a leader serves.
func (k *striker) awaitCommit(ctx context.Context) { k.m.s.must(k.m.admin.Chmod(ctx, "/", 0o777)) }

// powerCutsInTurn gives each master just over the half second for which intents may be pending, and
// then has it lead.
func (k *striker) powerCutsInTurn(ctx context.Context) {
	k.mountDies(ctx)
	for n := range k.m.machines {
		i := (k.master + n) % len(k.m.machines)
		k.cutPower(i)
		k.restart(ctx, i)
		k.awaitCommit(ctx)
		if k.rng.IntN(2) == 0 {
			k.m.lead(ctx, i)
		}
		time.Sleep(time.Second)
	}
}

func (k *striker) diesWithReplaced(ctx context.Context) {
	k.mountDies(ctx)
	k.cutPower(k.master)
	k.m.renew(ctx, k.master)
}

func (k *striker) voterLeaves(ctx context.Context) {
	k.write(ctx)
	killed := make(chan struct{})
	go func() { defer close(killed); k.sleep(10 * time.Millisecond); k.killMount() }()
	k.m.remove(ctx, k.master)
	<-killed
	k.m.s.cl.killMaster(k.master)
	k.m.join(ctx, k.master)
}

// voterJoins has the mount write until just after a third master has got its vote. Then the mount
// dies together with the leader.
func (k *striker) voterJoins(ctx context.Context) {
	cl := k.m.s.cl
	k.m.remove(ctx, k.master)
	cl.killMaster(k.master)
	k.w.pause = 100 * time.Millisecond
	k.m.startEmpty(ctx, k.master)
	k.w.start(ctx, k.rng, 40)
	for joining := cl.runningMaster(k.master); !joining.Votes(); time.Sleep(5 * time.Millisecond) {
		k.m.s.must(ctx.Err())
	}
	k.awaitCloses(k.rng.IntN(3))
	k.killMount()
	leader := max(0, cl.leader())
	k.cutPower(leader)
	k.sleep(2 * time.Second)
	k.restart(ctx, leader)
}

func (k *striker) survivesMaster(ctx context.Context) {
	k.write(ctx)
	k.cutPower(k.master)
	k.sleep(time.Second)
	k.restart(ctx, k.master)
	<-k.w.ended
}

func (k *striker) survivesAll(ctx context.Context) {
	k.write(ctx)
	k.m.powerCutForAll(ctx, k.master)
	<-k.w.ended
}

// TestStrikes runs the trees workload alone, which is cheap enough for every strike in one seed.
func TestStrikes(t *testing.T) {
	suite.Long(t)
	for _, seed := range suite.Seeds(t, 1) {
		s := &sim{seed: seed, fired: map[string]int{}}
		s.masters, s.callRNG = newSimMasters(s), s.rng(1000)
		s.calm.Store(true)
		cfg := Config{MasterCount: 3, Master: s.masters.configure, Faults: s.fate, Client: patientClient}
		inMemory(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
			s.t, s.cl, s.trace = t, cl, newTrace(t, seed)
			defer s.trace.end()
			defer s.recoverFailed()
			defer s.trees.close()
			c := s.client(ctx, "setup")
			defer c.Close()
			s.trees.setup(ctx, s, c)
			s.calm.Store(seed%4 != 0)
			s.trees.strikeMasters(ctx, s, s.rng(8501), append(masterStrikes()[1:], mountStrikes()...))
			s.masters.check(ctx)
			s.trees.check(ctx, s)
		})
	}
}
