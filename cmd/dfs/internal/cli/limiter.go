package cli

import (
	"context"
	"net"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"dfs/client"
	"dfs/internal/async"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
)

// MinLimit is the lowest rate of a Limiter, in bytes per second. Below it, single replies would
// exceed the limit.
const MinLimit = 64 * dfs.KiB

const (
	// A piece of a file takes at most pieceTime, and starts only while the debt is no more than
	// that. With two in flight, file data alone never reaches maxDebt.
	pieceTime = time.Second / 8
	maxDebt   = 4 * pieceTime
)

// Limiter limits the traffic with one cluster, in both directions together. It counts every byte of
// the connections. Its debt is the time by which those bytes are ahead of the rate.
//
// File data waits in Do before it is requested, because a reply crosses the link whether or not the
// client reads it, and a call that waits in a socket can time out. The sockets wait only beyond
// maxDebt, which paces all other calls. It is safe for concurrent use.
type Limiter struct {
	bytesPerSecond int64
	inFlight       *semaphore.Weighted // bytes of the running calls of Do

	mu     sync.Mutex
	paidAt time.Time // guarded by mu: when the debt ends
}

// ParseLimit returns the rate of the option --bwlimit, or 0 for no limit.
func ParseLimit(opts Options) (bytesPerSecond int64, _ error) {
	text, ok := opts["bwlimit"]
	if !ok {
		return 0, nil
	}
	var rate conf.Size
	if err := rate.UnmarshalText([]byte(strings.TrimSuffix(strings.ToLower(text), "/s"))); err != nil || rate != 0 && rate < MinLimit {
		return 0, Usagef("Option --bwlimit needs bytes per second from 64K up, such as 500K or 20M, or 0 for no limit, not %q", text)
	}
	return int64(rate), nil
}

// NewLimiter returns the Limiter for a rate of at least MinLimit, or nil for 0.
func NewLimiter(bytesPerSecond int64) *Limiter {
	if bytesPerSecond == 0 {
		return nil
	}
	l := &Limiter{bytesPerSecond: bytesPerSecond}
	l.inFlight = semaphore.NewWeighted(2 * l.bytesIn(pieceTime))
	return l
}

func (l *Limiter) bytesIn(d time.Duration) int64 { return l.bytesPerSecond / int64(time.Second/d) }

// Piece returns the most bytes that one call of Do may move.
func (l *Limiter) Piece() int64 { return min(l.bytesIn(pieceTime)&^(dfs.BlockSize-1), 8*dfs.MiB) }

// Threads returns how many files a copy may work on, so that their small replies make no burst.
func (l *Limiter) Threads() int { return int(min(max(1, l.bytesPerSecond/(2*MinLimit)), 256)) }

// Do runs move, which transfers up to n bytes, when the limit allows that. l may be nil.
func (l *Limiter) Do(ctx context.Context, n int, move func() error) error {
	if l == nil {
		return move()
	}
	if err := l.inFlight.Acquire(ctx, int64(n)); err != nil {
		return err
	}
	defer l.inFlight.Release(int64(n))
	if err := async.Sleep(ctx, l.Count(0)-pieceTime); err != nil {
		return err
	}
	return move()
}

// Count adds n bytes to the traffic, and returns the debt.
func (l *Limiter) Count(n int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	debt := max(0, l.paidAt.Sub(now)) + time.Duration(n)*time.Second/time.Duration(l.bytesPerSecond)
	l.paidAt = now.Add(debt)
	return debt
}

// configure makes a client send all its traffic through l, and keeps its replies small.
func (l *Limiter) configure(cfg *client.Config) {
	cfg.Network = limitedNetwork{cfg.Network, l}
	cfg.HedgeAfter, cfg.NoLocalReads = -1, true
	cfg.ListBytesPerSecond = l.bytesPerSecond - l.bytesPerSecond/8 // the rest is for headers and other calls
}

type limitedNetwork struct {
	rpc.Network
	limit *Limiter
}

func (n limitedNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return limitedConn{conn, n.limit}, nil
}

// limitedConn moves at most a piece at a time, so its waits are short and need no cancellation.
type limitedConn struct {
	net.Conn
	limit *Limiter
}

func (c limitedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), int(c.limit.Piece()))])
	c.pay(n)
	return n, err
}

func (c limitedConn) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		size := min(len(p)-n, int(c.limit.Piece()))
		c.pay(size)
		size, err = c.Conn.Write(p[n : n+size])
		n += size
	}
	return n, err
}

// pay counts n bytes with an estimate of their packets' headers and acknowledgements.
func (c limitedConn) pay(n int) {
	if wait := c.limit.Count(n+n/16+100) - maxDebt; wait > 0 {
		<-time.After(wait)
	}
}
