package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dfs/internal/suite"
)

// holdFault keeps a fault in place. It waits for no event: the duration is part of the fault.
func holdFault(d time.Duration) { <-time.After(d) }

// TestChaos freezes, kills and partitions one machine after another, and lets one master's disk run
// out of inodes. Meanwhile two mounts share an SQLite database, a log and a locked counter, of
// which an administrator takes snapshots. No call may fail, no write may be lost or duplicated, and
// each snapshot must be consistent and stay as it is.
func TestChaos(t *testing.T) {
	suite.Long(t)
	suite.Need(t, "sqlite3")
	t.Parallel()
	seed, length := suite.Seed(t), suite.Effort(45*time.Second, 5*time.Minute)
	rng := rand.New(rand.NewPCG(seed, 0))
	c := newTrio(t, 2)
	disk := c.newSmallDisk(c.h3)
	admin := c.spares[1]
	admin.must(lineOf(t, c.h2.must("dfs admin token admin "+admin.ns), "dfs login"))
	c.spares[0].login(c.h2)
	mounts := []*hostMount{c.mount, c.spares[0].mount()}
	runs(t, c.mount.dir, `mkdir data; cd data; echo 0 > counter; : > lines; sqlite3 db 'CREATE TABLE log(who, n); CREATE TABLE total(n); INSERT INTO total VALUES(0)'`)
	var loads []*workload
	for who, m := range mounts {
		l := newLabour(m)
		l.start("rows", fmt.Sprintf(`sqlite3 -cmd '.timeout 170000' data/db "BEGIN IMMEDIATE; INSERT INTO log VALUES(%d, $n); UPDATE total SET n = n + 1; COMMIT"; sleep 0.05`, who))
		l.start("lines", fmt.Sprintf(`echo %d $n >> data/lines; sleep 0.02`, who))
		l.start("counter", `flock data/counter sh -euc 'read -r c < data/counter; echo $((c+1)) 1<> data/counter'; sleep 0.02`)
		loads = append(loads, l)
	}

	snapshots := &snapshotter{t: t, admin: admin, loads: loads, rng: rand.New(rand.NewPCG(seed, 1))}
	stopSnapshots := snapshots.start()
	defer stopSnapshots()

	faults := 0
	for began := time.Now(); time.Since(began) < length; faults++ {
		victim := c.machines()[rng.IntN(3)]
		if rng.IntN(2) == 0 {
			victim = c.h2.leaderAmong(c.machines()...)
		}
		if faults%8 == 1 { // early, so that a short run has one too
			t.Logf("%s: %s", c.h3.addr, disk.runOutOfInodes(rng, length/4))
		} else {
			t.Logf("%s: %s", victim.addr, c.inject(victim, rng))
		}
		disk.awaitMasters()
		c.h2.awaitChunkservers(3)
		for _, l := range loads {
			l.awaitProgress()
		}
	}

	stopSnapshots()
	for _, l := range loads {
		l.stop()
	}
	disk.awaitMasters()
	c.mount.remount()
	snapshots.end()
	rows, counted, lines := 0, 0, strings.Split(runs(t, c.mount.dir, "cat data/lines"), "\n")
	for who, l := range loads {
		rows, counted = rows+len(l.all["rows"].done()), counted+len(l.all["counter"].done())
		stored := strings.Fields(runs(t, c.mount.dir, fmt.Sprintf("sqlite3 data/db 'SELECT n FROM log WHERE who = %d ORDER BY rowid'", who)))
		if want := l.all["rows"].done(); !slices.Equal(stored, want) {
			t.Errorf("mount %d has committed %d rows, and the database has %d", who, len(want), len(stored))
		}
		var appended []string
		for _, line := range lines {
			if n, ok := strings.CutPrefix(line, fmt.Sprint(who, " ")); ok {
				appended = append(appended, n)
			}
		}
		if want := l.all["lines"].done(); !slices.Equal(appended, want) {
			t.Errorf("mount %d has appended %d lines, and the file has %d", who, len(want), len(appended))
		}
	}
	if got, want := runs(t, c.mount.dir,
		"cd data; sqlite3 db 'PRAGMA integrity_check; SELECT n FROM total'; cat counter"), fmt.Sprintf("ok\n%d\n%d\n", rows, counted); got != want {
		t.Errorf("integrity, total and counter are %q, want %q", got, want)
	}
	t.Logf("%d faults, %d transactions, %d lines, %d locked increments", faults, rows, len(lines)-1, counted)
	t.Logf("%d shortages of inodes, after which the master exited %d times", disk.shortages, disk.exits)
	c.h2.awaitReplicas()
	c.sameState()
}

// inject applies a random fault to a machine, undoes it, and returns its description.
func (c *trio) inject(h *host, rng *rand.Rand) string {
	d := time.Duration(300+rng.IntN(5000)) * time.Millisecond
	switch rng.IntN(6) {
	case 0:
		h.signal(syscall.SIGSTOP)
		holdFault(d)
		h.signal(syscall.SIGCONT)
		return fmt.Sprint("frozen for ", d)
	case 1:
		h.unplug()
		holdFault(d)
		h.plug()
		return fmt.Sprint("cut off for ", d)
	case 2:
		powerOff(h)
		holdFault(d)
		powerOn(h)
		return fmt.Sprint("switched off for ", d)
	case 3:
		other := slices.DeleteFunc(c.machines(), func(o *host) bool { return o == h })[rng.IntN(2)]
		ip(c.t, "-n", h.ns, "route", "add", "blackhole", other.addr)
		holdFault(d)
		ip(c.t, "-n", h.ns, "route", "del", "blackhole", other.addr)
		return fmt.Sprintf("cut off from %s for %v", other.addr, d)
	case 4:
		_, err := c.h2.typed("dfs admin masters lead " + h.addr) // it may be refused
		return fmt.Sprint("given the lead: ", err)
	}
	server := h.servers[rng.IntN(len(h.servers))]
	_ = server.end(syscall.SIGKILL) // the error only reports the kill
	holdFault(d)
	server.start()
	return fmt.Sprintf("%s killed for %v", strings.Fields(server.line)[1], d)
}

// TestLeaderFrozen freezes the leader for longer than an election takes, while it has commands
// queued. A resumed leader used to store them under its successor's term.
func TestLeaderFrozen(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	t.Parallel()
	c := newTrio(t, 0)
	var stop atomic.Bool
	var changes atomic.Int64
	var wg sync.WaitGroup
	for i := range 16 {
		name := filepath.Join(c.mount.dir, fmt.Sprint("changed", i))
		if err := os.WriteFile(name, nil, 0o644); err != nil {
			t.Fatal(err)
		}
		wg.Go(func() {
			for mode := os.FileMode(0); !stop.Load(); mode++ {
				if err := os.Chmod(name, 0o600|mode&0o77); err != nil {
					t.Error(err)
					return
				}
				changes.Add(1)
			}
		})
	}
	end := sync.OnceFunc(func() { stop.Store(true); wg.Wait() })
	defer end()
	freezes := suite.Effort(10, 100)
	for range freezes {
		c.h2.awaitMasters(c.machines()...)
		leader := c.h2.leaderAmong(c.machines()...).server("master").cmd.Process
		if err := leader.Signal(syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		holdFault(1500 * time.Millisecond)
		if err := leader.Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
	}
	end()
	t.Logf("%d freezes under %d changes", freezes, changes.Load())
	c.sameState()
}
