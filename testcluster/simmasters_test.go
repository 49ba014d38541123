package testcluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
)

// simMasters injects the faults of a three-master group, in addition to all other faults. It
// applies each of masterFaults in random order, along with the administrator's response.
//
// The fault model: processes die, pause and lose power anywhere, even all three at once. A fault
// that removes acknowledged entries from a disk hits only one master while the other two are
// healthy, and that master stays away until they have made progress without it.
type simMasters struct {
	s        *sim
	rng      *rand.Rand
	machines [3]*masterMachine
	admin    *client.Client
	stop     <-chan struct{}
	losses   atomic.Int64 // how often a master has lost its intents, with its power or for good
}

// masterMachine is what outlives a master's process.
type masterMachine struct {
	disk      *vfstest.Crashable // has the Raft log
	faults    *vfstest.Inject    // of the disk, since the last start
	syncTakes atomic.Int64       // nanoseconds
	free      atomic.Int64       // bytes
	ahead     atomic.Int64       // nanoseconds by which its date is wrong
	heartbeat time.Duration      // 0: its clock runs as fast as the others
}

const roomy = 1 << 40

func newSimMasters(s *sim) *simMasters {
	m := &simMasters{s: s, rng: s.rng(3000)}
	for i := range m.machines {
		m.machines[i] = &masterMachine{disk: vfstest.NewCrashable()}
		m.machines[i].free.Store(roomy)
	}
	return m
}

// lost returns losses. m is nil for a single master, which keeps its power.
func (m *simMasters) lost() int64 {
	if m == nil {
		return 0
	}
	return m.losses.Load()
}

// configure puts a master that is about to start on its machine.
func (m *simMasters) configure(c *master.Config) {
	for i, on := range m.machines {
		if c.Listen != masterHost(i)+":7400" {
			continue
		}
		on.disk = on.disk.Kill()
		on.faults = vfstest.NewInject(on.disk)
		c.LogFS, c.Heartbeat, c.Ballast = slowRaftLog(on.faults, &on.syncTakes), on.heartbeat, -1
		c.DiskUsage = func() (int64, int64, error) { return roomy, on.free.Load(), nil }
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(on.ahead.Load())) }
	}
}

// masterFault is something that happens to master i, and is over when it returns.
type masterFault struct {
	name string
	do   func(m *simMasters, ctx context.Context, i int)
}

func masterFaults() []masterFault {
	return []masterFault{
		{"kill", (*simMasters).kill},
		{"power cut", (*simMasters).powerCut},
		{"power cut for all", (*simMasters).powerCutForAll},
		{"pause", (*simMasters).pause},
		{"isolate", (*simMasters).isolate},
		{"late answers", (*simMasters).lateAnswers},
		{"wrong date", (*simMasters).wrongDate},
		{"slow clock", (*simMasters).slowClock},
		{"full disk", (*simMasters).fullDisk},
		{"slow disk", (*simMasters).slowDisk},
		{"failing disk", (*simMasters).failingDisk},
		{"lying disk", (*simMasters).lyingDisk},
		{"hand over", (*simMasters).handOver},
		{"leave and join", (*simMasters).leaveAndJoin},
		{"replace", (*simMasters).replace},
	}
}

// faults injects one fault after another until stop, mostly into the leader.
func (m *simMasters) faults(ctx context.Context, stop <-chan struct{}) {
	s := m.s
	defer s.recoverFailed()
	m.stop = stop
	m.dial(ctx)
	defer m.admin.Close()
	if s.config.slowParts && s.round == 0 {
		m.impairLeader() // first, because after any other transfer a slow leader stays for ten minutes
	}
	all := masterFaults()
	for m.wait(300, 6000) {
		i, f := s.cl.leader(), all[m.rng.IntN(len(all))]
		if i < 0 || m.rng.IntN(4) == 0 {
			i = m.rng.IntN(len(m.machines))
		}
		s.count("master: " + f.name)
		s.trace.note("that is master %d", i)
		f.do(m, ctx, i)
	}
}

