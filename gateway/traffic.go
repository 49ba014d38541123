package gateway

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/meter"
)

const (
	// sampleEvery is the interval over which rates are computed.
	sampleEvery = 5 * time.Second
	// maxAccounts bounds the pairs of user and key that are counted separately.
	maxAccounts = 1024
	// otherUsers names the account for all users beyond maxAccounts.
	otherUsers = "(others)"
	// requestBytes is how many bytes weigh as much as a request when accounts are ranked.
	requestBytes = 64 << 10
)

// traffic counts requests by operation and status, and by user and key. It is safe for concurrent
// use.
type traffic struct {
	mu        sync.Mutex
	durations map[outcome]*meter.Histogram // guarded by mu
	accounts  map[accountName]*account     // guarded by mu
	retired   Usage                        // guarded by mu: the sum of the accounts that were dropped
	sampledAt time.Time                    // guarded by mu
	rates     []frontend.UserLoad          // guarded by mu; replaced, never changed
}

type outcome struct {
	op     string
	status int // 0: aborted
}

type accountName struct{ user, key string }

// account counts bytes as they are transferred, so that a long transfer is visible before it ends.
type account struct {
	sent, received atomic.Int64
	requests, open int64 // guarded by traffic.mu
	sampled        Usage // guarded by traffic.mu
}

func (a *account) usageLocked() Usage { return Usage{a.requests, a.sent.Load(), a.received.Load()} }

func newTraffic(now time.Time) *traffic {
	return &traffic{durations: map[outcome]*meter.Histogram{}, accounts: map[accountName]*account{}, sampledAt: now}
}

// charge counts a request and returns the account for its bytes. finish releases the account.
func (t *traffic) charge(user, key string) *account {
	t.mu.Lock()
	defer t.mu.Unlock()
	name := accountName{user, key}
	if t.accounts[name] == nil && len(t.accounts) >= maxAccounts {
		name = accountName{user: otherUsers}
	}
	a := t.accounts[name]
	if a == nil {
		a = new(account)
		t.accounts[name] = a
	}
	a.requests++
	a.open++
	return a
}

// finish counts a request that has ended.
func (t *traffic) finish(x *exchange, took time.Duration) {
	o := outcome{x.op, x.status}
	if x.aborted {
		o.status = 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.durations[o] == nil {
		t.durations[o] = new(meter.Histogram)
	}
	t.durations[o].Observe(took)
	if x.account != nil {
		x.account.open--
	}
}

// sample computes the rates since the last call. It drops idle accounts only when the table is half
// full, so that the counters of a small site never restart.
func (t *traffic) sample(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	seconds := now.Sub(t.sampledAt).Seconds()
	t.sampledAt, t.rates = now, nil
	for name, a := range t.accounts {
		is, was := a.usageLocked(), a.sampled
		if a.sampled = is; is != was {
			t.rates = append(t.rates, frontend.UserLoad{
				User: name.user, Key: name.key, Requests: float64(is.Requests-was.Requests) / seconds,
				Sent: float64(is.Sent-was.Sent) / seconds, Received: float64(is.Received-was.Received) / seconds,
			})
		} else if a.open == 0 && len(t.accounts) > maxAccounts/2 {
			t.retired.add(is)
			delete(t.accounts, name)
		}
	}
	weight := func(u frontend.UserLoad) float64 { return u.Requests*requestBytes + u.Sent + u.Received }
	slices.SortFunc(t.rates, func(a, b frontend.UserLoad) int {
		return cmp.Or(cmp.Compare(weight(b), weight(a)), cmp.Compare(a.User, b.User), cmp.Compare(a.Key, b.Key))
	})
}

// busiestUsers returns the latest rates for the leader. A user with several keys has an entry for
// each.
func (t *traffic) busiestUsers() (list []client.UserLoad) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, u := range t.rates[:min(len(t.rates), meter.MaxReportedUsers)] {
		list = append(list, client.UserLoad{User: u.User, Requests: u.Requests, Read: u.Sent, Written: u.Received})
	}
	return list
}

// sampleTraffic updates the rates, and reports the last failed sign-ins, until ctx ends.
func (g *Gateway) sampleTraffic(ctx context.Context) {
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			g.traffic.sample(time.Now())
			g.signIns.warn(time.Now())
		case <-ctx.Done():
			return
		}
	}
}

// load returns what the Activity page shows of this gateway.
func (g *Gateway) load() frontend.Load {
	counts := g.scheduler.Counts()
	g.traffic.mu.Lock()
	defer g.traffic.mu.Unlock()
	return frontend.Load{TransferCounts: counts, Users: g.traffic.rates}
}

// Usage counts the requests of authenticated users, and the bytes of their bodies.
type Usage struct{ Requests, Sent, Received int64 }

func (u *Usage) add(more Usage) {
	u.Requests, u.Sent, u.Received = u.Requests+more.Requests, u.Sent+more.Sent, u.Received+more.Received
}

// UserUsage is the Usage of one user with one key.
type UserUsage struct {
	User, Key string
	Usage
}

// RequestTimes has the durations of the requests with one operation and outcome.
type RequestTimes struct {
	Op   string // the WebHDFS operation, "s3:" and the S3 operation, or the route of a page; otherwise "unknown"
	Code string // the status code, or "aborted" for an incomplete response
	meter.Times
}

// Metrics holds a gateway's counters since its start, and its current gauges.
type Metrics struct {
	Requests      []RequestTimes
	Total         Usage
	Users         []UserUsage // bounded in number; an evicted entry restarts at zero
	FailedSignIns int64
	// IdleTransfers have released their transfer slot; WaitingRequests are waiting for one.
	IdleTransfers, WaitingRequests int
	// S3CopiedBytes counts the bytes of multipart uploads that were written a second time.
	S3CopiedBytes int64
}

// Metrics returns the current values. The lists are unordered.
func (g *Gateway) Metrics() Metrics {
	counts, t := g.scheduler.Counts(), g.traffic
	m := Metrics{FailedSignIns: g.signIns.count(), IdleTransfers: counts.Idle, WaitingRequests: counts.Waiting}
	if g.s3 != nil {
		m.S3CopiedBytes = g.s3.CopiedBytes()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for o, h := range t.durations {
		code := strconv.Itoa(o.status)
		if o.status == 0 {
			code = "aborted"
		}
		m.Requests = append(m.Requests, RequestTimes{o.op, code, h.Times()})
	}
	m.Total = t.retired
	for name, a := range t.accounts {
		u := UserUsage{name.user, name.key, a.usageLocked()}
		m.Total.add(u.Usage)
		m.Users = append(m.Users, u)
	}
	return m
}
