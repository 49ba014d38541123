package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/internal/dfs"
)

// The row "clients" connects caching SDK clients to one master, and recalls their leases.

const (
	clientsPerProcess = 2500
	// Every client caches the attributes of these two directories.
	firstDir, secondDir = "first", "second"
)

// clientCosts is what the master spends per client.
type clientCosts struct {
	connect, recall, restart float64 // µs of CPU
	heap                     float64 // KiB
}

func clientsRow(ctx context.Context, e *env) error {
	// Go programs raise their limit on open files to the hard limit.
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return err
	}
	if need := uint64(e.clients + 1000); files.Max < need {
		return fmt.Errorf("the master needs %d open files, but the hard limit is %d", need, files.Max)
	}
	small, err := measureClients(ctx, e, max(1, e.clients/10))
	if err != nil {
		return err
	}
	e.killAll()
	large, err := measureClients(ctx, e, e.clients)
	if err != nil {
		return err
	}
	e.ratio(timed, "master heap per client, 10 times the clients", small.heap, large.heap, 1.5)
	e.ratio(timed, "master CPU per client to connect, 10 times the clients", small.connect, large.connect, 3)
	e.ratio(timed, "master CPU per client for a recall, 10 times the clients", small.recall, large.recall, 3)
	e.ratio(timed, "master CPU per client for a restart, 10 times the clients", small.restart, large.restart, 3)
	return nil
}

// clientsRun is the row at one size.
type clientsRun struct {
	*env
	n      int
	addr   string
	master *process
	writer *client.Client // makes the changes, and does not cache
	groups []*clientGroup
	mode   fs.FileMode // of both directories
}

func measureClients(ctx context.Context, e *env, n int) (costs clientCosts, err error) {
	r := &clientsRun{env: e, n: n, addr: e.newAddr(), mode: 0o700}
	if err := r.startMaster(); err != nil {
		return costs, err
	}
	if err := await(ctx, func() (err error) { r.writer, err = client.Dial(ctx, e.clientConfig(r.addr)); return err }); err != nil {
		return costs, err
	}
	defer r.writer.Close()
	for _, dir := range []string{firstDir, secondDir} {
		if err := r.writer.Mkdir(ctx, "/"+dir, r.mode); err != nil {
			return costs, err
		}
	}
	for _, step := range []func(context.Context, *clientCosts) error{r.connect, r.keepAlive, r.recall, r.recallFrozen, r.restart} {
		if err := step(ctx, &costs); err != nil {
			return costs, fmt.Errorf("%d clients: %w", n, err)
		}
	}
	return costs, nil
}

func (r *clientsRun) startMaster() (err error) {
	name := fmt.Sprintf("clients-master-%d", r.n)
	r.master, err = r.startServer(name, "master", "--dir", filepath.Join(r.dir, name), "--listen", r.addr)
	return err
}

// report prints a figure with the number of clients.
func (r *clientsRun) report(name string, value float64, unit string) {
	r.figure(fmt.Sprintf("%d clients: %s", r.n, name), value, unit)
}

// cpuPerClient runs do, and returns the µs of CPU that the master spent per client meanwhile.
func (r *clientsRun) cpuPerClient(do func() error) (float64, error) {
	before, beforeErr := r.master.usage()
	doErr := do()
	after, afterErr := r.master.usage()
	return float64((after.cpu - before.cpu).Microseconds()) / float64(r.n), errors.Join(beforeErr, doErr, afterErr)
}

