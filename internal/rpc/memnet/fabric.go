package memnet

import (
	"math"
	"slices"
	"sync"
	"time"
)

// fabric transmits packets between lines that have a rate. It models a switch that never blocks,
// and an ideal TCP: a packet occupies the sender's and the receiver's line at the same time, and
// the flows that have packets get max-min fair rates (Bertsekas and Gallager, Data Networks,
// §6.5.2).
type fabric struct {
	mu     sync.Mutex
	active []*flow     // guarded by mu, as all below: the flows that have packets
	at     time.Time   // up to when the flows have been credited
	timer  *time.Timer // fires when the next packet is complete; nil before the first
}

// flow is the traffic of one pipe. fabric.mu guards it, except for lines, which never changes.
type flow struct {
	lines  [2]*line // the writer's and the reader's
	queue  []queued // oldest first
	rate   float64  // bytes per second
	credit float64  // bytes of queue that have been transmitted
}

// queued is a packet that has not been transmitted completely.
type queued struct {
	bytes float64
	sent  func() // called afterwards, with no lock held
}

// limited reports whether one of the flow's lines has a rate.
func (f *flow) limited() bool { return f.lines[0].rate.Load() > 0 || f.lines[1].rate.Load() > 0 }

// send queues a packet of n bytes, and calls sent once it has been transmitted.
func (x *fabric) send(f *flow, n int, sent func()) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if f.queue = append(f.queue, queued{float64(n), sent}); len(f.queue) == 1 {
		x.changeLocked(func() { x.active, f.credit = append(x.active, f), 0 })
	}
}

// drop discards the packets of a flow.
func (x *fabric) drop(f *flow) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(f.queue) > 0 {
		x.changeLocked(func() { f.queue = nil })
	}
}

// setRate changes the rate of lines, also for the packets that they are transmitting.
func (x *fabric) setRate(bytesPerSecond int64, lines ...*line) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.changeLocked(func() {
		for _, l := range lines {
			l.rate.Store(bytesPerSecond)
		}
	})
}

// changeLocked applies a change of the flows or the lines, and adapts the rates to it.
func (x *fabric) changeLocked(change func()) {
	x.creditLocked()
	change()
	x.shareLocked()
	x.scheduleLocked()
}

// creditLocked credits each flow with what it has transmitted since the last call.
func (x *fabric) creditLocked() {
	now := time.Now()
	passed := now.Sub(x.at).Seconds()
	for _, f := range x.active {
		f.credit += f.rate * passed
	}
	x.at = now
}

// shareLocked removes the idle flows and gives the others their rates. It repeatedly finds the line
// that has the least to offer each of its remaining flows, and gives them that much.
func (x *fabric) shareLocked() {
	x.active = slices.DeleteFunc(x.active, func(f *flow) bool { return len(f.queue) == 0 })
	for _, f := range x.active {
		for _, l := range f.lines {
			l.spare, l.flows = float64(l.rate.Load()), 0
		}
	}
	for _, f := range x.active {
		f.lines[0].flows++
		f.lines[1].flows++
	}
	for left := slices.Clone(x.active); len(left) > 0; {
		var bottleneck *line
		share := math.MaxFloat64 // stays so if the remaining flows have lost their limits
		for _, f := range left {
			for _, l := range f.lines {
				if offer := l.spare / float64(l.flows); l.rate.Load() > 0 && offer < share {
					bottleneck, share = l, offer
				}
			}
		}
		left = slices.DeleteFunc(left, func(f *flow) bool {
			if bottleneck != nil && !slices.Contains(f.lines[:], bottleneck) {
				return false
			}
			f.rate = share
			for _, l := range f.lines {
				l.spare -= share
				l.flows--
			}
			return true
		})
	}
}

// scheduleLocked sets the timer for the next packet that will be complete.
func (x *fabric) scheduleLocked() {
	if len(x.active) == 0 {
		return
	}
	seconds := math.MaxFloat64
	for _, f := range x.active {
		seconds = min(seconds, max(0, f.queue[0].bytes-f.credit)/f.rate)
	}
	wait := max(1, time.Duration(math.Ceil(seconds*float64(time.Second))))
	if x.timer == nil {
		x.timer = time.AfterFunc(wait, x.complete)
	} else {
		x.timer.Reset(wait)
	}
}

// complete hands over the packets that have been transmitted. The timer calls it.
func (x *fabric) complete() {
	x.mu.Lock()
	x.creditLocked()
	var done []queued
	idle := false
	for _, f := range x.active {
		for len(f.queue) > 0 && f.credit >= f.queue[0].bytes {
			f.credit -= f.queue[0].bytes
			done = append(done, f.queue[0])
			f.queue[0] = queued{}
			f.queue = f.queue[1:]
		}
		idle = idle || len(f.queue) == 0
	}
	if idle {
		x.shareLocked()
	}
	x.scheduleLocked()
	x.mu.Unlock()
	for _, q := range done {
		q.sent()
	}
}
