package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"dfs/internal/race"
	"dfs/internal/suite"
)

// firstMaster is the state of the first master when a procedure begins.
type firstMaster string

const (
	leading   firstMaster = "leading"
	following firstMaster = "following"
	off       firstMaster = "off"
)

// runbook runs one procedure on a new cluster. By default it types the commands on h2, where root
// has never logged in.
type runbook struct {
	*trio
	first firstMaster
}

// TestRunbook types the procedures of docs/admin.
func TestRunbook(t *testing.T) {
	suite.Long(t)
	for _, p := range []struct {
		name   string
		spares int
		usual  firstMaster // the soak tier tries the others too
		run    func(*runbook)
	}{
		{"clone the cluster", 3, following, (*runbook).clone},
		{"restore with three masters", 0, following, (*runbook).restore},
		{"two of three masters are gone", 0, off, (*runbook).salvage},
		{"administer", 1, off, (*runbook).administer},
		{"get files back from snapshots", 0, following, (*runbook).getFilesBack},
		{"manage users", 1, following, (*runbook).manageUsers},
		{"hand the lead over", 0, leading, (*runbook).handOver},
		{"replace a disk", 0, following, (*runbook).replaceDisk},
		{"give up a chunk of a snapshot", 0, following, (*runbook).giveUpChunk},
		{"add and drain a chunkserver", 1, following, (*runbook).addAndDrain},
		{"replace a machine", 1, leading, (*runbook).replaceMachine},
		{"replace the first master", 0, off, (*runbook).replaceFirstMaster},
		{"back to one master and to three", 0, following, (*runbook).shrinkAndGrow},
		{"move one master", 0, leading, (*runbook).moveOne},
		{"move all masters", 0, following, (*runbook).moveAll},
		{"restart one by one", 0, leading, (*runbook).rollingRestart},
	} {
		for _, first := range suite.Effort([]firstMaster{p.usual}, []firstMaster{leading, following, off}) {
			t.Run(fmt.Sprintf("%s/first master %s", p.name, first), func(t *testing.T) {
				if p.name != "restore with three masters" && p.name != "replace a disk" {
					suite.Later(t)
				}
				if !race.Enabled { // with the detector, three clusters starve each other on two cores
					t.Parallel()
				}
				r := &runbook{newTrio(t, p.spares), first}
				r.position()
				p.run(r)
				r.check()
			})
		}
	}
}

func (r *runbook) position() {
	switch r.first {
	case leading:
		r.lead(r.h1)
	case following:
		r.lead(r.h2)
	case off:
		r.lead(r.h1)
		powerOff(r.h1)
		r.h2.leaderAmong(r.h2, r.h3)
	}
}

// lead makes a master the leader. On a busy machine a transfer may time out.
func (r *runbook) lead(h *host) {
	r.t.Helper()
	r.h2.awaitOutput("dfs admin masters lead "+h.addr, "")
}

// firstIsBack switches the first machine on, if it is off, for a step that needs all three.
func (r *runbook) firstIsBack() {
	r.t.Helper()
	if r.first == off {
		powerOn(r.h1)
		r.first = following
	}
	r.h2.awaitMasters(r.machines()...)
}

// running returns how many of the three machines are on.
func (r *runbook) running() int {
	if r.first == off {
		return 2
	}
	return 3
}

func (r *runbook) administer() {
	for _, h := range []*host{r.h2, r.h3} {
		h.must("dfs admin backup " + h.path("backup"))
		h.must("dfs admin settings set dead_after=2m")
		h.must("dfs admin report")
		h.awaitOutput("dfs admin fsck /", "HEALTHY")
	}
	members := r.h2.must("dfs admin members")
	for _, m := range awaitRows(r.h2, "dfs admin masters", func([]masterRow) bool { return true }) {
		if !strings.Contains(members, m.ID) {
			r.t.Errorf("master %s is no member:\n%s", m.ID, members)
		}
	}

	// A new machine can join with the printed command, and through any running master.
	newcomer := r.spares[0]
	newcomer.login(r.h3)
	newcomer.hasFiles(r.files)
	line := strings.Fields(lineOf(r.t, r.h2.must("dfs admin token admin second"), "dfs login"))
	newcomer.must("dfs login " + r.h3.addr + " " + line[3])
	newcomer.must("dfs admin backup " + newcomer.path("backup"))

	// A login also works at a master address that it has not seen before.
	r.h3.addAddress(higherAddress(r.h3.addr))
	r.user.must("dfs ls --masters " + higherAddress(r.h3.addr).Addr().String() + " /")

	// A client login of root on a master's machine does not remove root's administrative access.
	r.h3.login(r.h2)
	r.h3.must("dfs admin settings reset dead_after")

	r.scrape()
}

