package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"dfs/internal/suite"
)

// sites types the commands of docs/admin/disaster-recovery.md, which it reads from that page.
type sites struct {
	t                *testing.T
	page             string
	primary, standby *host
}

func newSites(t *testing.T) *sites {
	hosts := newHosts(t, 2, ipv4)
	s := &sites{t: t, primary: hosts[0], standby: hosts[1]}
	for _, h := range hosts {
		h.env = append(h.env, "DFS_MASTER_MIN_REPLICAS=1")
		h.initCluster()
	}
	s.page = strings.NewReplacer("//primary", "//"+s.primary.addr, "//standby", "//"+s.standby.addr).
		Replace(string(must(os.ReadFile("../../docs/admin/disaster-recovery.md"))))
	s.primary.awaitChunkservers(1)
	s.standby.awaitChunkservers(1)
	return s
}

// follow types the commands of a section, and the logins that they print.
func (s *sites) follow(heading string) {
	s.t.Helper()
	_, section, _ := strings.Cut(s.page, "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	commands := regexp.MustCompile(`(?m)^ *(\w+)# (.*)`).FindAllStringSubmatch(section, -1)
	if len(commands) == 0 {
		s.t.Fatalf("%q has no commands", heading)
	}
	out := ""
	for _, c := range commands {
		switch h, line := map[string]*host{"primary": s.primary, "standby": s.standby}[c[1]], c[2]; {
		case strings.HasPrefix(line, "dfs login"):
			h.must(lineOf(s.t, out, "dfs login"))
		case strings.HasPrefix(line, "systemctl"):
			_, instance, _ := strings.Cut(strings.TrimSuffix(line, ".timer"), "@")
			h.must(strings.NewReplacer("/usr/bin/", "", " $OPTIONS", "", "%f", "/"+instance).Replace(unit(s.t, "mirror@", "ExecStart")))
		case strings.Contains(line, "/NAME/"): // the first scheduled snapshot that the listing has shown
			h.must(strings.Replace(line, "NAME", regexp.MustCompile(`\w+Z-1d`).FindString(out), 1))
		default:
			out = h.must(line)
		}
	}
}

func TestRunbookOfStandby(t *testing.T) {
	suite.Later(t)
	s := newSites(t)
	primary, standby := s.primary, s.standby
	add := func(h *host, name, text string) {
		h.must("dfs appendToFile " + h.file("text", text) + " /projects/" + name)
	}
	holds := func(h *host, name, want string) {
		t.Helper()
		if got := h.must("dfs cat /projects/" + name); got != want {
			t.Errorf("%s on %s has %d bytes, want %d", name, h.addr, len(got), len(want))
		}
	}
	round := func() { standby.must("dfs mirror run") }
	kept := func() string { // the newest snapshot of --adopt
		names := regexp.MustCompile(`before-adopt-\S+`).FindAllString(primary.must("dfs snapshot ls /projects"), -1)
		return ".snapshot/" + names[len(names)-1]
	}
	primary.must("dfs mkdir -p /projects/site")
	add(primary, "site/index", "index")
	add(primary, "orders.db", content(1))
	s.follow("Setting up a mirror")
	standby.refused("dfs mkdir /projects/new", "mirror")

	primary.must("dfs rm -r -skipTrash /projects/site /projects/orders.db")
	round()
	standby.refused("dfs undelete /projects/site", "sync")
	s.follow("Getting deleted files back")
	holds(primary, "site/index", "index")
	holds(primary, "orders.db", content(1))

	// Copying back after a restore destroyed the last write, which only the primary had.
	primary.must("dfs admin backup " + primary.path("backup"))
	add(primary, "orders.db", "2")
	add(primary, "after-backup", "new")
	round()
	add(primary, "orders.db", "3")
	primary.server("master").stop()
	primary.remove("var/master")
	primary.must("dfs admin restore --config " + primary.path("etc/master.toml") + " " + primary.path("backup"))
	primary.server("master").start()
	primary.awaitOutput("dfs snapshot create /projects", "")
	standby.refused("dfs mirror run", "restored")
	s.follow("Failing over")
	s.follow("Failing back")
	holds(primary, "after-backup", "new")
	holds(primary, kept()+"/orders.db", content(1)+"23")

	add(primary, "never-copied", "late")
	primary.unplug()
	s.follow("Failing over")
	add(standby, "site/index", " of the standby")
	round()

	primary.plug()
	s.follow("Failing back")
	holds(primary, kept()+"/never-copied", "late")
	primary.must("dfs mv /projects/site /projects/www")
	s.follow("Continuing a stopped mirror")
	holds(standby, "www/index", "index of the standby")
	standby.refused("dfs mkdir dfs://"+primary.addr+"/projects/new", "only")
	primary.refused("dfs mirror status /projects", "is not a mirror") // its snapshot would raise an alert

	// The login still has the snapshot of an earlier copy, as after the loss of a standby.
	standby.must("dfs mirror add dfs://" + primary.addr + "/projects /rebuilt")
	standby.must("dfs mirror run /rebuilt")
	standby.refused("dfs mirror run /rebuilt", "dfs snapshot rm")
}

// A mirror's login is confined and read-only, and must still learn which files the source has lost.
func TestRunbookOfOutdatedEntries(t *testing.T) {
	suite.Later(t)
	s := newSites(t)
	primary, standby := s.primary, s.standby
	primary.must("dfs mkdir -p /projects/tmp")
	s.follow("Setting up a mirror")
	primary.must("dfs put " + primary.file("text", content(1)) + " /projects/tmp/scratch")
	primary.must("dfs snapshot create /projects") // it syncs the file
	primary.server("chunkserver").stop()
	eventually(t, func() error { // A snapshot waits for the end of the server's write lease, which may outlast a round.
		_, err := primary.typed("dfs snapshot create /projects")
		return err
	})
	primary.must("dfs mkdir /projects/other")
	standby.refused("dfs mirror run", "Outdated: /projects/tmp/scratch")
	standby.must("dfs ls /projects/other")
	s.follow("Outdated entries")
	standby.must("dfs mirror status --strict")
}
