package linkprobe

import (
	"context"
	"math/bits"
	"testing"
	"time"

	"dfs/internal/async"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// healthy is the time for a MiB at 1 Gb/s.
const healthy = 8 * time.Millisecond

// model is a server's network. Its times are for a MiB.
type model struct {
	out, in, cpu time.Duration
	pause        time.Duration    // what each call waits for the process
	roundTrip    time.Duration    // to every partner
	partner      [7]time.Duration // by id: the server's own link; negative if it is dead
	distance     [7]time.Duration // by id: what the path adds
	traffic      float64          // the share of a healthy link that others use
	burst        int64            // the bytes that others send during each transfer
	countEvery   time.Duration    // how often the driver updates its counter
	carried      int64
	countedAt    time.Time
	transfers    int
}

func (*model) Peers() []dfs.ServerID { return []dfs.ServerID{1, 2, 3, 4, 5, 6} }

func (m *model) LinkBytes() map[string]int64 {
	if time.Since(m.countedAt) >= m.countEvery {
		m.carried += int64(m.traffic * dfs.MiB * float64(time.Since(m.countedAt)) / float64(healthy))
		m.countedAt = time.Now()
	}
	return map[string]int64{"eth0": m.carried}
}

func (m *model) Transfer(ctx context.Context, with dfs.ServerID, send, receive int) (time.Duration, error) {
	if with != 0 {
		m.transfers++
		m.carried += m.burst
		time.Sleep(m.roundTrip * time.Duration(1+bits.Len(uint(send+receive)/14_000))) // TCP's slow start
	}
	time.Sleep(m.pause)
	takes := m.cpu
	switch {
	case m.partner[with] < 0:
		return 0, dfserr.ErrUnavailable
	case with != 0 && send > 0:
		takes = max(takes, m.partner[with], m.out) + m.distance[with]
	case with != 0:
		takes = max(takes, m.partner[with], m.in) + m.distance[with]
	}
	return m.partner[with], async.Sleep(ctx, takes*time.Duration(send+receive)/dfs.MiB)
}

// steps reports whether the link is degraded after n steps.
func steps(t *testing.T, p *Prober, n int) bool {
	for range n {
		time.Sleep(time.Until(time.Now().Truncate(Interval).Add(Interval)))
		p.Step(t.Context())
	}
	_, degraded := p.State()
	return degraded
}

func TestProber(t *testing.T) {
	const slow = 10 * healthy
	nothing, throttle := func(*model) {}, func(m *model) { m.out, m.in = slow, slow }
	all := [7]time.Duration{0, slow, slow, slow, slow, slow, slow}
	for name, tc := range map[string]struct {
		always, later func(*model)
		want          bool
	}{
		"healthy":          {nothing, nothing, false},
		"slow":             {nothing, throttle, true},
		"slow to send":     {nothing, func(m *model) { m.out = slow }, true},
		"slow to receive":  {nothing, func(m *model) { m.in = slow }, true},
		"almost stopped":   {nothing, func(m *model) { m.in = time.Hour }, true},
		"a dead partner":   {func(m *model) { m.partner[1] = -1 }, throttle, true},
		"somewhat slower":  {nothing, func(m *model) { m.in = 4 * healthy }, false},
		"always slow":      {throttle, nothing, true},
		"pausing":          {nothing, func(m *model) { m.pause = slow }, true},
		"still fast":       {func(m *model) { m.out, m.in = healthy/10, healthy/10 }, func(m *model) { m.in = healthy }, false},
		"busy":             {nothing, func(m *model) { m.out, m.traffic = slow, 0.9 }, false},
		"busy in bursts":   {nothing, func(m *model) { m.out, m.burst = slow, 9*dfs.MiB }, false},
		"late counters":    {nothing, func(m *model) { m.out, m.traffic, m.countEvery = slow, 0.9, time.Second }, false},
		"short of CPU":     {nothing, func(m *model) { m.cpu = slow }, false},
		"slow partners":    {nothing, func(m *model) { m.partner = all }, false},
		"distant partners": {func(m *model) { m.distance = all; m.distance[1] = 0 }, nothing, false},
		"far away":         {func(m *model) { m.roundTrip = maxRoundTrip }, nothing, false},
		"far and slow":     {func(m *model) { m.roundTrip = maxRoundTrip }, throttle, true},
		"two slow paths":   {nothing, func(m *model) { m.distance[1], m.distance[3] = slow, slow }, false},
	} {
		bubble.Test(t, func(t *testing.T) {
			m := &model{out: healthy, in: healthy, traffic: 0.01, countedAt: time.Now()}
			tc.always(m)
			p := New(m)
			before := steps(t, p, 10)
			if tc.later(m); steps(t, p, partners-1) && !(before && tc.want) {
				t.Errorf("%s: degraded too early", name)
			}
			for range 3 {
				if got := steps(t, p, 3); got != tc.want {
					t.Errorf("%s: degraded is %v", name, got)
				}
			}
			if m.out, m.in, m.traffic, m.pause = healthy, healthy, 0, 0; steps(t, p, 6) {
				t.Errorf("%s: degraded after the recovery", name)
			}
		})
	}
}

func TestIdleLinkIsSeldomProbed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := &model{out: healthy, in: healthy}
		p := New(m)
		steps(t, p, partners)
		m.transfers, m.out = 0, 10*healthy
		if steps(t, p, int(idleInterval/Interval)); m.transfers > 0 {
			t.Errorf("%d transfers on an idle link", m.transfers)
		}
		if !steps(t, p, partners) {
			t.Error("the slow link has not been found")
		}
	})
}

// The leader's verdict ended while a fault came and went.
func TestRelapseIsFoundSooner(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := &model{out: 10 * healthy, in: healthy, traffic: 0.01, countedAt: time.Now()}
		p := New(m)
		steps(t, p, partners)
		if m.out = healthy; steps(t, p, partners) {
			t.Error("degraded after the recovery")
		}
		if m.out = 10 * healthy; !steps(t, p, partners-1) {
			t.Error("not degraded after the relapse")
		}
	})
}