// scrape opens a chunkserver's metrics to the network, and fetches them from another machine.
func (r *runbook) scrape() {
	r.h3.configure("chunkserver", "http_listen", "0.0.0.0:7490")
	r.h3.server("chunkserver").stop()
	r.h3.forget("chunkserver")
	r.h3.joinAs("chunkserver", r.h2, "--keep-config") // as after an expulsion
	r.h2.awaitChunkservers(r.running())
	for path, want := range map[string]string{"/metrics": "200 OK", "/healthz": "200 OK", "/debug/pprof/": "404 Not Found"} {
		r.fetch(r.h3.addr+":7490", path, want)
	}
}

// fetch waits until an HTTP request from the user's machine gets a status.
func (r *runbook) fetch(addr, path, want string) {
	eventually(r.t, func() (failed error) {
		inside(r.t, r.user.ns, func() error {
			conn, err := net.Dial("tcp", addr)
			if failed = err; err != nil {
				return nil
			}
			_, _ = io.WriteString(conn, "GET "+path+" HTTP/1.0\r\n\r\n") // the response shows whether it arrived
			resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if failed = err; err == nil && resp.Status != want {
				failed = fmt.Errorf("%s: %s, want %s", path, resp.Status, want)
			}
			return conn.Close()
		})
		return failed
	})
}

// handOver also tries to transfer leadership to masters that cannot take over.
func (r *runbook) handOver() {
	if r.first == off {
		r.h2.refused("dfs admin masters lead "+r.h1.addr, "is unreachable")
		r.check()
	}
	r.firstIsBack()
	r.lead(r.h2)
	for _, fault := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGKILL} {
		d := r.h3.server("master")
		if err := d.cmd.Process.Signal(fault); err != nil {
			r.t.Fatal(err)
		}
		r.h2.refused("dfs admin masters lead "+r.h3.addr, "is unreachable")
		r.check()
		_ = d.end(syscall.SIGKILL) // the error only reports the kill
		d.start()
		r.h2.awaitMasters(r.machines()...)
	}
	r.lead(r.h3)
	r.h2.leaderAmong(r.h3)
}

func (r *runbook) replaceDisk() {
	r.h3.server("chunkserver").stop()
	r.h3.remove("var/chunks")
	r.h3.server("chunkserver").start()
	r.h2.awaitChunkservers(r.running())
	r.firstIsBack()
	r.h2.awaitReplicas()
}

// giveUpChunk loses the only replica of a deleted file that a snapshot has, and follows the advice.
func (r *runbook) giveUpChunk() {
	r.firstIsBack()
	r.h2.awaitChunkservers(3)
	if err := os.WriteFile(r.user.path("scratch"), []byte(content(1)), 0o666); err != nil {
		r.t.Fatal(err)
	}
	r.user.must("dfs mkdir /p")
	r.user.must("dfs -D dfs.replication=1 put " + r.user.path("scratch") + " /p/lost")
	r.user.must("dfs put " + r.user.path("scratch") + " /p/kept")
	replicas := r.user.must("dfs fileinfo /p/lost")
	r.h2.must("dfs snapshot create /p s")
	r.user.must("dfs rm /p/lost /p/kept")
	for _, h := range r.machines() {
		if strings.Contains(replicas, h.addr+":") {
			h.server("chunkserver").stop()
			h.remove("var/chunks")
			h.server("chunkserver").start()
		}
	}
	eventually(r.t, func() error {
		out, _ := r.h2.typed("dfs admin fsck /")
		_, advice, found := strings.Cut(out, "keep the rest of the snapshots: ")
		if !found {
			return fmt.Errorf("fsck prints %s", out)
		}
		advice, _, _ = strings.Cut(advice, "\n")
		_, err := r.h2.typed(advice)
		return err
	})
	r.h2.awaitReplicas()
	eventually(r.t, func() error { // it still warns that the backups share the master's disk
		if out, _ := r.h2.typed("dfs admin health"); !strings.HasPrefix(out, "WARNING") {
			return fmt.Errorf("health prints %s", out)
		}
		return nil
	})
	r.h2.awaitOutput("dfs admin fsck /", "was given up")
	r.user.refused("dfs cat /p/.snapshot/s/lost", "accepted the loss")
	if r.user.must("dfs cat /p/.snapshot/s/kept") != content(1) {
		r.t.Error("the snapshot's other file has changed")
	}
}

