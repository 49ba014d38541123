package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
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
	suite.Need(t, suite.FUSE, "/dev/loop-control", "mkfs.ext4", "/usr/lib/postgresql/*/bin/initdb", "setpriv", "sqlite3", "git", "rsync", "make", "cc", "vi")
	return openDir(t)
}

// powerProgram is a script of testdata/power. The file run there explains its phases and variables.
type powerProgram struct {
	name, dir, local string
	flushed, done    int // steps
}

// command returns a phase of the program, and its messages. Its namespaces end with it, and take
// its daemons, mounts and shared memory along.
func (p *powerProgram) command(ctx context.Context, phase string) (*exec.Cmd, *strings.Builder) {
	script, err := filepath.Abs("testdata/power/run")
	// The child changes its directory itself, because Go cannot run its collector while a fork
	// waits for the mount.
	cmd, messages := exec.CommandContext(ctx, "env", "-C", p.dir, script, phase, p.name), &strings.Builder{}
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LOCAL=" + p.local, "TMPDIR=" + p.local, fmt.Sprint("FLUSHED=", p.flushed), fmt.Sprint("DONE=", p.done)}
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWIPC, Unshareflags: syscall.CLONE_NEWNS}
	cmd.Stderr, cmd.Err = messages, err
	return cmd, messages
}

// powerTrial is a series of power failures of one site.
type powerTrial struct {
	*powerSite
	rand     *rand.Rand
	programs []*powerProgram

	failedPrograms, unreadableChunks, lostSyncedBytes int
}

// powerHangTimeout ends a power failure whose programs hang.
const powerHangTimeout = 10 * time.Minute

// failPower cuts a site's power several times. Before each time, the slowest program does up to
// maxSteps steps, on the files that it has recovered.
func failPower(s *powerSite, local string, failures, maxSteps int) {
	t := s.t
	r := &powerTrial{powerSite: s, rand: suite.Rand(t)}
	watchdog := time.AfterFunc(powerHangTimeout, func() {
		t.Errorf("the programs still hang after %v", powerHangTimeout)
		s.abortMount()
	})
	defer watchdog.Stop()
	r.prepare(local)
	for i := 0; i < failures && !t.Failed(); i++ {
		watchdog.Reset(powerHangTimeout)
		s.flush()
		steps := r.workUntilFailure(1 + r.rand.IntN(maxSteps))
		s.boot()
		if i%2 == 0 { // The programs may delete unreadable files, so the audit must come first.
			r.audit()
			r.runAll("recover")
		} else { // But the programs must also work while the cluster is still recovering.
			r.runAll("recover")
			r.audit()
		}
		t.Logf("power failure %d, after %d steps: %d failed programs, %d unreadable chunks, %d lost synced bytes",
			i+1, steps, r.failedPrograms, r.unreadableChunks, r.lostSyncedBytes)
		for _, p := range r.programs {
			p.done++
			p.flushed = p.done
		}
	}
}

func (r *powerTrial) prepare(local string) {
	scripts, err := filepath.Glob("testdata/power/*.sh")
	if len(scripts) == 0 {
		r.t.Fatalf("found no programs (%v)", err)
	}
	for _, script := range scripts {
		name := strings.TrimSuffix(filepath.Base(script), ".sh")
		p := &powerProgram{name: name, dir: filepath.Join(r.dir, name), local: filepath.Join(local, name)}
		for _, dir := range []string{p.dir, p.local} {
			if err := os.MkdirAll(dir, 0o755); err != nil {
				r.t.Fatal(err)
			}
		}
		r.programs = append(r.programs, p)
	}
	r.runAll("prepare")
}

// runAll runs a phase of all programs at the same time.
func (r *powerTrial) runAll(phase string) {
	var wg sync.WaitGroup
	var mu sync.Mutex // guards the counts
	for _, p := range r.programs {
		wg.Go(func() {
			cmd, messages := p.command(r.t.Context(), phase)
			if out, err := cmd.Output(); err != nil {
				r.t.Errorf("%s cannot %s after step %d: %v\n%s", p.name, phase, p.done, err, messages)
				lost, _ := strconv.Atoi(strings.TrimSpace(string(out))) // most failures print no number
				mu.Lock()
				defer mu.Unlock()
				r.failedPrograms++
				r.lostSyncedBytes += lost
			}
		})
	}
	wg.Wait()
}

// A stepEnd says that a program has completed a step and waits for the next, or that it has ended.
type stepEnd struct {
	program *powerProgram
	next    io.Writer // takes the number of the next step
	err     error
}

// work runs a program's steps until ctx ends.
func (p *powerProgram) work(ctx context.Context, ends chan<- stepEnd) error {
	cmd, messages := p.command(ctx, "work")
	next, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err
	}
	fmt.Fprintln(next, p.done+1)
	for lines := bufio.NewScanner(out); lines.Scan(); {
		ends <- stepEnd{program: p, next: next}
	}
	return fmt.Errorf("%s has stopped working: %v\n%s", p.name, cmd.Wait(), messages)
}

// workUntilFailure lets each program do at least minSteps steps, and cuts the power a random number
// of steps later, while all are at work. It returns the sum of their steps.
func (r *powerTrial) workUntilFailure(minSteps int) (steps int) {
	pids := r.processes()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, kill := context.WithCancel(r.t.Context())
	defer kill()
	ends := make(chan stepEnd, 2*len(r.programs)) // for the last step and the end of each
	for _, p := range r.programs {
		wg.Go(func() { ends <- stepEnd{err: p.work(ctx, ends)} })
	}
	step := func() {
		end := <-ends
		if end.err != nil {
			r.t.Fatal(end.err)
		}
		steps++
		end.program.done++
		fmt.Fprintln(end.next, end.program.done+1)
	}
	for slices.ContainsFunc(r.programs, func(p *powerProgram) bool { return p.done < p.flushed+minSteps }) {
		step()
	}
	for _, d := range r.disks {
		if r.rand.IntN(4) == 0 { // A kernel may write back at any time, so the replicas differ.
			d.sync()
		}
		for range 1 + r.rand.IntN(60/len(r.disks)) {
			step()
		}
	}
	r.cutPower(pids)
	return steps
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