// dial makes the administrator's client.
func (m *simMasters) dial(ctx context.Context) {
	m.admin = m.s.administrator(ctx, 99)
}

// administrator returns a client with an administrator's login on the given client host.
func (s *sim) administrator(ctx context.Context, host int) *client.Client {
	cl := s.cl
	cfg := client.Config{Masters: cl.Masters(), Network: cl.network(ClientHost(host)), OpTimeout: 10 * time.Minute, DialTimeout: 10 * time.Minute}
	cfg.Caller = &client.Caller{}
	if cl.cfg.Certificates {
		cfg.LoginDir = cl.loginDir(auth.Admin, "admin")
	}
	admin, err := client.Dial(ctx, cfg)
	s.must(err)
	return admin
}

// ms draws a time.
func (m *simMasters) ms(from, to int) time.Duration {
	return time.Duration(from+m.rng.IntN(to-from)) * time.Millisecond
}

// wait waits for some milliseconds, and reports whether the run goes on.
func (m *simMasters) wait(from, to int) bool {
	select {
	case <-m.stop:
		return false
	case <-time.After(m.ms(from, to)):
		return true
	}
}

// others calls f with the host of master i and that of each other one.
func (m *simMasters) others(i int, f func(own, other string)) {
	for j := range m.machines {
		if j != i {
			f(masterHost(i), masterHost(j))
		}
	}
}

func (m *simMasters) kill(ctx context.Context, i int) {
	m.s.cl.killMaster(i)
	m.wait(10, 2000)
	m.s.must(m.s.cl.startMaster(ctx, i))
}

// switchOff discards a master's unsynced data. Badger's files are real, so they stay as the process
// left them, or revert to their last sync, which in so short a run is the empty state.
func (m *simMasters) switchOff(i int) {
	m.losses.Add(1)
	m.s.cl.killMaster(i)
	m.machines[i].disk = m.machines[i].disk.Crash(m.rng)
	if m.rng.IntN(2) == 0 {
		m.s.must(os.RemoveAll(filepath.Join(m.s.cl.masterDir(i), "state")))
	}
}

func (m *simMasters) powerCut(ctx context.Context, i int) {
	m.switchOff(i)
	m.kill(ctx, i)
}

func (m *simMasters) powerCutForAll(ctx context.Context, _ int) {
	for i := range m.machines {
		m.switchOff(i)
	}
	for _, i := range m.rng.Perm(len(m.machines)) {
		m.kill(ctx, i)
	}
}

func (m *simMasters) pause(_ context.Context, i int) {
	m.s.cl.Net.Pause(masterHost(i))
	m.wait(100, 8000)
	m.s.cl.Net.Resume(masterHost(i))
}

// isolate partitions a master from the other masters, in one direction or both. All other hosts
// still reach it.
func (m *simMasters) isolate(_ context.Context, i int) {
	net := m.s.cl.Net
	cuts := []func(own, other string){net.Cut, net.CutOneWay, func(own, other string) { net.CutOneWay(other, own) }}
	m.others(i, cuts[m.rng.IntN(len(cuts))])
	m.wait(100, 8000)
	m.others(i, net.Heal)
}

// lateAnswers delays the other masters' replies to a master, and then partitions it from them.
func (m *simMasters) lateAnswers(_ context.Context, i int) {
	net, late := m.s.cl.Net, m.ms(50, 2000)
	m.others(i, func(own, other string) { net.SetDelay(other, own, late) })
	m.wait(100, 2000)
	m.others(i, net.CutOneWay)
	m.wait(100, 4000)
	m.others(i, net.Heal)
	m.others(i, func(own, other string) { net.SetDelay(other, own, 0) })
}

// wrongDate sets a master's clock wrong by up to three seconds, and leaves it so.
func (m *simMasters) wrongDate(_ context.Context, i int) {
	m.machines[i].ahead.Store(int64(m.ms(-3000, 3000)))
}

