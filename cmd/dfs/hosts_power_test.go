package main

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// Real programs work until the power fails, and then recover in their usual ways. Their scripts in
// testdata/power judge the outcome. The same scripts run on ext4, which shows that they demand no
// more than it gives.

func TestPowerFailure(t *testing.T) {
	local := needPowerPrograms(t)
	t.Run("ext4", func(t *testing.T) { failPower(newExt4Site(t), local, 1, 1) })
	t.Run("one machine", func(t *testing.T) { failPower(newClusterSite(t, 1), local, 1, 1) })
}

func TestRepeatedPowerFailures(t *testing.T) {
	suite.Later(t)
	local, failures := needPowerPrograms(t), suite.Effort(2, 5)
	const steps = 3 // of the slowest program; the fastest does ten times as many
	t.Run("ext4", func(t *testing.T) { failPower(newExt4Site(t), local, failures, steps) })
	t.Run("one machine", func(t *testing.T) { failPower(newClusterSite(t, 1), local, failures, steps) })
	t.Run("three machines", func(t *testing.T) { failPower(newClusterSite(t, 3), local, failures, steps) })
	t.Run("close=async", func(t *testing.T) { failPower(newClusterSite(t, 3, "-o", "close=async"), local, failures, steps) })
}

// needPowerPrograms declares the needs, and returns a directory that keeps its power.
func needPowerPrograms(t *testing.T) string {
	suite.Long(t)
	suite.NoRace(t)
	suite.Need(t, suite.FUSE, "/dev/loop-control", "losetup", "mkfs.ext4", "/usr/lib/postgresql/*/bin/initdb", "setpriv", "sqlite3", "git", "rsync", "make", "cc", "vi")
	return openDir(t)
}

// powerProgram is a script of testdata/power. The file run there explains its phases and variables.
type powerProgram struct {
	name, dir, local string
	survives         bool // it keeps its power
	flushed, done    int  // steps

	// These are the results of the latest phase.
	output, messages string
	err              error
}

// command returns a phase of the program, and its messages. Its namespaces end with it, and take
// its daemons, mounts and shared memory along.
func (p *powerProgram) command(ctx context.Context, phase string) (*exec.Cmd, *strings.Builder) {
	script, err := filepath.Abs("testdata/power/run")
	// The child changes its directory itself, because Go cannot run its collector while a fork
	// waits for the mount.
	cmd, messages := exec.CommandContext(ctx, "env", "-C", p.dir, script, phase, p.name), &strings.Builder{}
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LOCAL=" + p.local, "TMPDIR=" + p.local, fmt.Sprint("FLUSHED=", p.flushed), fmt.Sprint("DONE=", p.done)}
	cmd.Env = append(cmd.Env, fmt.Sprint("SURVIVES=", p.survives))
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWIPC, Unshareflags: syscall.CLONE_NEWNS}
	cmd.Stderr, cmd.Err = messages, err
	return cmd, messages
}

// powerTrial is a series of power failures of one site.
type powerTrial struct {
	*powerSite
	rand     *rand.Rand
	programs []*powerProgram
	watchdog *time.Timer

	failedPrograms, unreadableChunks, lostSyncedBytes int
}

// powerHangTimeout ends a power failure whose programs hang.
const powerHangTimeout = 10 * time.Minute

// powerScripts returns the names of the programs in a directory of testdata/power.
func powerScripts(t *testing.T, dir string) []string {
	names, err := fs.Glob(os.DirFS("testdata/power"), filepath.Join(dir, "*.sh"))
	if len(names) == 0 {
		t.Fatalf("found no programs (%v)", err)
	}
	for i, script := range names {
		names[i] = strings.TrimSuffix(script, ".sh")
	}
	return names
}

