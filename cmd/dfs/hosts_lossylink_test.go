package main

import (
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/suite"
)

// lossyLink replaces a host's cable with a link that delays frames and drops some.
type lossyLink struct {
	rng   *rand.Rand
	delay time.Duration // in each direction
	loss  float64       // the fraction of frames dropped, in each direction
	lost  atomic.Int64  // the number of dropped frames
}

// replaceCable puts a lossyLink between the host and the bridge, until the test ends.
func (h *host) replaceCable(l *lossyLink) {
	h.t.Helper()
	own, far, near := "own"+h.port, "far"+h.port, "near"+h.port
	var taps []*os.File
	inside(h.t, h.bridge, func() error {
		for _, name := range []string{near, far} {
			tap, err := openTap(name)
			if err != nil {
				return err
			}
			taps = append(taps, tap)
		}
		return nil
	})
	ip(h.t, "-n", h.bridge, "link", "add", own, "type", "bridge")
	for port, bridge := range map[string]string{h.port: own, near: own, far: "br0"} {
		ip(h.t, "-n", h.bridge, "link", "set", port, "master", bridge, "up")
	}
	ip(h.t, "-n", h.bridge, "link", "set", own, "up")
	var pumps sync.WaitGroup
	pumps.Go(func() { l.carry(taps[0], taps[1]) })
	pumps.Go(func() { l.carry(taps[1], taps[0]) })
	h.t.Cleanup(func() {
		if err := errors.Join(taps[0].Close(), taps[1].Close()); err != nil {
			h.t.Error(err)
		}
		pumps.Wait()
	})
}

// openTap makes a network device whose frames are read from a file, and written to it.
func openTap(name string) (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	request, err := unix.NewIfreq(name)
	if err == nil {
		request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

// carry takes frames from one end to the other until an end is closed.
func (l *lossyLink) carry(from, to *os.File) {
	type frame struct {
		bytes []byte
		at    time.Time // when it arrives
	}
	under := make(chan frame, 4096)
	go func() {
		defer close(under)
		buffer := make([]byte, 1<<16)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			if l.rng.Float64() < l.loss {
				l.lost.Add(1)
				continue
			}
			select {
			case under <- frame{append([]byte(nil), buffer[:n]...), time.Now().Add(l.delay)}:
			default: // as in any router whose queue is full
				l.lost.Add(1)
			}
		}
	}()
	for f := range under {
		time.Sleep(time.Until(f.at))
		_, _ = to.Write(f.bytes) // a failed write counts as packet loss
	}
}

// TestBadLine: with 20 ms of latency between machines and 1% packet loss, reads and writes work, no
// server is declared dead, and no replica is dropped.
func TestBadLine(t *testing.T) {
	suite.Soak(t)
	suite.Need(t, "/dev/net/tun")
	hosts := newHosts(t, 5, ipv4)
	first, user := hosts[0], hosts[4]
	l := &lossyLink{delay: 10 * time.Millisecond, loss: 0.005, rng: suite.Rand(t)}
	for _, h := range hosts {
		h.replaceCable(l)
	}
	newCluster(t, hosts[:4])
	user.login(first)
	inside(t, user.ns, func() error {
		begin := time.Now()
		conn, err := net.Dial("tcp", net.JoinHostPort(first.addr, cli.DefaultMasterPort))
		if err != nil {
			return err
		}
		if took := time.Since(begin); took < 40*time.Millisecond {
			t.Errorf("there and back in %v: the lines are too short", took)
		}
		return conn.Close()
	})
	work := beginWorkload(user.mount())
	first.staysHealthy(func() bool { return len(work.all["blocks"].done()) >= 2 })
	work.end()
	if l.lost.Load() == 0 {
		t.Error("no packet was lost")
	}
}
