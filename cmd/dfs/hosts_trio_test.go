package main

import (
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// trio is the cluster of docs/getting-started/cluster.md, made by the commands of that page: three
// machines that each run a master and a chunkserver, with TLS.
type trio struct {
	t          *testing.T
	h1, h2, h3 *host   // h1 has run 'dfs init'
	user       *host   // has a client's login and a mount
	spares     []*host // empty machines
	mount      *hostMount
	files      int // the number of files that check has written
}

func newTrio(t *testing.T, spares int) *trio { return newTrioOn(t, ipv4, spares) }

func newTrioOn(t *testing.T, network string, spares int) *trio {
	hosts := newHosts(t, 4+spares, network)
	c := &trio{t: t, h1: hosts[0], h2: hosts[1], h3: hosts[2], user: hosts[3], spares: hosts[4:]}
	specified := c.h1.must("dfs init", c.h1.dirs()...)
	c.h1.daemon(lineOf(t, specified, "dfs master"))
	c.h1.daemon(lineOf(t, specified, "dfs chunkserver"))
	c.user.loginWhenUp(c.h1) // before the others join: the login knows the first master only
	for line := range strings.Lines(specified) {
		if strings.Contains(line, "dfs1-master-") {
			c.h2.join(strings.TrimSpace(line))
			c.h3.join(strings.TrimSpace(line))
		}
	}
	c.h1.awaitMasters(c.machines()...)
	c.h1.awaitChunkservers(3)
	c.mount = c.user.mount()
	c.check()
	return c
}

func (c *trio) machines() []*host { return []*host{c.h1, c.h2, c.h3} }

// content is what check writes into its n-th file: enough for a chunk.
func content(n int) string { return strings.Repeat(fmt.Sprintf("file %04d\n", n), 10_000) }

// check writes one more file through the mount, and reads all of them with the shell, which caches
// nothing.
func (c *trio) check() {
	c.t.Helper()
	c.files++
	path := filepath.Join(c.mount.dir, fmt.Sprint("check", c.files))
	f, err := os.Create(path)
	if err == nil {
		_, err = f.WriteString(content(c.files))
	}
	if err == nil {
		err = f.Sync()
	}
	if err != nil || f.Close() != nil {
		c.t.Fatalf("writing %s: %v", path, err)
	}
	c.user.hasFiles(c.files)
}

// hasFiles reads the first n files of trio.check.
func (h *host) hasFiles(n int) {
	h.t.Helper()
	for i := 1; i <= n; i++ {
		if got := h.must(fmt.Sprint("dfs cat /check", i)); got != content(i) {
			h.t.Errorf("/check%d has %d bytes, and not what was written", i, len(got))
		}
	}
}

// loginWhenUp is login at a master that has just been started.
func (h *host) loginWhenUp(master *host) {
	h.t.Helper()
	master.awaitMasters(master)
	h.login(master)
}

// masterRow is a line of 'dfs admin masters --json'.
type masterRow struct {
	ID, Address           string
	Leads, Votes, Differs bool
	Behind                int
	Silent                float64 `json:"silent_seconds"`
	StateIndex            uint64  `json:"state_index"`
	StateHash             string  `json:"state_hash"`
}

func (m masterRow) isAt(h *host) bool { return m.Address == net.JoinHostPort(h.addr, "7400") }

// rows runs a command that prints one JSON object per line.
func rows[R any](h *host, line string) (all []R, err error) {
	out, err := h.typed(line + " --json")
	for text := range strings.Lines(out) {
		var row R
		if err == nil {
			err = json.Unmarshal([]byte(text), &row)
		}
		all = append(all, row)
	}
	return all, err
}

// awaitRows repeats such a command until its output is as wanted, and returns that.
func awaitRows[R any](h *host, line string, wanted func([]R) bool) (all []R) {
	h.t.Helper()
	eventually(h.t, func() (err error) {
		if all, err = rows[R](h, line); err == nil && !wanted(all) {
			err = fmt.Errorf("%s still says %+v", line, all)
		}
		return err
	})
	return all
}

// awaitMasters waits until the cluster has masters on exactly these hosts, all voting and up to
// date.
func (h *host) awaitMasters(at ...*host) []masterRow {
	h.t.Helper()
	return awaitRows(h, "dfs admin masters", func(all []masterRow) bool { return upToDate(all, at) })
}

func upToDate(all []masterRow, at []*host) bool {
	return len(all) == len(at) && !slices.ContainsFunc(at, func(m *host) bool {
		return !slices.ContainsFunc(all, func(r masterRow) bool {
			return r.isAt(m) && r.Votes && r.Behind < 100 && r.Silent >= 0 && r.Silent < 0.5
		})
	})
}

// leaderAmong returns the host whose master leads.
func (h *host) leaderAmong(hosts ...*host) (leader *host) {
	h.t.Helper()
	awaitRows(h, "dfs admin masters", func(all []masterRow) bool {
		i := slices.IndexFunc(hosts, func(m *host) bool {
			return slices.ContainsFunc(all, func(r masterRow) bool { return r.Leads && r.isAt(m) })
		})
		leader = hosts[max(0, i)]
		return i >= 0
	})
	return leader
}

// serverRow is a line of 'dfs admin servers --json'.
type serverRow struct {
	ID, Address, State string
}

// awaitChunkservers waits until exactly n are live.
func (h *host) awaitChunkservers(n int) []serverRow {
	h.t.Helper()
	return awaitRows(h, "dfs admin servers", func(all []serverRow) bool {
		return len(slices.DeleteFunc(slices.Clone(all), func(s serverRow) bool { return s.State != "live" })) == n
	})
}

// awaitOutput repeats a command until it succeeds and prints a text.
func (h *host) awaitOutput(line, text string) {
	h.t.Helper()
	eventually(h.t, func() error {
		out, err := h.typed(line)
		if err != nil || !strings.Contains(out, text) {
			return fmt.Errorf("%s does not say %q: %v\n%s", line, text, err, out)
		}
		return nil
	})
}

// awaitReplicas waits until every chunk has all its replicas.
func (h *host) awaitReplicas() {
	h.t.Helper()
	h.awaitOutput("dfs fsck /", "Under-replicated blocks:\t0 ")
}

// refused runs a command that must fail, with all the given words in its message.
func (h *host) refused(line string, words ...string) {
	h.t.Helper()
	out, err := h.typed(line)
	if err == nil {
		h.t.Fatalf("%s has succeeded:\n%s", line, out)
	}
	for _, w := range words {
		if !strings.Contains(out+err.Error(), w) {
			h.t.Errorf("the failure does not say %q: %v %s", w, err, out)
		}
	}
}

// server returns the host's master or chunkserver.
func (h *host) server(role string) *hostDaemon {
	h.t.Helper()
	for _, d := range h.servers {
		if strings.HasPrefix(d.line, "dfs "+role) {
			return d
		}
	}
	h.t.Fatalf("%s runs no %s", h.addr, role)
	return nil
}

// stop ends a server as systemctl stop does.
func (d *hostDaemon) stop() {
	d.host.t.Helper()
	if err := d.end(syscall.SIGTERM); err != nil {
		d.host.t.Fatalf("stopping %s: %v", d.line, err)
	}
}

// awaitLog waits until the server has logged a text.
func (d *hostDaemon) awaitLog(text string) {
	d.host.t.Helper()
	eventually(d.host.t, func() error {
		if !strings.Contains(d.logText(), text) {
			return fmt.Errorf("%s on %s has not logged %q", d.line, d.host.addr, text)
		}
		return nil
	})
}

// signal sends a signal to all servers of the host that run.
func (h *host) signal(s syscall.Signal) {
	h.t.Helper()
	for _, d := range h.servers {
		if d.cmd != nil {
			if err := d.cmd.Process.Signal(s); err != nil {
				h.t.Errorf("%s: %v", d.line, err)
			}
		}
	}
}

// path returns a file of the host, whose /etc/dfs is "etc" and whose /var/lib/dfs is "var".
func (h *host) path(name string) string { return filepath.Join(h.dir, name) }

// remove deletes files and directories of the host.
func (h *host) remove(names ...string) {
	h.t.Helper()
	for _, name := range names {
		if err := os.RemoveAll(h.path(name)); err != nil {
			h.t.Fatal(err)
		}
	}
}

// forget kills a server, which powerOn then does not start again.
func (h *host) forget(role string) {
	h.t.Helper()
	d := h.server(role)
	_ = d.end(syscall.SIGKILL) // the error only reports the kill
	h.servers = slices.DeleteFunc(h.servers, func(other *hostDaemon) bool { return other == d })
}

// retire kills a server permanently, and removes its configuration and data.
func (h *host) retire(role string) {
	h.t.Helper()
	h.forget(role)
	h.remove("etc/"+role+".toml", "var/tls/"+role, "var/"+map[string]string{"master": "master", "chunkserver": "chunks"}[role])
}

// joinAs runs on this host the command that 'dfs admin token ROLE' prints on admin, and starts the
// servers.
func (h *host) joinAs(role string, admin *host, options ...string) {
	h.t.Helper()
	specified := h.must(lineOf(h.t, admin.must("dfs admin token "+role), "dfs join"), append(h.dirs(), options...)...)
	for line := range strings.Lines(specified) {
		if strings.HasPrefix(line, "  dfs ") {
			h.daemon(strings.TrimSpace(line))
		}
	}
}

// higherAddress returns the address that is 100 higher, which no host has.
func higherAddress(addr string) netip.Prefix {
	to := netip.MustParseAddr(addr).As4()
	to[3] += 100
	return netip.PrefixFrom(netip.AddrFrom4(to), 24)
}

// renumber moves the host to its higherAddress.
func (h *host) renumber() {
	h.changeAddress(netip.MustParsePrefix(h.addr+"/24"), higherAddress(h.addr))
}

// cloneOf gives this host the disk of another, which is frozen or off.
func (h *host) cloneOf(original *host) {
	h.t.Helper()
	const script = `cp -a --sparse=always "$0"/etc "$0"/var "$1" && sed -i "s|$0|$1|g" "$1"/etc/*.toml && { [ ! -e "$0"/config ] || cp -a "$0"/config "$1"; }`
	out, err := exec.Command("sh", "-c", script, original.dir, h.dir).CombinedOutput()
	if err != nil {
		h.t.Fatalf("cloning: %v %s", err, out)
	}
}

// startServers starts the master and the chunkserver of a clone.
func (h *host) startServers() {
	h.t.Helper()
	for _, role := range []string{"master", "chunkserver"} {
		h.daemon("dfs " + role + " --config " + h.path("etc/"+role+".toml"))
	}
}

// addresses lists hosts as a command takes them.
func addresses(hosts ...*host) string {
	var all []string
	for _, h := range hosts {
		all = append(all, h.addr)
	}
	return strings.Join(all, ",")
}

// sameState makes the masters hash their states once more, and compares the hashes. No master may
// ever have found a difference.
func (c *trio) sameState() {
	c.t.Helper()
	before := uint64(0)
	for _, m := range c.h2.awaitMasters(c.machines()...) {
		before = max(before, m.StateIndex)
	}
	dir, mkdir := fmt.Sprint("/hash", before), "dfs mkdir -p"
	for i := range 600 { // masters hash their states every 250 changes
		mkdir += fmt.Sprintf(" %s/%d", dir, i)
	}
	c.h2.must(mkdir)
	all := awaitRows(c.h2, "dfs admin masters", func(all []masterRow) bool {
		return !slices.ContainsFunc(all, func(m masterRow) bool { return m.StateIndex <= before || m.StateIndex != all[0].StateIndex })
	})
	if slices.ContainsFunc(all, func(m masterRow) bool { return m.Differs || m.StateHash == "" || m.StateHash != all[0].StateHash }) {
		c.t.Errorf("the masters' states differ: %+v", all)
	}
	for _, h := range c.machines() {
		if strings.Contains(h.server("master").logText(), "has diverged") {
			c.t.Errorf("the master on %s has reported a differing state", h.addr)
		}
	}
	c.t.Logf("all masters have state hash %s at index %d", all[0].StateHash, all[0].StateIndex)
}