// newPowerTrial prepares the named programs, which keep their power if they survive.
func newPowerTrial(s *powerSite, local string, names []string, survive bool) *powerTrial {
	r := &powerTrial{powerSite: s, rand: suite.Rand(s.t)}
	r.watchdog = time.AfterFunc(powerHangTimeout, func() {
		s.t.Errorf("the programs still hang after %v", powerHangTimeout)
		s.abortMount()
	})
	s.t.Cleanup(func() { r.watchdog.Stop() })
	for _, name := range names {
		p := &powerProgram{name: name, dir: filepath.Join(r.dir, name), local: filepath.Join(local, name), survives: survive}
		for _, dir := range []string{p.dir, p.local} {
			if err := os.MkdirAll(dir, 0o755); err != nil {
				s.t.Fatal(err)
			}
		}
		r.programs = append(r.programs, p)
	}
	r.runAll("prepare")
	return r
}

// failPower cuts a site's power several times. Before each time, the slowest program does up to
// maxSteps steps, on the files that it has recovered.
func failPower(s *powerSite, local string, failures, maxSteps int) {
	r := newPowerTrial(s, local, powerScripts(s.t, "."), false)
	for i := 0; i < failures && !s.t.Failed(); i++ {
		w := r.workUntilFailure(maxSteps)
		w.kill()
		s.boot()
		r.recoverAndAudit(i%2 == 0)
		s.t.Logf("power failure %d, after %d steps: %d failed programs, %d unreadable chunks, %d lost synced bytes",
			i+1, w.steps, r.failedPrograms, r.unreadableChunks, r.lostSyncedBytes)
	}
}

// run runs a phase other than the work.
func (p *powerProgram) run(ctx context.Context, phase string) {
	cmd, messages := p.command(ctx, phase)
	out, err := cmd.Output()
	p.output, p.messages, p.err = string(out), messages.String(), err
}

// runAll runs a phase of all programs at the same time.
func (r *powerTrial) runAll(phase string) {
	var wg sync.WaitGroup
	for _, p := range r.programs {
		wg.Go(func() { p.run(r.t.Context(), phase) })
	}
	wg.Wait()
	for _, p := range r.programs {
		if p.err != nil {
			r.t.Errorf("%s cannot %s after step %d: %v\n%s", p.name, phase, p.done, p.err, p.messages)
			lost, _ := strconv.Atoi(strings.TrimSpace(p.output)) // most failures print no number
			r.failedPrograms++
			r.lostSyncedBytes += lost
		}
	}
}

// recoverAndAudit follows a power failure. The programs may delete unreadable files, so the audit
// must come first. But they must also work while the cluster is still recovering, so the callers
// alternate.
func (r *powerTrial) recoverAndAudit(auditFirst bool) {
	if auditFirst {
		r.audit()
		r.runAll("recover")
	} else {
		r.runAll("recover")
		r.audit()
	}
	for _, p := range r.programs {
		p.done++
		p.flushed = p.done
	}
}

// audit reads every chunk of every file, and then checks the cluster's health.
func (r *powerTrial) audit() {
	err := filepath.WalkDir(r.dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			if n, err := r.countUnreadable(path); n > 0 {
				r.t.Error(err)
				r.unreadableChunks += n
			}
		}
		return err
	})
	if err == nil {
		err = r.checkHealth()
	}
	if err != nil {
		r.t.Error(err)
	}
}

// countUnreadable counts the chunks of a file that cannot be read, and returns the last error. A
// file that does not open counts as one.
func (r *powerTrial) countUnreadable(path string) (n int, last error) {
	info, err := os.Stat(path)
	if err != nil {
		return 1, err
	}
	f, err := os.Open(path)
	if err != nil {
		return 1, err
	}
	defer f.Close()
	chunkSize := int64(dfs.DefaultChunkSize)
	if slices.Contains(smallChunked, strings.TrimPrefix(path, r.dir)) {
		chunkSize = dfs.MiB
	}
	for off := int64(0); off < info.Size(); off += chunkSize {
		if _, err := f.ReadAt(make([]byte, min(chunkSize, info.Size()-off)), off); err != nil {
			n, last = n+1, fmt.Errorf("%s, at byte %d of %d: %w", path, off, info.Size(), err)
		}
	}
	return n, last
}