// slowClock makes a master with a ten times slower clock the leader, and partitions it. It believes
// that it leads long after another master has taken over.
func (m *simMasters) slowClock(ctx context.Context, i int) {
	m.machines[i].heartbeat = 3 * time.Second
	m.kill(ctx, i)
	m.wait(1000, 2000)
	m.lead(ctx, i)
	m.wait(1000, 4000)
	m.isolate(ctx, i)
	m.machines[i].heartbeat = 0
	m.kill(ctx, i)
}

// restartFailed restarts a master if it has exited, which it may do only for the given reason.
func (m *simMasters) restartFailed(ctx context.Context, i int, why error) {
	if err := m.s.cl.runningMaster(i).Err(); errors.Is(err, why) {
		m.kill(ctx, i)
	} else {
		m.s.must(err)
	}
}

// fullDisk fills a disk nearly, and possibly completely once its master has had time to step down.
func (m *simMasters) fullDisk(ctx context.Context, i int) {
	m.awaitWhole(ctx)
	m.machines[i].free.Store(100 * dfs.MiB)
	if m.wait(2000, 5000) && m.s.cl.leader() != i {
		m.machines[i].free.Store(0)
		m.wait(100, 3000)
	}
	m.machines[i].free.Store(roomy)
	time.Sleep(2 * time.Second) // until it has seen that
	m.restartFailed(ctx, i, dfserr.ErrNoSpace)
}

func (m *simMasters) slowDisk(ctx context.Context, i int) {
	takes := []time.Duration{20 * time.Millisecond, 400 * time.Millisecond, 3 * time.Second}[m.rng.IntN(3)]
	m.machines[i].syncTakes.Store(int64(takes))
	m.wait(1000, 8000)
	m.machines[i].syncTakes.Store(0)
	time.Sleep(takes + time.Millisecond)
	m.restartFailed(ctx, i, dfserr.ErrDiskFailed)
}

// failingDisk has one of the next writes and syncs fail, perhaps after it was carried out.
func (m *simMasters) failingDisk(ctx context.Context, i int) {
	fault := []vfstest.Fault{{}, {Short: true}, {Apply: true}}[m.rng.IntN(3)]
	m.machines[i].faults.FailNthOf(m.rng.IntN(10), func(op vfstest.Op) bool { return op.Kind.Mutates() }, fault)
	m.wait(500, 4000)
	m.powerCut(ctx, i)
}

// lyingDisk makes a disk acknowledge syncs of entries that a power failure then loses. A master
// that detects this refuses to start, and is replaced.
func (m *simMasters) lyingDisk(ctx context.Context, i int) {
	m.awaitWhole(ctx)
	m.machines[i].faults.SetFaults(func(op vfstest.Op) *vfstest.Fault {
		if op.Kind == vfstest.OpSync && path.Ext(op.Name) == ".log" {
			return &vfstest.Fault{Lie: true}
		}
		return nil
	})
	m.wait(100, 3000)
	m.switchOff(i)
	m.s.must(m.admin.Chmod(ctx, "/", 0o777)) // the others have gone on
	if err := m.s.cl.startMaster(ctx, i); errors.Is(err, dfserr.ErrCorrupt) {
		m.renew(ctx, i)
	} else {
		m.s.must(err)
	}
}

// lead tries once to transfer leadership to a master. Other faults may prevent it.
func (m *simMasters) lead(ctx context.Context, i int) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	err := m.admin.Admin().TransferLeadership(ctx, m.s.cl.Masters()[i])
	m.s.trace.note("master %d is to lead: refused: %v, failed: %v", i, errors.Is(err, client.ErrRefused), unlessRefused(err) != nil)
}

func (m *simMasters) handOver(ctx context.Context, i int) { m.lead(ctx, (i+1)%len(m.machines)) }

// leaveAndJoin removes a master that runs, so that one vote is left, and has a new one join later.
func (m *simMasters) leaveAndJoin(ctx context.Context, i int) {
	m.awaitWhole(ctx)
	m.losses.Add(1)
	m.remove(ctx, i)
	m.wait(100, 8000)
	m.s.cl.killMaster(i)
	m.join(ctx, i)
}

