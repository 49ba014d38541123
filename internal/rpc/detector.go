package rpc

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// Vigil tells chunkservers that have stopped from those that are slow. To the network a frozen
// process looks like a busy one: the kernel accepts its connections and acknowledges its packets.
// So a server that somebody waits for is asked a question that needs neither disk nor locks, on a
// connection that carries nothing else. Whatever it says, there or elsewhere (Heard), shows that it
// is alive; how long it may take for that depends on how long it usually does.
//
// Only silence that this process was awake for counts: one that was frozen itself, or got no
// processor, has heard nobody and blames nobody for it.
//
// Safe for concurrent use; mu is held for moments only. While nobody waits for anybody it does
// nothing. One goroutine per server that somebody waits for, and one per question, are joined by
// Close.
type Vigil struct {
	ping   func(ctx context.Context, id dfs.ServerID) error
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	busy   atomic.Int32 // len(peers), for Heard

	mu     sync.Mutex
	closed bool                      // guarded by mu
	peers  map[dfs.ServerID]*watched // guarded by mu
}

// watched is a server that somebody waits for, or did a moment ago. Vigil.mu guards it.
type watched struct {
	wantedAt time.Time
	silence  time.Duration // for how long it has said nothing since a question
	latency  time.Duration // how long it takes to answer, a moving mean
	pinging  bool          // a question is unanswered
	calls    map[*watchedCall]struct{}
}

// watchedCall is a call that ends when its server has been silent for too long.
type watchedCall struct {
	timeout time.Duration
	end     context.CancelCauseFunc
	done    bool // guarded by Vigil.mu
}

const (
	// How often the clock is looked at while an answer stays out: at first, and when it has for as
	// long as readers wait.
	pollStep, pollLongStep = 20 * time.Millisecond, 100 * time.Millisecond
	// The pause between an answer and the next question: at first, and at most. It doubles, for
	// questions are work for a busy machine, too.
	pingPause, maxPingPause = 100 * time.Millisecond, 800 * time.Millisecond
	// pingTimeout is when a question is put again: the first may have been lost with its connection.
	pingTimeout = 2 * time.Second
	// watchResponsiveFor is for how long after the last use a server is watched that answers, vigilHopes for
	// how long one is that does not.
	watchResponsiveFor = time.Second
	watchSilentFor     = time.Minute
	// latencyFactor is how many times longer than usual an answer may take, up to vigilMost.
	latencyFactor = 4
	maxSilence    = 5 * time.Second
)

// NewVigil returns a Vigil that puts questions by ask, whose error tells whether there was an
// answer (Answers).
func NewVigil(ping func(ctx context.Context, id dfs.ServerID) error) *Vigil {
	v := &Vigil{ping: ping, peers: map[dfs.ServerID]*watched{}}
	v.ctx, v.cancel = context.WithCancel(context.Background())
	return v
}

// Close ends all watching. Nobody is silent from then on.
func (v *Vigil) Close() {
	v.mu.Lock()
	v.closed = true
	v.mu.Unlock()
	v.cancel()
	v.wg.Wait()
}

// Stopped reports whether a server has said nothing for so long, although it was asked, that it
// counts as stopped. It is for somebody who waits for the server and has no other: from the first
// call on the server is asked, as long as calls go on.
func (v *Vigil) Stopped(id dfs.ServerID) bool { return v.timedOut(id, dfs.SilentAfter) }

// Late is Stopped for somebody who can try another server as well, and so need not be sure.
func (v *Vigil) Late(id dfs.ServerID) bool { return v.timedOut(id, dfs.ReadLateAfter) }

func (v *Vigil) timedOut(id dfs.ServerID, timeout time.Duration) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	w := v.watchLocked(id)
	return w != nil && w.timedOut(timeout)
}

