package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/dfs"
)

// process is a child process. Its output goes to a log in the run's directory.
type process struct {
	cmd     *exec.Cmd
	log     string        // the file's name
	exited  chan struct{} // closed when the process has ended
	metrics string        // the address of a server's metrics
	pprof   string        // the address of a server's profiles
}

// loopbackHost returns an address that only this run uses, so that its fixed ports collide neither
// with another run nor with outgoing connections.
func loopbackHost() string {
	pid := os.Getpid()
	return fmt.Sprintf("127.%d.%d.%d", 128+pid>>16, pid>>8&255, pid&255)
}

// newAddr returns a loopback address that nothing listens on.
func (e *env) newAddr() string {
	e.ports++
	return fmt.Sprintf("%s:%d", loopbackHost(), 10000+e.ports)
}

// startServer starts `dfs master` or `dfs chunkserver`, with metrics and profiles. name names the
// log, and args begins with the command.
func (e *env) startServer(name string, args ...string) (*process, error) {
	metrics, pprof := e.newAddr(), e.newAddr()
	p, err := e.start(name, e.command(append(args, "--http-listen", metrics, "--pprof", pprof)...))
	if err == nil {
		p.metrics, p.pprof = metrics, pprof
	}
	return p, err
}

// command returns a dfs command that sees none of the user's clusters, logins and settings.
func (e *env) command(args ...string) *exec.Cmd {
	cmd := exec.Command(e.bin, args...)
	cmd.Env = []string{"XDG_CONFIG_HOME=" + filepath.Join(e.dir, "config"), "DFS_RUN_DIR=" + filepath.Join(e.dir, "run")}
	return cmd
}

// clientConfig is the configuration of a client that uses no login or mount of the machine.
func (e *env) clientConfig(masters ...string) client.Config {
	return client.Config{Masters: masters, MachineDir: filepath.Join(e.dir, "run"), LoginDir: filepath.Join(e.dir, "login")}
}

// start starts cmd, which is killed when the row ends. If cmd has a Stdout, it keeps it.
func (e *env) start(name string, cmd *exec.Cmd) (*process, error) {
	p := &process{cmd: cmd, log: filepath.Join(e.dir, name+".log"), exited: make(chan struct{})}
	log, err := os.OpenFile(p.log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	if cmd.Stderr = log; cmd.Stdout == nil {
		cmd.Stdout = log
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		_ = cmd.Wait() // ProcessState has the result
		close(p.exited)
	}()
	e.running = append(e.running, p)
	return p, nil
}

// killAll kills the processes of the current row.
func (e *env) killAll() {
	for _, p := range e.running {
		p.kill()
	}
	e.running = nil
}

// signal sends a signal to the process, unless it has ended.
func (p *process) signal(sig syscall.Signal) { _ = p.cmd.Process.Signal(sig) }

// kill kills the process and waits for its end.
func (p *process) kill() {
	p.signal(syscall.SIGKILL)
	<-p.exited
}

// stop shuts the process down cleanly.
func (p *process) stop(ctx context.Context) error {
	p.signal(syscall.SIGTERM)
	return p.wait(ctx)
}

// wait waits for the end of the process, and returns an error if it failed.
func (p *process) wait(ctx context.Context) error {
	select {
	case <-p.exited:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if !p.cmd.ProcessState.Success() {
		return fmt.Errorf("%v: see %s", p.cmd.ProcessState, p.log)
	}
	return nil
}

// whileRunning returns a context that also ends with the process.
func (p *process) whileRunning(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		select {
		case <-p.exited:
			cancel(fmt.Errorf("a process has ended: see %s", p.log))
		case <-ctx.Done():
		}
	}()
	return ctx, func() { cancel(nil) }
}

// usage is what a process has used since its start.
type usage struct {
	cpu     time.Duration
	written float64 // bytes, to storage
	memory  float64 // bytes of anonymous memory that are resident now
}

// usage returns what a running process has used.
func (p *process) usage() (usage, error) {
	used, err := usageOf(p.cmd.Process.Pid)
	if err != nil {
		return usage{}, fmt.Errorf("usage of the process that logs to %s: %w", p.log, err)
	}
	return used, nil
}

func usageOf(pid int) (usage, error) {
	// This is the clock of clock_getcpuclockid(3). The times in /proc are only exact to 10 ms.
	var cpu unix.Timespec
	cpuErr := unix.ClockGettime(int32(^pid<<3|2), &cpu)
	written, writtenErr := procNumber(pid, "io", "write_bytes:")
	kib, memoryErr := procNumber(pid, "status", "RssAnon:")
	return usage{cpu: time.Duration(cpu.Nano()), written: written, memory: kib * dfs.KiB}, errors.Join(cpuErr, writtenErr, memoryErr)
}

func procNumber(pid int, file, label string) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return 0, err
	}
	return numberAfter(string(text), label)
}

// metric returns one of a server's metrics. name includes the labels, as /metrics prints them.
func (p *process) metric(ctx context.Context, name string) (float64, error) {
	return fetchNumber(ctx, "http://"+p.metrics+"/metrics", name+" ")
}

// heap returns the bytes on a server's heap after a garbage collection.
func (p *process) heap(ctx context.Context) (float64, error) {
	return fetchNumber(ctx, "http://"+p.pprof+"/debug/pprof/heap?gc=1&debug=1", "# HeapAlloc =")
}

func fetchNumber(ctx context.Context, url, label string) (float64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	reply, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if err != nil {
		return 0, err
	}
	return numberAfter(string(text), label)
}

// numberAfter returns the number that follows label in the first line that begins with it.
func numberAfter(text, label string) (float64, error) {
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(line, label); ok {
			number, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
			return strconv.ParseFloat(number, 64)
		}
	}
	return 0, fmt.Errorf("no line begins with %q", label)
}