func (r *clientsRun) connect(ctx context.Context, costs *clientCosts) error {
	before, err := r.master.heap(ctx)
	if err != nil {
		return err
	}
	costs.connect, err = r.cpuPerClient(func() error {
		for left := r.n; left > 0; left -= clientsPerProcess {
			if _, err := r.startGroup(ctx, min(left, clientsPerProcess)); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	after, heapErr := r.master.heap(ctx)
	used, usageErr := r.master.usage()
	costs.heap = (after - before) / dfs.KiB / float64(r.n)
	r.report("master CPU per client to connect", costs.connect, "µs")
	r.report("master heap per client", costs.heap, "KiB")
	r.report("master memory in all", used.memory/dfs.MiB, "MiB")
	return errors.Join(heapErr, usageErr)
}

// keepAlive measures idle clients, and then clients that use their caches. They stay busy, because
// an idle client lets its leases lapse.
func (r *clientsRun) keepAlive(ctx context.Context, _ *clientCosts) error {
	period := 10 * time.Second
	if r.small {
		period = time.Second
	}
	for _, state := range []string{"idle", "busy"} {
		if _, err := r.askAll(ctx, state); err != nil {
			return err
		}
		cpu, err := r.cpuPerClient(func() error { return pause(ctx, period) })
		if err != nil {
			return err
		}
		r.report("master CPU per "+state+" client", cpu/period.Seconds(), "µs/s")
	}
	return nil
}

func (r *clientsRun) recall(ctx context.Context, costs *clientCosts) error {
	if err := r.checkAll(ctx); err != nil {
		return err
	}
	holders, err := r.askAll(ctx, "holders")
	if err != nil {
		return err
	}
	var waits [2]time.Duration
	cpu, err := r.cpuPerClient(func() (err error) { waits, err = r.change(ctx); return err })
	if err != nil {
		return err
	}
	costs.recall = cpu / float64(len(waits))
	r.report("holders of a lease before the recall", float64(holders), "")
	r.report("wait of a change that recalls all leases", waits[0].Seconds(), "s")
	r.report("master CPU per client for the recall", costs.recall, "µs")
	return r.checkAll(ctx)
}

// recallFrozen adds a client in a process of its own, and stops that process during two changes.
func (r *clientsRun) recallFrozen(ctx context.Context, _ *clientCosts) error {
	frozen, err := r.startGroup(ctx, 1)
	if err != nil {
		return err
	}
	if _, err := frozen.ask(ctx, r.checkCommand()); err != nil {
		return err
	}
	frozen.signal(syscall.SIGSTOP)
	waits, err := r.change(ctx)
	frozen.signal(syscall.SIGCONT)
	if err != nil {
		return err
	}
	r.atMost(timed, fmt.Sprintf("%d clients: wait of a change with one frozen holder", r.n), waits[0].Seconds(), 4, "s")
	r.report("wait of the next change of an inode that it held", waits[1].Seconds(), "s")
	return r.checkAll(ctx)
}

// restart kills the master, so that all clients reconnect at once to a new leader.
func (r *clientsRun) restart(ctx context.Context, costs *clientCosts) error {
	r.master.kill()
	began := time.Now()
	if err := r.startMaster(); err != nil {
		return err
	}
	if _, err := r.change(ctx); err != nil {
		return err
	}
	r.report("from a restart to the end of two changes", time.Since(began).Seconds(), "s")
	if err := r.checkAll(ctx); err != nil {
		return err
	}
	r.report("from a restart until all clients cache again", time.Since(began).Seconds(), "s")
	used, usageErr := r.master.usage()
	costs.restart = float64(used.cpu.Microseconds()) / float64(r.n)
	r.report("master CPU per client for the restart", costs.restart, "µs")
	lost, err := r.askAll(ctx, "lost")
	if err != nil {
		return err
	}
	r.atMost(counted, fmt.Sprintf("%d clients: lost sessions", r.n), float64(lost), 0, "sessions")
	return usageErr
}

// change gives the two directories a new mode, in turn, and returns how long each change took.
func (r *clientsRun) change(ctx context.Context) (waits [2]time.Duration, err error) {
	r.mode++
	for i, dir := range []string{firstDir, secondDir} {
		began := time.Now()
		if err := r.writer.Chmod(ctx, "/"+dir, r.mode); err != nil {
			return waits, err
		}
		waits[i] = time.Since(began)
	}
	return waits, nil
}

func (r *clientsRun) checkCommand() string { return fmt.Sprintf("check %d", uint32(r.mode)) }

// checkAll fails unless every client sees the latest change at its first attempt.
func (r *clientsRun) checkAll(ctx context.Context) error {
	_, err := r.askAll(ctx, r.checkCommand())
	return err
}

// askAll sends a command to all groups at once, and returns the sum of their answers.
func (r *clientsRun) askAll(ctx context.Context, command string) (sum int, err error) {
	var g errgroup.Group
	answers := make([]int, len(r.groups))
	for i, group := range r.groups {
		g.Go(func() (err error) { answers[i], err = group.ask(ctx, command); return err })
	}
	err = g.Wait()
	for _, n := range answers {
		sum += n
	}
	return sum, err
}

// clientGroup is a process in the role "clients".
type clientGroup struct {
	*process
	commands io.Writer
	answers  *bufio.Reader
}

// startGroup starts a process with n clients, and waits until they are connected.
func (r *clientsRun) startGroup(ctx context.Context, n int) (*clientGroup, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(self, "clients", r.dir, r.addr, strconv.Itoa(n))
	commands, inErr := cmd.StdinPipe()
	answers, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, err
	}
	p, err := r.start("clients", cmd)
	if err != nil {
		return nil, err
	}
	g := &clientGroup{p, commands, bufio.NewReader(answers)}
	r.groups = append(r.groups, g)
	_, err = g.ask(ctx, "idle")
	return g, err
}

// ask sends a command and returns the answer. It kills the process if ctx ends first.
func (g *clientGroup) ask(ctx context.Context, command string) (int, error) {
	defer context.AfterFunc(ctx, func() { g.signal(syscall.SIGKILL) })()
	_, writeErr := fmt.Fprintln(g.commands, command)
	line, readErr := g.answers.ReadString('\n')
	if err := errors.Join(writeErr, readErr); err != nil {
		return 0, fmt.Errorf("no answer to %q, see %s: %w", command, g.log, err)
	}
	return strconv.Atoi(strings.TrimSpace(line))
}