// Avoid reports whether a server was late when somebody waited for it last, and has not been heard
// since. It asks nothing.
func (v *Vigil) Avoid(id dfs.ServerID) bool {
	if v.busy.Load() == 0 {
		return false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	w := v.peers[id]
	return w != nil && w.timedOut(dfs.ReadLateAfter)
}

// Heard notes a sign of life.
func (v *Vigil) Heard(id dfs.ServerID) {
	if v.busy.Load() == 0 {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if w := v.peers[id]; w != nil {
		w.silence = 0
	}
}

// Over returns a connection to a server whose unary calls are given up when the server has stopped:
// their errors wrap ErrUnavailable then.
func (v *Vigil) Over(cc grpc.ClientConnInterface, id dfs.ServerID) grpc.ClientConnInterface {
	return watchedConn{cc, v, id}
}

type watchedConn struct {
	grpc.ClientConnInterface
	detector *Vigil
	id       dfs.ServerID
}

func (c watchedConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return c.detector.call(ctx, c.id, dfs.AskAfter, &watchedCall{timeout: dfs.SilentAfter}, func(ctx context.Context) error {
		return c.ClientConnInterface.Invoke(ctx, method, args, reply, opts...)
	})
}

// Try makes a call for what can be done in another way as well: it is given up, with an error for
// which IsSilent is true, when the server is late.
func (v *Vigil) Try(ctx context.Context, id dfs.ServerID, call func(context.Context) error) error {
	return v.call(ctx, id, dfs.ReadAskAfter, &watchedCall{timeout: dfs.ReadLateAfter}, call)
}

func (v *Vigil) call(ctx context.Context, id dfs.ServerID, askAfter time.Duration, c *watchedCall, call func(context.Context) error) error {
	ctx, c.end = context.WithCancelCause(ctx)
	defer c.end(nil)
	timer := time.AfterFunc(askAfter, func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		if w := v.watchLocked(id); w != nil && !c.done {
			w.calls[c] = struct{}{}
		}
	})
	err := call(ctx)
	timer.Stop()
	v.mu.Lock()
	c.done = true
	if w := v.peers[id]; w != nil {
		delete(w.calls, c)
	}
	v.mu.Unlock()
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errSilent) {
		return cause
	}
	return err
}

// errSilent marks errors that say that a server was given up for its silence.
var errSilent = dfserr.Errorf(dfserr.ErrUnavailable, "no sign of life")

// IsSilent reports whether err is that of a call that was given up because the server had fallen
// silent.
func IsSilent(err error) bool { return errors.Is(err, errSilent) }

// watchLocked has a server watched from now on; nil when the Vigil is closed.
func (v *Vigil) watchLocked(id dfs.ServerID) *watched {
	if v.closed {
		return nil
	}
	w := v.peers[id]
	if w == nil {
		w = &watched{calls: map[*watchedCall]struct{}{}}
		v.peers[id] = w
		v.busy.Add(1)
		v.wg.Go(func() { v.watch(id, w) })
	}
	w.wantedAt = time.Now()
	return w
}

// timedOut reports whether the server has been silent for longer than patience, or than is usual for
// it.
func (w *watched) timedOut(timeout time.Duration) bool {
	return w.silence >= min(maxSilence, max(timeout, latencyFactor*w.latency))
}

// watch asks a server again and again until nobody waits for it.
func (v *Vigil) watch(id dfs.ServerID, w *watched) {
	ctx, cancel := context.WithCancel(v.ctx)
	defer cancel()
	timer := time.NewTimer(0)
	defer timer.Stop()
	last, wait, pause := time.Now(), pollStep, pingPause
	askAt := last
	for {
		now := time.Now()
		// A step that took much longer than it should was not this process's to listen in.
		step := min(now.Sub(last), wait+pollStep)
		last = now
		v.mu.Lock()
		if w.pinging {
			w.silence += step
		} else {
			w.silence = 0
		}
		if len(w.calls) > 0 {
			w.wantedAt = now
			for c := range w.calls {
				if w.timedOut(c.timeout) {
					c.end(dfserr.Errorf(errSilent, "chunkserver %s", id))
					delete(w.calls, c)
				}
			}
		}
		kept := watchResponsiveFor
		if w.silence > 0 {
			kept = watchSilentFor
		}
		if now.Sub(w.wantedAt) > kept || v.closed {
			delete(v.peers, id)
			v.busy.Add(-1)
			v.mu.Unlock()
			return
		}
		if !w.pinging && !now.Before(askAt) {
			w.pinging = true
			v.wg.Go(func() { v.pingUntilAnswered(ctx, id, w) })
			askAt = now.Add(pause)
			pause = min(2*pause, maxPingPause)
		}
		wait = pollStep
		if !w.pinging || w.silence > 2*dfs.ReadLateAfter {
			wait = pollLongStep
		}
		v.mu.Unlock()
		timer.Reset(wait)
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
	}
}

// pingUntilAnswered asks one question, again while it may have been lost, until the watching ends.
func (v *Vigil) pingUntilAnswered(ctx context.Context, id dfs.ServerID, w *watched) {
	for ctx.Err() == nil {
		begun := time.Now()
		limited, cancel := context.WithTimeout(ctx, pingTimeout)
		err := v.ping(limited, id)
		cancel()
		if Answers(err) {
			v.mu.Lock()
			w.pinging, w.silence = false, 0
			w.latency += (min(time.Since(begun), dfs.SilentAfter) - w.latency) / 4
			v.mu.Unlock()
			return
		}
		pause := time.NewTimer(pingPause)
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
		}
	}
}

// Answers reports whether the outcome of a call is an answer of the server's, if only that the
// question makes no sense.
func Answers(err error) bool {
	return err == nil || !errors.Is(err, dfserr.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled)
}
