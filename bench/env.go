package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/testcluster"
)

// defaultServers is the number of chunkservers in the measured cluster.
const defaultServers = 4

// setup is a kind of cluster. The zero value has one master and no TLS.
type setup struct{ threeMasters, tls bool }

// recommended is the cluster that the manual recommends for production.
var recommended = setup{threeMasters: true, tls: true}

// flags returns the flags of `dfs local up`.
func (s setup) flags() (flags []string) {
	if s.threeMasters {
		flags = append(flags, "--masters", "3")
	}
	if s.tls {
		flags = append(flags, "--encrypted")
	}
	return flags
}

// env is the cluster under measurement and what the rows share.
type env struct {
	mostRounds int // bounds the rounds that a row with a wide spread adds

	bin         string // the dfs binary
	baseBin     string // that of an earlier release, or ""
	dir         string // on the disk to measure
	tree        string // the Go source tree
	streamBytes int64
	files       int           // of the memory row
	changes     int           // of the rows about the master's disk
	window      time.Duration // how long a rate is measured
	setup       setup
	servers     int // chunkservers
	cluster     *testcluster.Processes
	c           *client.Client
	serial      int            // makes names unique between rounds
	inodes      int64          // before the round
	cpuPerGiB   []float64      // of the stream row being measured
	mount       string         // the mount point; "" until mounted
	cpuPerCall  []float64      // microseconds, of the row of calls being measured
	perFile     *masterWork    // of the last run, if its row counts that
	coding      *codingCluster // nil until a row needs it

	// These are used only with -peers.
	root      string      // the directory in which workloads run
	spawned   []*exec.Cmd // the processes of another file system
	subtree   string      // of Go's src/crypto, or ""
	onLAN     bool
	lan       *lan // nil on loopback
	hardDisks bool
	wide      bool // with hardDisks: the cluster of wide.go
	disks     []mountedDisk
}

func goRoot() (string, error) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOROOT: %w", err)
	}
	return strings.TrimSpace(string(root)), nil
}

func (e *env) start(ctx context.Context) (err error) {
	if e.tree, err = goRoot(); err != nil {
		return err
	}
	if e.bin, err = filepath.Abs(e.bin); err != nil {
		return err
	}
	if e.dir, err = filepath.Abs(e.dir); err != nil {
		return err
	}
	// The allocation row reads the chunkservers' heap profiles, and other rows the masters'
	// metrics.
	for _, name := range []string{"DFS_CHUNKSERVER_PPROF", "DFS_MASTER_HTTP_LISTEN"} {
		if err := os.Setenv(name, "127.0.0.1:0"); err != nil {
			return err
		}
	}
	if err = e.up(ctx); err == nil {
		err = e.dial(ctx)
	}
	if err != nil {
		e.stop()
	}
	return err
}

// up starts the cluster's processes. It honors an interrupt only after they have all started,
// because only then does it know them all and can stop them.
func (e *env) up(ctx context.Context) error {
	dir := e.inCluster()
	c, err := testcluster.StartProcesses(context.WithoutCancel(ctx), e.bin, dir, e.servers, e.setup.flags()...)
	if err != nil {
		_ = exec.Command(e.bin, "local", "down", "--dir", dir).Run() // there may be nothing to stop
		return err
	}
	e.cluster = c
	return ctx.Err()
}

// dial replaces the client with a fresh one.
func (e *env) dial(ctx context.Context) (err error) {
	if e.c != nil {
		e.c.Close()
	}
	e.c, err = e.newClient(ctx)
	return err
}

// inCluster returns a path in the cluster's directory.
func (e *env) inCluster(names ...string) string {
	return filepath.Join(e.dir, "cluster", filepath.Join(names...))
}

// newClient returns a client that has the cluster's login and reads through sockets.
func (e *env) newClient(ctx context.Context) (*client.Client, error) {
	return client.Dial(ctx, client.Config{
		Masters: e.cluster.Masters(), Name: "bench", NoLocalReads: true,
		LoginDir: e.inCluster("config", "dfs", "login"), MachineDir: e.inCluster("run"),
	})
}

// dfs runs a command of the binary under test with the cluster's login.
func (e *env) dfs(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, e.bin, args...)
	cmd.Env = e.loggedIn()
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("dfs %s: %w: %s", args[0], err, bytes.TrimSpace(out))
	}
	return nil
}

// loggedIn returns the environment of a command that uses the cluster.
func (e *env) loggedIn() []string {
	return append(os.Environ(), "DFS_MASTERS="+strings.Join(e.cluster.Masters(), ","),
		"XDG_CONFIG_HOME="+e.inCluster("config"), "DFS_RUN_DIR="+e.inCluster("run"))
}

func (e *env) stop() {
	defer e.stopDisks()
	if e.coding != nil {
		e.coding.stop()
	}
	e.stopSpawned()
	if err := e.unmount(); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
	}
	if e.c != nil {
		e.c.Close()
	}
	if e.cluster == nil {
		return
	}
	if err := e.cluster.Close(); err != nil {
		fmt.Fprintln(os.Stderr, "bench: stopping the cluster:", err)
	}
}

// fresh returns a new path for a round.
func (e *env) fresh(prefix string) string {
	e.serial++
	return fmt.Sprintf("/%s-%d", prefix, e.serial)
}

// pids returns every process of the cluster.
func (e *env) pids() (pids []int) {
	for _, cmd := range e.spawned {
		pids = append(pids, cmd.Process.Pid)
	}
	if e.cluster == nil {
		return pids
	}
	for _, role := range []string{"master", "chunkserver", "gateway"} {
		for _, n := range e.cluster.Nodes(role) {
			pids = append(pids, n.PID)
		}
	}
	return append(pids, e.mountPIDs()...)
}

// cpuSeconds returns the user and system time of the processes in pids, and ownCPU.
func (e *env) cpuSeconds() float64 {
	total := ownCPU()
	for _, pid := range e.pids() {
		total += cpuTime(pid)
	}
	return total.Seconds()
}

// ownCPU returns the CPU time of this process, and of the children that it has waited for.
func ownCPU() time.Duration {
	var waited unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_CHILDREN, &waited) // it fails only for invalid arguments
	return cpuTime(os.Getpid()) + time.Duration(waited.Utime.Nano()+waited.Stime.Nano())
}

// cpuTime returns the user and system time of a process, or 0 if it has exited. It reads the
// process's clock (clock_getcpuclockid(3)), because /proc counts only hundredths of a second.
func cpuTime(pid int) time.Duration {
	var used unix.Timespec
	if unix.ClockGettime(int32(^pid<<3|2), &used) != nil {
		return 0
	}
	return time.Duration(used.Nano())
}

// streamed runs a transfer of the stream's bytes, records its CPU time, and returns MiB/s.
func (e *env) streamed(transfer func() error) (float64, error) {
	cpu := e.cpuSeconds()
	began := time.Now()
	if err := transfer(); err != nil {
		return 0, err
	}
	took := time.Since(began)
	e.cpuPerGiB = append(e.cpuPerGiB, (e.cpuSeconds()-cpu)/(float64(e.streamBytes)/(1<<30)))
	return mibPerSecond(e.streamBytes, took), nil
}

// residentMiB is a process's resident memory.
func residentMiB(pid int) (float64, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(b)) {
		if v, ok := strings.CutPrefix(line, "VmRSS:"); ok {
			n, err := strconv.ParseFloat(strings.Fields(v)[0], 64)
			return n / 1024, err
		}
	}
	return 0, fmt.Errorf("process %d has no VmRSS", pid)
}
