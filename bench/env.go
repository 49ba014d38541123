package main

import (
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

// servers is the number of chunkservers in the measured cluster.
const servers = 4

// env is the cluster under measurement and what the rows share.
type env struct {
	bin         string // the dfs binary
	dir         string // on the disk to measure
	tree        string // the Go source tree
	streamBytes int64
	files       int           // of the memory row
	changes     int           // of the rows about the master's disk
	window      time.Duration // how long a rate is measured
	cluster     *testcluster.Processes
	c           *client.Client
	serial      int       // makes names unique between rounds
	inodes      int64     // before the round
	cpuPerGiB   []float64 // of the stream row being measured
	mount       string    // the mount point; "" until mounted
	cpuPerCall  []float64 // microseconds, of the row of calls being measured
	encrypted   *env      // the encrypted cluster; nil until started
}

func (e *env) start(ctx context.Context) error {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return fmt.Errorf("go env GOROOT: %w", err)
	}
	e.tree = strings.TrimSpace(string(root))
	if e.bin, err = filepath.Abs(e.bin); err != nil {
		return err
	}
	if e.dir, err = filepath.Abs(e.dir); err != nil {
		return err
	}
	// The allocation row reads the chunkservers' heap profiles.
	if err := os.Setenv("DFS_CHUNKSERVER_PPROF", "127.0.0.1:0"); err != nil {
		return err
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
	dir := filepath.Join(e.dir, "cluster")
	c, err := testcluster.StartProcesses(context.WithoutCancel(ctx), e.bin, dir, servers)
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
	e.c, err = e.cluster.Client(ctx, "bench")
	return err
}

func (e *env) stop() {
	if e.encrypted != nil {
		e.encrypted.stop()
	}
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

// pids returns every process of the cluster, and this one.
func (e *env) pids() []int {
	pids := []int{os.Getpid()}
	for _, role := range []string{"master", "chunkserver", "gateway"} {
		for _, n := range e.cluster.Nodes(role) {
			pids = append(pids, n.PID)
		}
	}
	if pid := e.mountPID(); pid != 0 {
		pids = append(pids, pid)
	}
	return pids
}

// cpuSeconds returns the user and system time of the processes in pids, and of the children that
// this process has waited for.
func (e *env) cpuSeconds() float64 {
	total := time.Duration(0)
	for _, pid := range e.pids() {
		var used unix.Timespec
		// The clock of another process (clock_getcpuclockid(3)): /proc counts in hundredths of a
		// second, which is too coarse.
		if unix.ClockGettime(int32(^pid<<3|2), &used) == nil {
			total += time.Duration(used.Nano())
		}
	}
	var waited unix.Rusage
	if unix.Getrusage(unix.RUSAGE_CHILDREN, &waited) == nil {
		total += time.Duration(waited.Utime.Nano() + waited.Stime.Nano())
	}
	return total.Seconds()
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
