package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"dfs/internal/suite"
)

// sites types the commands of docs/admin/disaster-recovery.md, which it reads from that page.
type sites struct {
	t                        *testing.T
	page                     string
	primary, standby, backup *host
}

func newSites(t *testing.T) *sites {
	suite.Need(t, "jq")
	hosts := newHosts(t, 3, ipv4)
	s := &sites{t: t, primary: hosts[0], standby: hosts[1], backup: hosts[2]}
	for _, h := range hosts[:2] {
		h.env = append(h.env, "DFS_MASTER_MIN_REPLICAS=1")
		h.initCluster()
	}
	s.page = strings.NewReplacer("//primary", "//"+s.primary.addr, "//standby", "//"+s.standby.addr, "/var/lib/prometheus/node-exporter", s.backup.dir).
		Replace(string(must(os.ReadFile("../../docs/admin/disaster-recovery.md"))))
	s.backup.file("bin/dfs-copy", regexp.MustCompile("#!/bin/sh[^`]*").FindString(s.page))
	s.backup.env = append(s.backup.env, "PATH="+s.backup.path("bin")+":"+os.Getenv("PATH"))
	if err := os.Symlink(must(os.Executable()), s.backup.path("bin/dfs")); err != nil {
		t.Fatal(err)
	}
	s.primary.awaitChunkservers(1)
	s.standby.awaitChunkservers(1)
	return s
}

// job runs the page's script.
func (s *sites) job(options string) error {
	shell := *s.backup
	shell.program = "sh"
	_, err := shell.typed("sh -eu bin/dfs-copy " + options)
	return err
}

func (s *sites) mustCopy(options string) {
	s.t.Helper()
	if err := s.job(options); err != nil {
		s.t.Fatal(err)
	}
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
	for _, c := range commands {
		h, line := map[string]*host{"primary": s.primary, "standby": s.standby, "backup": s.backup}[c[1]], c[2]
		if strings.Contains(line, "complete-TIME") { // the first must also be the newest
			name := regexp.MustCompile(`complete-\S+`).FindString(s.standby.must("dfs snapshot ls /projects"))
			line = strings.ReplaceAll(line, "complete-TIME", name)
		}
		if options, ok := strings.CutPrefix(line, "dfs-copy"); ok {
			s.mustCopy(options)
		} else if out := h.must(line); strings.Contains(line, "admin token") {
			s.backup.must(lineOf(s.t, out, "dfs login"))
		}
	}
}

func TestRunbookOfStandby(t *testing.T) {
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
	round := func() {
		primary.must("dfs snapshot create /projects")
		s.mustCopy("")
	}
	primary.must("dfs mkdir -p /projects/site")
	add(primary, "site/index", "index")
	add(primary, "orders.db", content(1))
	s.follow("Setting up the copy")
	round()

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
	if err := s.job(""); !strings.Contains(fmt.Sprint(err), "restored from a backup") {
		t.Fatalf("the job after a restore: %v", err)
	}
	s.follow("After a restore of the primary")
	s.follow("Resuming the job")
	holds(primary, "after-backup", "new")
	holds(standby, "orders.db", content(1)+"23")

	add(primary, "never-copied", "late")
	standby.must("dfs mv /projects/site /projects/.renamed") // as a killed run leaves it
	primary.unplug()
	s.follow("Failing over")
	holds(standby, "orders.db", content(1)+"23")
	add(standby, "site/index", " of the standby")

	primary.plug()
	s.follow("Failing back")
	s.follow("Resuming the job")
	holds(primary, ".snapshot/before-failback/never-copied", "late")
	primary.must("dfs mv /projects/site /projects/www")
	round()
	holds(standby, "www/index", "index of the standby")
	s.backup.refused("dfs mkdir dfs://"+primary.addr+"/projects/new", "only")
}
