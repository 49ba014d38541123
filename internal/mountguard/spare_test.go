package mountguard

import (
	"os/exec"
	"testing"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"dfs/internal/statefile"
)

// startSpare starts a spare. attached receives a value once it has its copies.
func startSpare(t *testing.T, of Address, leave <-chan struct{}) (_ *testGuard, attached <-chan bool) {
	offered := make(chan bool, 8)
	settings := func(old []byte) ([]byte, error) {
		offered <- true
		return old, nil
	}
	return startGuard(t, Config{Leave: leave, TakeOver: &TakeOver{From: of, Settings: settings, Spare: true}}), offered
}

func wantSuccess(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The guard serves until a spare has taken over, whichever comes first.
func TestGuardLeaves(t *testing.T) {
	for _, spareFirst := range []bool{true, false} {
		leave := make(chan struct{})
		g, w := mounted(t, Config{Leave: leave})
		if !spareFirst {
			close(leave)
			w = g.restarts(w)
		}
		spare, attached := startSpare(t, g.address, nil)
		if receive(t, attached); spareFirst {
			close(leave)
			spare.next(Standby).order("fail") // It tries again.
		}
		next := spare.next(Standby)
		next.order("await")
		w.expect("pausing")
		next.follow(w)
		next.serve()
		wantSuccess(t, g.ends("left"))
		spare.stops(next)
	}
}

func TestOnlyOneSpare(t *testing.T) {
	g, w := mounted(t, Config{Leave: make(chan struct{})})
	leave := make(chan struct{})
	first, attached := startSpare(t, g.address, leave)
	receive(t, attached)
	second, attached := startSpare(t, g.address, nil)
	select {
	case <-attached:
		t.Fatal("the guard has two spares")
	case err := <-second.result:
		wantError(t, err, "no further spare")
	}
	close(leave)
	wantSuccess(t, receive(t, first.result))
	g.stops(w)
}

// A spare must neither keep an ended mount alive, nor compete with a new guard.
func TestSpareIsDismissed(t *testing.T) {
	for _, takeOver := range []bool{false, true} {
		g, w := mounted(t, Config{Leave: make(chan struct{})})
		spare, attached := startSpare(t, g.address, nil)
		if receive(t, attached); takeOver {
			g, w = untilHandover(g, w)
			w.serve()
		}
		g.stops(w)
		wantSuccess(t, receive(t, spare.result))
	}
}

// The test plays a guard that dies. If a job keeps its socket open, only its process shows that.
func TestSpareRecovers(t *testing.T) {
	for _, closes := range []bool{true, false} {
		c, err := listen("", hclog.NewNullLogger())
		wantSuccess(t, err)
		t.Cleanup(c.close)
		state, err := statefile.Create()
		wantSuccess(t, err)
		device, err := unix.Open("/dev/zero", unix.O_CLOEXEC, 0)
		wantSuccess(t, err)
		address := c.address
		if !closes {
			zombie := exec.Command("true")
			wantSuccess(t, zombie.Start())
			t.Cleanup(func() { wantSuccess(t, zombie.Wait()) })
			address.PID = zombie.Process.Pid
		}
		spare, _ := startSpare(t, address, nil)
		r := receive(t, c.requests)
		t.Cleanup(r.close)
		r.send(message{Kind: kindOffer, Settings: []byte(`"old"`), fds: []int{int(state.Descriptor().Fd()), device}})
		state.Descriptor().Close()
		if unix.Close(device); closes {
			r.conn.Close()
		}
		spare.next(Recovery).kill()
		w := spare.recovers()
		if w.settings != `"old"` {
			t.Errorf("the settings are %s", w.settings)
		}
		spare.stops(w)
	}
}