func (r *runbook) addAndDrain() {
	added := r.spares[0]
	added.joinAs("chunkserver", r.h2)
	r.h2.awaitChunkservers(r.running() + 1)
	r.h2.must("dfs admin rebalance --plan")
	r.firstIsBack()
	r.h2.awaitChunkservers(4)
	r.h2.awaitOutput("dfs admin drain "+r.h3.addr, "")
	r.h2.awaitOutput("dfs admin report", "done")
	r.h2.must("dfs admin settings set dead_after=10s")
	r.h3.retire("chunkserver")
	r.h2.awaitOutput("dfs admin forget "+r.h3.addr, "")
	r.h2.awaitReplicas()
}

// replaceMachine has a new machine replace the first one, as master and as chunkserver.
func (r *runbook) replaceMachine() {
	r.h2.must("dfs admin settings set dead_after=10s")
	powerOff(r.h1)
	r.h2.awaitOutput("dfs admin servers", "dead")
	next := r.spares[0]
	const copyConfig = `mkdir -p "$1"/etc && for f in master chunkserver; do sed "s|$0|$1|g" "$0"/etc/$f.toml >"$1"/etc/$f.toml; done`
	if out, err := exec.Command("sh", "-ec", copyConfig, r.h2.dir, next.dir).CombinedOutput(); err != nil {
		r.t.Fatalf("copying the configuration: %v %s", err, out)
	}
	next.customize()
	next.configure("master", "backup_dir", next.path("not/yet/there"))
	next.joinAs("master", r.h2, "--keep-config", "--replace", r.h1.addr)
	r.isCustomized(next)
	if _, err := os.Stat(next.path("not/yet/there")); err != nil {
		r.t.Errorf("the join has not created a directory that the kept configuration names: %v", err)
	}
	r.h2.awaitOutput("dfs admin masters replace "+r.h1.addr, "")
	r.h2.awaitMasters(next, r.h2, r.h3)
	if all := r.h2.awaitChunkservers(3); len(all) != 3 {
		r.t.Errorf("the old chunkserver is still listed: %+v", all)
	}
	r.h2.awaitReplicas()
}

func (r *runbook) replaceFirstMaster() {
	old := r.h2.must("dfs admin members")
	r.h1.customize()
	r.h1.wipeMaster()
	if r.first == off {
		powerOn(r.h1)
	}
	r.h1.joinAs("master", r.h1, "--keep-config") // its login from 'dfs init' knows only this machine
	all := r.h1.awaitMasters(r.machines()...)
	r.isCustomized(r.h1)
	members := r.h2.must("dfs admin members")
	if strings.Count(members, "master  ") != 3 || strings.Contains(old, all[slices.IndexFunc(all, func(m masterRow) bool { return m.isAt(r.h1) })].ID) {
		r.t.Errorf("the members are not the three masters that there are:\n%s", members)
	}
}

