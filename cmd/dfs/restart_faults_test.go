package main

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"dfs/internal/suite"
)

const (
	// gapLength is how long a test keeps a short fault in place.
	gapLength = 1500 * time.Millisecond
	// beyondSession is longer than a session lives without its client.
	beyondSession = 40 * time.Second
)

// TestRestartWithoutChunkservers freezes all chunkservers.
func TestRestartWithoutChunkservers(t *testing.T) {
	suite.Later(t)
	c := newRestartCluster(t)

	t.Run("a restart waits for the writes", func(t *testing.T) {
		m := c.mount(t, "")
		p := m.program()
		p.ok("open f", "write f a", "sync f")
		thaw := c.freeze(t, "chunkserver")
		p.ok("write f b")
		if suite.Soaking() {
			m.refuses(m.restartCommand(), "chunkservers", "try again", restartRefused)
		}
		old := m.worker()
		result := m.beginRestart()
		holdFault(gapLength)
		if len(m.workers()) != 2 {
			t.Errorf("worker %d was replaced although it has unsent writes", old)
		}
		thaw()
		if out, err := result(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		p.ok("sync f")
		m.otherProgram().want("b", "cat f")
	})

	t.Run("a crash loses the writes", func(t *testing.T) {
		m := c.mount(t, "dirsync")
		p, other := m.program(), m.otherProgram()
		p.ok("open clean", "write clean a", "sync clean", "open f", "write f a", "sync f")
		thaw := c.freeze(t, "chunkserver")
		p.ok("write f b")
		m.kill()
		thaw()
		p.want("EIO", "sync f", "write f c", "read f", "close f")
		p.want("a", "read clean")
		p.ok("write clean b", "close clean", "put f d")
		other.want("d", "cat f")
		other.want("b", "cat clean")
	})

	// A shell ignores the error of close, and would go on to publish the file.
	t.Run("only close has reported a loss", func(t *testing.T) {
		m := c.mount(t, "dirsync")
		p := m.program()
		names := []string{"renamed", "read", "replaced", "untouched", "linked"}
		for _, name := range names {
			p.ok("open "+name, "write "+name+" a", "sync "+name)
		}
		p.ok("link linked alias")
		thaw := c.freeze(t, "chunkserver")
		for _, name := range names {
			p.ok("write " + name + " b")
		}
		m.kill()
		thaw()
		for _, name := range names {
			p.want("EIO", "close "+name)
		}
		m.restart()
		p.want("EIO", "rename renamed published", "cat read", "rename renamed published", "cat read")
		p.ok("put replaced c")
		p.want("c", "cat replaced")
		p.ok("unlink linked")
		p.want("EIO", "cat alias")
		if n := m.metric("unreported_losses"); n != 4 {
			t.Errorf("%d losses are unreported, want 4", n)
		}
		m.refuses(m.command("flush", m.dir), "input/output error", "untouched")
		m.ok("flush", m.dir)
		p.ok("rename renamed published")
	})

	// The search for the file needs a permit for each directory.
	t.Run("a confined mount finds a loss below a directory", func(t *testing.T) {
		m := c.unmounted(t)
		m.logIn("--root", "--path", m.name)
		m.start("")
		must(output("mkdir", exec.Command("mkdir", "-p", m.here()+"/out/sub", m.elsewhere()+"/clean/a/b")))
		p := m.program()
		p.ok("open out/sub/f", "write out/sub/f a", "sync out/sub/f")
		thaw := c.freeze(t, "chunkserver")
		p.ok("write out/sub/f b")
		m.kill()
		thaw()
		p.want("EIO", "close out/sub/f", "rename out published")
		p.ok("rename clean moved")
		m.refuses(m.command("flush", m.dir), "out/sub/f")
	})

	// The read stands for a request that kills each worker that begins it.
	t.Run("a request outlives its workers", func(t *testing.T) {
		m := c.mount(t, "dirsync,no_local_reads")
		p := m.program()
		m.otherProgram().ok("put f a")
		p.ok("open f direct")
		thaw := c.freeze(t, "chunkserver")
		p.begin("read f")
		for range 3 {
			m.serves()
			m.awaitRequest()
			p.waits()
			m.kill()
		}
		p.gets("EIO")
		thaw()
		p.want("a", "read f")
	})
}

// TestRestartWithoutMasters freezes the leader, and then all masters. It kills none, because the
// cluster of another test could take the port.
func TestRestartWithoutMasters(t *testing.T) {
	suite.Later(t)
	c := newRestartCluster(t)
	c.superviseMasters(t)
	// holder returns a mount with a locked file, and a check that the file and its lock continue.
	holder := func(t *testing.T) (_ *guardedMount, _ *scriptedProgram, continues func()) {
		m := c.mount(t, "dirsync")
		p, other := m.program(), m.otherProgram()
		p.ok("open f", "flock f", "write f a", "sync f")
		other.ok("open f")
		return m, p, func() {
			t.Helper()
			p.want("a", "read f")
			p.ok("write f a", "sync f")
			other.want("EAGAIN", "flock f now")
		}
	}

	t.Run("the leader fails", func(t *testing.T) {
		m, _, continues := holder(t)
		leader := c.leader(t)
		result := m.beginRestart()
		thaw := freezeProcesses(t, leader.Pid)
		if out, err := result(); err != nil && !strings.Contains(out, restartRefused) {
			t.Errorf("%v: %s", err, out)
		}
		continues()
		thaw()

		leader = c.leader(t)
		release := m.killAndHold()
		freezeProcesses(t, leader.Pid)
		release()
		continues()
	})

	t.Run("no master answers", func(t *testing.T) {
		m, p, continues := holder(t)
		thaw := c.freeze(t, "master")
		m.refuses(m.restartCommand(), "cannot reach the cluster", restartRefused)
		m.kill()
		p.begin("mkdir d")
		if out, err := m.begin(exec.Command("df", m.dir))(); err != nil {
			t.Errorf("df: %v: %s", err, out)
		}
		p.waits()
		thaw()
		p.gets("ok")
		continues()
	})

	t.Run("a directory change is lost", func(t *testing.T) {
		m := c.mount(t, "")
		p := m.program()
		// The mount answers without a master only while it has the directory's delegation.
		var thaw func()
		attempts := 0
		eventually(t, func() error {
			attempts++
			p.ok(fmt.Sprint("mkdir d", attempts), fmt.Sprint("cd d", attempts), "mkdir first")
			thaw = c.freeze(t, "master")
			p.begin("mkdir second")
			select {
			case <-p.answers:
				return nil
			case <-time.After(gapLength):
				thaw()
				p.gets("ok")
				return fmt.Errorf("%d changes have waited for the masters", attempts)
			}
		})
		m.kill()
		m.ends("directory changes", "-o dirsync", "mount it again")
		thaw()
		p.want("ENOTCONN", "mkdir third")
	})

	if !suite.Soaking() {
		return
	}
	t.Run("the session expires", func(t *testing.T) {
		m, p, _ := holder(t)
		p.ok("open plain", "write plain a", "sync plain")
		other := m.otherProgram()
		other.ok("open f")
		release := m.killAndHold()
		other.ok("flock f", "write f b", "sync f")
		release()
		p.want("EIO", "write f c")
		p.want("a", "read plain")
		p.ok("write plain b", "close plain")
		other.want("b", "read f", "cat plain")
	})

	t.Run("no master answers for longer than the session", func(t *testing.T) {
		m, p, _ := holder(t)
		thaw := c.freeze(t, "master")
		m.kill()
		p.begin("mkdir d")
		holdFault(beyondSession)
		thaw()
		p.gets("ok")
		other := m.otherProgram()
		other.ok("open f")
		other.begin("flock f now")
		p.begin("write f b")
		if got := other.answer() + " " + p.answer(); got != "EAGAIN ok" && got != "ok EIO" {
			t.Errorf("another client's lock and the holder's write: %s", got)
		}
	})
}
