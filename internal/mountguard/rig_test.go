package mountguard

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
)

// In these tests the guards run in the test's process, and each worker is the test binary. A worker
// connects to the test, takes each step only on its order, and reports what happens to it. The
// device is a pipe that holds the alphabet. The guards' timeouts expire only when a test says so.
//
// A worker's report does not show what its guard has done so far. In particular, a guard refuses
// requests until it has answered the previous one, so a test awaits that answer before the next.

func TestMain(m *testing.M) {
	if !IsWorker() {
		os.Exit(m.Run())
	}
	if RunWorker(context.Background(), followOrders) != nil {
		os.Exit(1)
	}
}

// followOrders is the scripted worker.
func followOrders(ctx context.Context, w *Worker) error {
	test, err := net.Dial("unix", os.Args[1])
	if err != nil {
		return err
	}
	report := func(words ...any) { fmt.Fprintln(test, words...) }
	report(w.Role, os.Getpid(), w.Guard.Socket, w.Guard.Key, string(w.Settings))
	orders, pauses := make(chan string, 16), make(chan error, 16)
	go func() {
		for lines := bufio.NewScanner(test); lines.Scan(); {
			switch order := lines.Text(); order {
			case "pause":
				pauses <- nil
			case "refuse":
				pauses <- errors.New("it is busy")
			default:
				orders <- order
			}
		}
		os.Exit(1) // The test has ended.
	}()
	w.OnPause(func(context.Context) (func(), error) {
		report("pausing")
		return func() { report("resumed") }, <-pauses
	})
	for {
		var order string
		select {
		case order = <-orders:
		case <-ctx.Done():
			report("stopped:", context.Cause(ctx))
			return nil
		}
		switch order {
		case "mount":
			var pipe [2]int
			if err = unix.Pipe(pipe[:]); err == nil {
				_, err = unix.Write(pipe[1], []byte("abcdefghijklmnopqrstuvwxyz"))
				w.Mounted(pipe[0])
			}
		case "await":
			var device int
			if device, err = w.AwaitTurn(ctx); err == nil {
				letter := []byte{0}
				_, err = unix.Read(device, letter)
				report("read", string(letter))
			}
		case "serve":
			w.Serving("v1", "a notice")
			report("serving")
		case "change the version":
			_, err = w.State.Descriptor().WriteAt([]byte{99, 99, 99, 99, 99, 99, 99, 99}, 8)
			report("changed")
		case "end":
			w.Ending()
		case "exit":
			return nil
		case "fail":
			return errors.New("it is broken")
		case "crash":
			os.Exit(2)
		}
		if err != nil {
			return err
		}
	}
}

// patience bounds a step that takes a moment.
const patience = 2 * time.Minute

// receive returns the next value of a channel.
func receive[T any](t *testing.T, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(patience):
		t.Fatal("nothing has happened")
		panic("unreachable")
	}
}

// wantError checks that an error has each of the texts.
func wantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Fatalf("the error is %v, want %q", err, text)
		}
	}
}

// pipeConnection is the Connection of a pipe.
type pipeConnection struct {
	device int
	ended  chan<- string // receives "aborted" or "left"
}

func (c pipeConnection) Device() int             { return c.device }
func (c pipeConnection) RunJobs(socket *os.File) { socket.Close() }
func (c pipeConnection) Abort() <-chan struct{}  { return c.end("aborted") }
func (c pipeConnection) Leave() <-chan struct{}  { return c.end("left") }

func (c pipeConnection) end(how string) <-chan struct{} {
	unix.Close(c.device)
	c.ended <- how
	done := make(chan struct{})
	close(done)
	return done
}

// testGuard is a running guard.
type testGuard struct {
	t       *testing.T
	workers *net.UnixListener
	address Address // known once its first worker has connected
	stop    context.CancelFunc
	timeout chan time.Time // expires the timeout on which the guard waits
	ready   chan string
	ended   chan string // as in pipeConnection
	result  chan error  // of Run
}