// shrinkAndGrow shrinks the cluster to a master that is not the leader, and grows it again.
func (r *runbook) shrinkAndGrow() {
	leader := r.h2.leaderAmong(r.machines()...)
	others := slices.DeleteFunc(r.machines(), func(h *host) bool { return h == leader })
	third, keep := others[0], others[1] // a first master that is off goes first
	keep.must("dfs admin masters remove " + third.addr)
	third.retire("master")
	awaitRows(keep, "dfs admin masters", func(all []masterRow) bool {
		return slices.ContainsFunc(all, func(m masterRow) bool { return m.isAt(keep) && !m.Votes })
	})
	keep.awaitOutput("dfs admin masters lead "+keep.addr, "")
	keep.must("dfs admin masters remove " + leader.addr)
	leader.retire("master")
	if r.first == off {
		powerOn(r.h1)
	}
	keep.server("master").stop()
	keep.server("master").start()
	keep.awaitMasters(keep)
	if out, _ := keep.typed("dfs admin health"); !strings.Contains(out, "only one master is left") {
		r.t.Errorf("health says %q", out)
	}
	r.check()
	third.joinAs("master", keep)
	leader.joinAs("master", keep)
	keep.awaitMasters(r.machines()...)
}

// moveOne changes one master's address. That needs no command, whether there is a leader or the
// first master is off and there is none.
func (r *runbook) moveOne() {
	moving := r.h3
	if r.first == leading {
		moving = r.h1
	}
	powerOff(moving)
	moving.renumber()
	powerOn(moving)
	awaitRows(r.h2, "dfs admin masters", func(all []masterRow) bool {
		return slices.ContainsFunc(all, func(m masterRow) bool { return m.isAt(moving) })
	})
	r.firstIsBack()
	r.lead(moving)
	r.h2.awaitChunkservers(3)
}

func (r *runbook) moveAll() {
	r.mount.stop()
	powerOff(r.machines()...)
	for _, h := range r.machines() {
		h.renumber()
	}
	for _, h := range append(r.machines(), r.user) {
		h.must("dfs relocate " + addresses(r.machines()...))
	}
	powerOn(r.h2, r.h3)
	if r.first != off {
		powerOn(r.h1)
	}
	r.h2.leaderAmong(r.machines()...)
	r.firstIsBack()
	r.h1.awaitChunkservers(3)
	r.mount.start()
	r.mount.await()
}

// clone starts clones beside the original: first by mistake, then as the manual says.
func (r *runbook) clone() {
	clones := r.spares
	for _, h := range r.machines() { // simultaneous snapshots of virtual machines
		h.signal(syscall.SIGSTOP)
	}
	for i, h := range r.machines() {
		clones[i].cloneOf(h)
	}
	for _, h := range r.machines() {
		h.signal(syscall.SIGCONT)
	}
	r.h2.awaitChunkservers(r.running())
	for _, h := range clones {
		for _, role := range []string{"master", "chunkserver"} {
			h.configure(role, "masters", strings.Split(addresses(clones...), ","))
		}
	}
	mistaken := clones[1:] // the clone of a machine that is off would be that machine, moved
	for _, h := range mistaken {
		h.startServers()
	}
	r.lead(r.h3) // the cloned chunkservers compete at an election
	for _, h := range mistaken {
		h.server("master").awaitLog("master has failed")
		if specified := h.server("master").logText(); strings.Contains(specified, "election won") || !strings.Contains(specified, "dfs relocate") {
			r.t.Errorf("the clone on %s has led, or does not name the way out", h.addr)
		}
		powerOff(h)
		h.plug()
		h.servers = nil
	}
	r.originalIsIntact()

	for _, h := range clones {
		h.must("dfs relocate " + addresses(clones...))
		h.startServers()
	}
	clones[0].awaitMasters(clones...)
	clones[1].awaitChunkservers(3)
	clones[0].hasFiles(1)
	for i, h := range clones {
		h.must(fmt.Sprint("dfs mkdir /clone", i))
	}
	clones[2].must("dfs appendToFile " + clones[2].file("more", content(0)) + " /check1")
	r.user.awaitOutput("dfs ls --masters "+clones[1].addr+" /", "/clone2")
	if names := r.user.must("dfs ls /"); strings.Contains(names, "clone") {
		r.t.Errorf("the original has the clone's names:\n%s", names)
	}
	r.originalIsIntact()
}

