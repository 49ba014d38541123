package memnet_test

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"dfs/internal/rpc/memnet"
)

// rate is that of every host in these tests, in bytes per second.
const rate = 1 << 20

// connect returns the two ends of a connection between hosts that have the rate.
func connect(t *testing.T, m *memnet.Mem, from, to string) (net.Conn, net.Conn) {
	t.Helper()
	m.SetRate(from, rate)
	m.SetRate(to, rate)
	return pairOf(t, m, from, to)
}

// wantTook checks the time since start. It allows for the transmission of two packets.
func wantTook(t *testing.T, what string, start time.Time, seconds float64) {
	t.Helper()
	if got := time.Since(start).Seconds(); got < seconds-0.001 || got > seconds+0.032 {
		t.Errorf("%s took %.3f s, want %.3f s", what, got, seconds)
	}
}

// TestSharedLinks sends one second's worth of bytes on each connection, all at once.
func TestSharedLinks(t *testing.T) {
	type transfer struct {
		from, to string
		seconds  float64
	}
	for name, transfers := range map[string][]transfer{
		"one pair":        {{"a", "b", 1}},
		"both directions": {{"a", "b", 1}, {"b", "a", 1}},
		"disjoint pairs":  {{"a", "b", 1}, {"c", "d", 1}, {"e", "f", 1}},
		"many to one":     {{"a", "z", 4}, {"b", "z", 4}, {"c", "z", 4}, {"d", "z", 4}},
		"one to many":     {{"z", "a", 4}, {"z", "b", 4}, {"z", "c", 4}, {"z", "d", 4}},
		"all to all":      {{"a", "y", 2}, {"a", "z", 2}, {"b", "y", 2}, {"b", "z", 2}},
		// The link of z limits a's first connection to a third, which leaves two thirds for its
		// second.
		"two bottlenecks": {{"a", "z", 3}, {"b", "z", 3}, {"c", "z", 3}, {"a", "y", 1.5}},
	} {
		t.Run(name, func(t *testing.T) {
			onMem(t, func(t *testing.T, m *memnet.Mem) {
				start := time.Now()
				var wg sync.WaitGroup
				for _, x := range transfers {
					w, r := connect(t, m, x.from, x.to)
					wg.Go(func() { _, _ = w.Write(make([]byte, rate)) })
					wg.Go(func() {
						_, _ = io.CopyN(io.Discard, r, rate)
						wantTook(t, x.from+" to "+x.to, start, x.seconds)
					})
				}
				wg.Wait()
			})
		})
	}
}

// TestRelay: a host that forwards what it receives overlaps the two hops.
func TestRelay(t *testing.T) {
	onMem(t, func(t *testing.T, m *memnet.Mem) {
		a, in := connect(t, m, "a", "b")
		out, c := connect(t, m, "b", "c")
		start := time.Now()
		go func() { _, _ = a.Write(make([]byte, rate)) }()
		go func() { _, _ = io.CopyN(out, in, rate) }()
		readN(t, c, rate)
		wantTook(t, "the relay", start, 1)
	})
}

// TestPacketsInFlight: a connection fills a long path, and transmits while its reader is busy.
func TestPacketsInFlight(t *testing.T) {
	onMem(t, func(t *testing.T, m *memnet.Mem) {
		a, b := connect(t, m, "a", "b")
		m.SetDelay("a", "b", time.Second)
		start := time.Now()
		go func() { _, _ = a.Write(make([]byte, 4*rate)) }()
		for range 32 {
			readN(t, b, rate/8)
			time.Sleep(100 * time.Millisecond)
		}
		wantTook(t, "the transfer", start, 1+4+0.1)
	})
}

// TestFreedBandwidth: a connection speeds up when another one is closed, or the limit is lifted.
func TestFreedBandwidth(t *testing.T) {
	onMem(t, func(t *testing.T, m *memnet.Mem) {
		a, b := connect(t, m, "a", "b")
		c, d := connect(t, m, "a", "d")
		start := time.Now()
		go func() { _, _ = a.Write(make([]byte, 4*rate)) }()
		go func() { _, _ = c.Write(make([]byte, 4*rate)) }()
		readN(t, b, rate/8)
		wantTook(t, "a shared link", start, 0.25)
		_ = d.Close()
		readN(t, b, rate)
		wantTook(t, "a link of its own", start, 1.25)
		m.SetRate("a", 0)
		m.SetRate("b", 0)
		readN(t, b, 3*rate-rate/8)
		wantTook(t, "a link without a limit", start, 1.25)
	})
}
