package fusefs_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/async"
	"dfs/internal/suite"
	"dfs/testcluster"
)

func TestConcurrentProgramsUnderRestarts(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	runUnderRestarts(t, suite.Program(t))
}

// A restart does not upgrade the guard.
func TestConcurrentProgramsWithAnOldGuard(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	runUnderRestarts(t, suite.LastRelease(t))
}

// runUnderRestarts runs the workloads on real processes, while the mounts restart and the leader
// changes. guard is the program that makes the mounts.
func runUnderRestarts(t *testing.T, guard string) {
	suite.Need(t, suite.FUSE, "Linux 6.9")
	t.Setenv("DFS_RUN_DIR", suite.SocketDir(t))
	d := &disturber{program: suite.Program(t), dir: t.TempDir()}
	var err error
	d.cluster, err = testcluster.StartProcesses(t.Context(), d.program, d.dir, 3, "--masters", "3", "--no-gateway")
	must(t, err)
	t.Cleanup(func() { must(t, d.cluster.Close()) })
	d.client, err = d.cluster.Client(context.Background(), "disturber")
	must(t, err)
	defer d.client.Close()
	a, b := d.mount(t, guard, "rw"), d.mount(t, guard, "no_local_reads")

	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	repeat := func(what string, every time.Duration, steps ...func() error) {
		n := 0
		for ; async.Sleep(ctx, every) == nil; n++ {
			if err := steps[n%len(steps)](); err != nil {
				t.Errorf("%s: %v", what, err)
			}
		}
		t.Log(n, what)
	}
	restart := func(mount string) func() error {
		return func() error { return runProgram(d.program, "mount", "--restart", mount) }
	}
	handOver := func() error { return d.client.Admin().TransferLeadership(t.Context(), "") }
	wg.Go(func() { repeat("restarts", 2*time.Second, restart(a), restart(b)) })
	wg.Go(func() { repeat("changes of the leader", 10*time.Second, handOver, d.killLeader) })
	newArena(t, a, b).run(t, suite.Length(t, 25*time.Second, 8*time.Minute))
}

// disturber controls a cluster of real processes.
type disturber struct {
	program, dir string
	cluster      *testcluster.Processes
	client       *client.Client
}

func runProgram(program string, args ...string) error {
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("dfs %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

// mount mounts the cluster with one program, and upgrades the worker to this tree's.
func (d *disturber) mount(t *testing.T, guard, options string) string {
	mount, installed, log := mountPoint(t), filepath.Join(t.TempDir(), "dfs"), filepath.Join(t.TempDir(), "log")
	must(t, os.Symlink(guard, installed))
	must(t, runProgram(installed, "mount", "-d", "--log-file", log, "-o", options, strings.Join(d.cluster.Masters(), ","), mount))
	t.Cleanup(func() {
		text, _ := os.ReadFile(log) // It may have logged nothing.
		if metric(t, mount, "recoveries_total") > 0 || strings.Contains(string(text), "the guard") {
			t.Error("a worker has crashed, or has had to do without the guard")
		}
		if t.Failed() {
			t.Logf("the log of %s:\n%s", mount, text)
		}
		must(t, runProgram(d.program, "umount", mount))
	})
	must(t, os.Remove(installed))
	must(t, os.Symlink(d.program, installed))
	must(t, runProgram(d.program, "mount", "--restart", mount))
	return mount
}

func (d *disturber) killLeader() error {
	for _, n := range d.cluster.Nodes("master") {
		if leads, _ := d.client.Admin().ProbeMaster(context.Background(), n.Address); leads {
			if err := runProgram(d.program, "local", "kill", "--dir", d.dir, n.Name); err != nil {
				return err
			}
			return runProgram(d.program, "local", "start", "--dir", d.dir, n.Name)
		}
	}
	return nil // An election is running already.
}