// startGuard starts a guard. If cfg.Hold is set, it serves only to delay the guard.
func startGuard(t *testing.T, cfg Config) *testGuard {
	t.Helper()
	workers, err := net.ListenUnix("unix", &net.UnixAddr{Name: "@dfs-test." + rand.Text()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { workers.Close() })
	g := &testGuard{t: t, workers: workers, timeout: make(chan time.Time), ready: make(chan string, 1), ended: make(chan string, 1), result: make(chan error, 1)}
	cfg.Settings, cfg.WorkerArgs, cfg.Logger = []byte(`"first"`), []string{workers.Addr().String()}, hclog.NewNullLogger()
	delay := cfg.Hold
	cfg.Hold = func(device int) (_ Connection, err error) {
		if delay != nil {
			_, err = delay(device)
		}
		return pipeConnection{device, g.ended}, err
	}
	cfg.Ready = func(notice string) { g.ready <- notice }
	cfg.after = func(d time.Duration) <-chan time.Time {
		if d <= maxDelay { // between two workers
			return time.After(0)
		}
		return g.timeout
	}
	ctx, stop := context.WithCancel(t.Context())
	g.stop = stop
	go func() { g.result <- Run(ctx, cfg) }()
	return g
}

// mounted returns a guard with its first worker, which serves.
func mounted(t *testing.T, cfg Config) (*testGuard, *testWorker) {
	t.Helper()
	g := startGuard(t, cfg)
	w := g.next(First)
	w.order("mount")
	w.serve()
	if notice := receive(t, g.ready); notice != "a notice" {
		t.Fatalf("the notice is %q", notice)
	}
	return g, w
}

// next returns the next worker that the guard starts.
func (g *testGuard) next(want Role) *testWorker {
	g.t.Helper()
	_ = g.workers.SetDeadline(time.Now().Add(patience)) // Accept reports a closed listener.
	conn, err := g.workers.Accept()
	if err != nil {
		g.t.Fatalf("waiting for a worker with the role %s: %v", want, err)
	}
	g.t.Cleanup(func() { conn.Close() })
	w := &testWorker{t: g.t, conn: conn, reports: bufio.NewScanner(conn)}
	var role Role
	g.address = Address{PID: os.Getpid(), UID: os.Geteuid()}
	if _, err := fmt.Sscan(w.report(), &role, &w.pid, &g.address.Socket, &g.address.Key, &w.settings); err != nil || role != want {
		g.t.Fatalf("the worker's role is %q (%v), want %s", role, err, want)
	}
	return w
}

// recovers checks that the guard starts another worker, which gets the device and serves.
func (g *testGuard) recovers() *testWorker {
	g.t.Helper()
	w := g.next(Recovery)
	w.order("await")
	w.expect("read")
	w.serve()
	return w
}

// restart asks for a restart, and returns the channel of its result.
func (g *testGuard) restart(ctx context.Context) <-chan error {
	result, address := make(chan error, 1), g.address
	go func() {
		_, err := Restart(ctx, address, "")
		result <- err
	}()
	return result
}

// untilPause begins a restart, and leads it to where the old worker is asked to pause.
func (g *testGuard) untilPause(ctx context.Context, old *testWorker) (*testWorker, <-chan error) {
	g.t.Helper()
	result := g.restart(ctx)
	next := g.next(Standby)
	next.order("await")
	old.expect("pausing")
	return next, result
}

// restarts checks that a restart replaces a worker, and returns the new one.
func (g *testGuard) restarts(old *testWorker) *testWorker {
	g.t.Helper()
	next, result := g.untilPause(g.t.Context(), old)
	next.follow(old)
	next.serve()
	if err := receive(g.t, result); err != nil {
		g.t.Fatal(err)
	}
	return next
}

// expire lets the timeout expire on which the guard waits.
func (g *testGuard) expire() {
	g.t.Helper()
	select {
	case g.timeout <- time.Time{}:
	case <-time.After(patience):
		g.t.Fatal("the guard waits without a timeout")
	}
}

// ends checks that the guard returns after it has aborted or left the connection, and returns its
// error.
func (g *testGuard) ends(how string) error {
	g.t.Helper()
	err := receive(g.t, g.result)
	if got := receive(g.t, g.ended); got != how {
		g.t.Errorf("the guard has %s the connection, but should have %s it", got, how)
	}
	return err
}

// stops checks that w is the guard's worker, by stopping the guard.
func (g *testGuard) stops(w *testWorker) {
	g.t.Helper()
	g.stop()
	w.expect("stopped: context canceled")
	if err := g.ends("aborted"); err != nil {
		g.t.Error(err)
	}
}

// testWorker is the test's side of followOrders.
type testWorker struct {
	t        *testing.T
	conn     net.Conn
	reports  *bufio.Scanner
	pid      int
	settings string
}

func (w *testWorker) order(orders ...string) { fmt.Fprintln(w.conn, strings.Join(orders, "\n")) }

// report returns the worker's next report, or "exited".
func (w *testWorker) report() string {
	_ = w.conn.SetReadDeadline(time.Now().Add(patience)) // Scan reports a closed connection.
	switch {
	case w.reports.Scan():
		return w.reports.Text()
	case errors.Is(w.reports.Err(), os.ErrDeadlineExceeded):
		return "nothing"
	}
	return "exited"
}

func (w *testWorker) expect(prefix string) {
	w.t.Helper()
	if got := w.report(); !strings.HasPrefix(got, prefix) {
		w.t.Fatalf("the worker reports %q, want %q", got, prefix)
	}
}

func (w *testWorker) serve() {
	w.t.Helper()
	w.order("serve")
	w.expect("serving")
}

// follow lets the old worker finish its pause, and checks that w gets the device.
func (w *testWorker) follow(old *testWorker) {
	w.t.Helper()
	old.order("pause")
	old.expect("exited")
	w.expect("read")
}

func (w *testWorker) kill() {
	w.t.Helper()
	if err := syscall.Kill(w.pid, syscall.SIGKILL); err != nil {
		w.t.Fatal(err)
	}
}