// replace has a machine die for good.
func (m *simMasters) replace(ctx context.Context, i int) {
	m.awaitWhole(ctx)
	m.losses.Add(1)
	m.s.cl.killMaster(i)
	m.wait(100, 4000)
	m.renew(ctx, i)
}

// renew replaces a master that is down with a new one. The administrator may remove the old one
// first.
func (m *simMasters) renew(ctx context.Context, i int) {
	if m.rng.IntN(2) == 0 {
		m.remove(ctx, i)
	}
	m.join(ctx, i)
}

// remove retries until the master is no longer a member.
func (m *simMasters) remove(ctx context.Context, i int) {
	addr := m.s.cl.Masters()[i]
	m.await(ctx, "without "+addr, func(all []client.MasterInfo) bool {
		at := slices.IndexFunc(all, func(one client.MasterInfo) bool { return one.Addr == addr })
		switch {
		case at < 0:
			return true
		case all[at].Leads:
			m.handOver(ctx, i)
		default:
			err := m.admin.Admin().RemoveMaster(ctx, all[at].ID, client.RemoveMasterOptions{})
			m.s.must(unlessRefused(err)) // a refusal shows in the list
		}
		return false
	})
}

// join starts a master with an empty disk, perhaps twice, and waits for its vote.
func (m *simMasters) join(ctx context.Context, i int) {
	m.startEmpty(ctx, i)
	if m.rng.IntN(2) == 0 {
		time.Sleep(m.ms(0, 3000))
		m.powerCut(ctx, m.rng.IntN(len(m.machines)))
	}
	m.awaitWhole(ctx)
}

func (m *simMasters) startEmpty(ctx context.Context, i int) {
	m.machines[i].disk = vfstest.NewCrashable()
	m.s.must(m.s.cl.emptyMaster(i))
	m.s.must(m.s.cl.startMaster(ctx, i))
}

// awaitWhole waits until three masters vote and are reachable.
func (m *simMasters) awaitWhole(ctx context.Context) {
	m.await(ctx, "three that vote and are heard", func(all []client.MasterInfo) bool {
		return len(all) == len(m.machines) && !slices.ContainsFunc(all, func(one client.MasterInfo) bool {
			return !one.Votes || one.Full || one.Silent < 0 || one.Silent > time.Second || one.Behind > 10
		})
	})
}

// await asks for the list of masters until it is as wanted.
func (m *simMasters) await(ctx context.Context, what string, is func([]client.MasterInfo) bool) {
	for deadline := time.Now().Add(5 * time.Minute); ; time.Sleep(500 * time.Millisecond) {
		all, err := m.admin.Admin().Masters(ctx)
		m.s.must(err)
		if is(all) {
			return
		}
		for i := range m.machines {
			if one := m.s.cl.runningMaster(i); one != nil && !errors.Is(one.Err(), dfserr.ErrServerConflict) { // a removed master has exited
				m.s.must(one.Err())
			}
		}
		if time.Now().After(deadline) {
			m.s.must(fmt.Errorf("after 5 minutes the masters are not %s: %+v", what, all))
		}
	}
}

// check verifies, after all faults have healed, that each master runs, has the same state as the
// others, and can lead.
func (m *simMasters) check(ctx context.Context) {
	m.dial(ctx)
	defer m.admin.Close()
	m.awaitWhole(ctx)
	for i, addr := range m.s.cl.Masters() {
		m.await(ctx, "led by "+addr, func(all []client.MasterInfo) bool {
			if at := slices.IndexFunc(all, func(one client.MasterInfo) bool { return one.Differs }); at >= 0 {
				m.s.must(fmt.Errorf("the state of master %s differs", all[at].Addr))
			}
			m.lead(ctx, i)
			return m.s.cl.leader() == i
		})
		m.s.must(m.admin.Mkdir(ctx, fmt.Sprint("/led-by-", i), 0o755))
	}
}