// originalIsIntact checks that no clone has taken the place of a server.
func (r *runbook) originalIsIntact() {
	r.t.Helper()
	known := r.h2.must("dfs admin masters") + r.h2.must("dfs admin servers")
	for _, h := range r.spares {
		if strings.Contains(known, h.addr+":") {
			r.t.Errorf("the clone on %s belongs to the original:\n%s", h.addr, known)
		}
	}
	r.check()
}

// restore loses all three masters' disks, and first makes the mistake of restoring each.
func (r *runbook) restore() {
	intact := r.furnish(r.user)
	backup := r.h2.path("backup")
	r.h2.must("dfs admin backup " + backup)
	for _, h := range r.machines() {
		h.customize()
		_ = h.server("master").end(syscall.SIGKILL) // the error only reports the kill
		h.remove("var/master")
	}
	r.h1.wipeMaster()
	for _, h := range []*host{r.h2, r.h3} {
		if out := h.must("dfs admin restore --config " + h.path("etc/master.toml") + " " + backup); !strings.Contains(out, "do not restore or start them") {
			r.t.Errorf("restore says %q", out)
		}
	}
	_ = r.h1.server("chunkserver").end(syscall.SIGKILL) // so that neither master can finish
	r.h2.server("master").start()
	r.h3.server("master").start()
	r.h2.server("master").awaitLog("restore only one master")
	r.h3.wipeMaster()
	powerOn(r.h1)
	r.h2.awaitMasters(r.h2)
	r.check()
	r.h1.joinAs("master", r.h2, "--keep-config")
	r.h3.joinAs("master", r.h2, "--keep-config")
	r.h2.awaitMasters(r.machines()...)
	for _, h := range r.machines() {
		r.isCustomized(h)
	}
	intact()
}

// salvage loses two machines with their chunkservers, and gets new ones at the same addresses.
func (r *runbook) salvage() {
	var gone []string
	for _, s := range r.h2.awaitChunkservers(r.running()) {
		if !strings.HasPrefix(s.Address, r.h2.addr+":") {
			gone = append(gone, s.ID)
		}
	}
	powerOff(r.h1, r.h3)
	last := r.h2.server("master")
	last.awaitLog("waiting for a second master")
	logged := strings.Count(last.logText(), "\n")
	r.user.refused("dfs ls /", "Reachable, but not the leader: "+r.h2.addr, "Unreachable: ", r.h1.addr, "start a missing one")
	r.h2.refused("dfs admin health", "UNKNOWN", "Unreachable: ", r.h3.addr)
	if more := strings.Count(last.logText(), "\n") - logged; more > 10 {
		r.t.Errorf("the last master has logged %d lines while it waited", more)
	}

	last.stop()
	config, backup := " --config "+r.h2.path("etc/master.toml")+" ", r.h2.path("salvaged")
	r.h2.must("dfs admin salvage" + config + backup)
	r.h2.remove("var/master")
	r.h2.must("dfs admin restore --without " + strings.Join(gone, ",") + config + backup)
	last.start()
	r.h2.awaitMasters(r.h2)
	for _, h := range []*host{r.h1, r.h3} {
		h.retire("master")
		h.retire("chunkserver")
		h.plug()
		h.joinAs("master", r.h2)
	}
	r.h2.awaitMasters(r.machines()...)
	r.h2.awaitChunkservers(3)
	r.h2.must("dfs admin settings set dead_after=10s")
	for _, id := range gone {
		r.h2.awaitOutput("dfs admin servers", id)
		r.h2.awaitOutput("dfs admin forget "+id, "")
	}
	r.h2.awaitReplicas()
}

// rollingRestart is the procedure of an upgrade, under load.
func (r *runbook) rollingRestart() {
	load := beginWorkload(r.mount)
	load.awaitProgress()
	r.firstIsBack()
	for _, role := range []string{"master", "chunkserver"} {
		for _, h := range r.machines() {
			h.server(role).stop()
			h.server(role).start()
			r.h2.awaitMasters(r.machines()...)
			r.h2.awaitChunkservers(3)
			load.awaitProgress()
		}
	}
	r.h2.awaitOutput("dfs admin masters lead", "")
	load.end()
}
