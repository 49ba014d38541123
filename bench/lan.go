package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"dfs/bench/internal/stats"
	"dfs/internal/dfs"
)

// With -lan, the comparison with peers runs on a simulated LAN, and the masters have slow disks.
// Two delayers (delay.go) hold back all packets of the network namespace, and the masters' syncs.

const (
	lanRoundTrip = 400 * time.Microsecond
	lanSync      = 5 * time.Millisecond
	// lanMTU is about that of loopback, so that the LAN adds little CPU time.
	lanMTU = 65520
)

// routeThroughTUN sends packets to the device "lan", although their destination is local. Those
// that come back from it match only the second rule, and are delivered.
const routeThroughTUN = `ip link set lan mtu $MTU txqueuelen 10000 up
	for key in route_localnet accept_local; do echo 1 >/proc/sys/net/ipv4/conf/lan/$key; done
	for device in all lan; do echo 0 >/proc/sys/net/ipv4/conf/$device/rp_filter; done
	for host in 127.0.0.1 ` + peerHost + `; do ip route add $host dev lan src $host table 100; done
	ip rule add pref 1 iif lo lookup 100; ip rule add pref 2 lookup local; ip rule del pref 0`

// lan is the simulated LAN. A nil *lan stands for loopback and the real disk.
type lan struct {
	packets, syncs *delayer
	slowThread     chan func() // runs functions in the thread that has the seccomp filter
}

// startLAN turns this process's network namespace into a LAN. It calibrates the syncs in dir. The
// caller must call stop, also after an error.
func startLAN(ctx context.Context, dir string) (*lan, error) {
	l := &lan{slowThread: make(chan func())}
	go func() {
		// A filter cannot be removed, so the thread must never run another goroutine.
		runtime.LockOSThread()
		for f := range l.slowThread {
			f()
		}
	}()
	tun, err := openTUN("lan")
	if err != nil {
		return l, fmt.Errorf("creating a TUN device: %w", err)
	}
	if l.packets, err = startDelayer(delayPackets, tun); err != nil {
		return l, err
	}
	if _, err := script(ctx, "/", routeThroughTUN, fmt.Sprint("MTU=", lanMTU)); err != nil {
		return l, err
	}
	var listener *os.File
	if err := l.withSlowSyncs(func() (err error) { listener, err = interceptSyncs(); return err }); err != nil {
		return l, fmt.Errorf("installing a seccomp filter, which needs Linux 5.19: %w", err)
	}
	if l.syncs, err = startDelayer(delaySyncs, listener); err != nil {
		return l, err
	}
	setRoundTrip := func(d time.Duration) error { return l.packets.set(d / 2) }
	if err := calibrate(lanRoundTrip, 0.5, setRoundTrip, measureRoundTrip); err != nil {
		return l, err
	}
	// Other programs can slow the real disk down for seconds, so that measurement counts for less.
	return l, calibrate(lanSync, 0.9, l.syncs.set, func() (time.Duration, error) { return l.measureSync(dir) })
}

func (l *lan) stop() (err error) {
	for _, d := range []*delayer{l.packets, l.syncs} {
		if d != nil {
			err = errors.Join(err, d.stop())
		}
	}
	close(l.slowThread)
	return err
}

// withSlowSyncs calls f so that its syncs are slow, and those of the processes that it starts. That
// does not extend to its goroutines.
func (l *lan) withSlowSyncs(f func() error) error {
	if l == nil {
		return f()
	}
	done := make(chan error)
	l.slowThread <- func() { done <- f() }
	return <-done
}

// slowDownMasters restarts the masters of a new cluster with slow syncs.
func (e *env) slowDownMasters(ctx context.Context) error {
	for _, n := range e.cluster.Nodes("master") {
		if err := e.dfs(ctx, "local", "stop", n.Name, "--dir", e.inCluster()); err != nil {
			return err
		}
	}
	return e.lan.withSlowSyncs(func() error { return e.up(ctx) })
}

func openTUN(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

// interceptSyncs makes each sync of this thread and of its future children wait for the returned
// listener. Other system calls stay in the kernel.
func interceptSyncs() (*os.File, error) {
	const jumpIfEqual, verdict = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // loads the number of the call
		{Code: jumpIfEqual, K: unix.SYS_FSYNC, Jt: 3},
		{Code: jumpIfEqual, K: unix.SYS_FDATASYNC, Jt: 2},
		{Code: jumpIfEqual, K: unix.SYS_SYNCFS, Jt: 1},
		{Code: verdict, K: unix.SECCOMP_RET_ALLOW},
		{Code: verdict, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	// Without WAIT_KILLABLE_RECV, a signal would restart the delay. Without SPEC_ALLOW, some
	// kernels would slow the masters down with a mitigation of Spectre.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return nil, errno
	}
	return os.NewFile(fd, "seccomp"), nil
}

// calibrate sets a delay with which an operation takes the wanted time, including what it takes by
// itself. It goes by the fastest of three measurements, and keeps at least a share of that time as
// the delay, so that a busy moment cannot make the whole run too fast.
func calibrate(want time.Duration, share float64, set func(time.Duration) error, measure func() (time.Duration, error)) error {
	if err := set(want); err != nil {
		return err
	}
	excess := want - time.Duration(share*float64(want))
	for range 3 {
		got, err := measure()
		if err != nil {
			return err
		}
		excess = min(excess, got-want)
	}
	return set(want - excess)
}

// latencies are the measured conditions of a row, in milliseconds.
type latencies struct {
	RoundTrip float64 `json:"round_trip_ms"`
	Sync      float64 `json:"master_sync_ms"`
}

func (l *lan) measure(dir string) (*latencies, error) {
	roundTrip, err := measureRoundTrip()
	if err != nil {
		return nil, fmt.Errorf("measuring the round trip: %w", err)
	}
	sync, err := l.measureSync(dir)
	return &latencies{RoundTrip: 1e3 * roundTrip.Seconds(), Sync: 1e3 * sync.Seconds()}, err
}

// measureRoundTrip returns the median time in which a byte is echoed over TCP.
func measureRoundTrip() (time.Duration, error) {
	near, far, err := loopbackPair()
	if err != nil {
		return 0, err
	}
	defer near.Close()
	defer far.Close()
	send := func(from io.Writer, to io.Reader) (err error) {
		var b [1]byte
		if _, err = from.Write(b[:]); err == nil {
			_, err = to.Read(b[:])
		}
		return err
	}
	return medianTime(200, func() error { return errors.Join(send(near, far), send(far, near)) })
}

// measureSync returns the median time that a master would need to append 4 KiB in dir and sync it.
func (l *lan) measureSync(dir string) (took time.Duration, _ error) {
	f, err := os.CreateTemp(dir, "sync-")
	if err != nil {
		return 0, err
	}
	block := randomBytes(4*dfs.KiB, 4)
	err = l.withSlowSyncs(func() (err error) {
		took, err = medianTime(20, func() error {
			_, err := f.Write(block)
			return errors.Join(err, unix.Fdatasync(int(f.Fd())))
		})
		return err
	})
	return took, errors.Join(err, f.Close(), os.Remove(f.Name()))
}

func medianTime(n int, do func() error) (time.Duration, error) {
	var times []float64
	for range n {
		began := time.Now()
		if err := do(); err != nil {
			return 0, err
		}
		times = append(times, float64(time.Since(began)))
	}
	return time.Duration(stats.Median(times)), nil
}
