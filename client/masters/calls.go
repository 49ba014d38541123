package masters

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// Call makes one attempt of a call. It may be called again with another master.
type Call func(ctx context.Context, c dfsv1.MasterClient) error

// NewBackoff returns the pauses between attempts at a master.
func NewBackoff() rpc.Backoff {
	return rpc.Backoff{First: 10 * time.Millisecond, Last: time.Second}
}

// pauses are those of attempts that may find no master: short while another one may be about to
// lead.
type pauses struct {
	soon, later rpc.Backoff
	until       time.Time // soon counts; the zero time: there was no pause yet
}

// electionTakes is longer than until there is another leader.
const electionTakes = 3 * time.Second

func newPauses() *pauses {
	return &pauses{soon: rpc.Backoff{First: 10 * time.Millisecond, Last: 100 * time.Millisecond}, later: NewBackoff()}
}

func (p *pauses) wait(ctx context.Context) error {
	if p.until.IsZero() {
		p.until = time.Now().Add(electionTakes)
	}
	if time.Now().Before(p.until) {
		return p.soon.Wait(ctx)
	}
	return p.later.Wait(ctx)
}

func (p *pauses) reset() { *p = *newPauses() }

// turn is which master to try first.
type turn struct {
	addrs []string
	at    int
}

// learn takes a leader's word of where all masters are, if a reply has it. Those that the client
// was told at first stay behind them.
func (m *Conn) learn(reply any) {
	r, ok := reply.(interface{ GetMasters() []string })
	if !ok {
		return
	}
	now, addrs := m.turn.Load(), r.GetMasters()
	if len(addrs) == 0 || slices.Equal(addrs, now.addrs[:min(len(addrs), len(now.addrs))]) {
		return
	}
	next := &turn{addrs: rpc.Addresses(addrs, m.cfg.Addrs)}
	next.at = max(0, slices.Index(next.addrs, now.addrs[now.at]))
	m.turn.CompareAndSwap(now, next)
	if err := m.cfg.Member.Learn(addrs); err != nil {
		m.cfg.Logger.Debug("where the masters are is not kept", "error", err)
	}
}

// hear takes the word of a master that does not lead, and may know less.
func (m *Conn) hear(cluster uint64, addrs []string) {
	m.cluster.CompareAndSwap(0, cluster)
	now := m.turn.Load()
	next := &turn{rpc.Addresses(now.addrs, addrs), now.at}
	if len(next.addrs) > len(now.addrs) {
		m.turn.CompareAndSwap(now, next)
	}
}

// Call makes attempts until one gives an answer: success, or an error that trying again does not
// change. Attempts that end in a Backoff-class error, a broken connection or the attempt's own
// time-out are repeated until ctx ends, at the next master when the one tried does not lead or does
// not answer.
func (r Ready) Call(ctx context.Context, call Call) error {
	_, err := r.call(ctx, call)
	return err
}

// call is Call. doubt: an attempt may have reached a master without its answer reaching us.
func (r Ready) call(ctx context.Context, call Call) (doubt bool, err error) {
	m, pause := r.m, newPauses()
	var last error
	for {
		if err := ctx.Err(); err != nil {
			return doubt, m.GaveUp(err, last)
		}
		held := m.login.held()
		c, i, err := m.pick()
		if err != nil {
			return doubt, err
		}
		actx, cancel := context.WithTimeout(ctx, m.cfg.CallTimeout)
		late := m.whenSilent(actx, i, cancel, func() bool { return true })
		err = call(actx, c)
		late.Stop()
		cancel()
		switch {
		case err == nil:
			m.answered()
			return doubt, nil
		case ctx.Err() != nil:
			if last == nil {
				last = err
			}
			return true, m.GaveUp(ctx.Err(), last)
		case errors.Is(err, dfserr.ErrNotLeader), rpc.IsRefused(err):
			m.blame(i)
			m.hear(dfserr.Masters(err))
		case errors.Is(err, dfserr.ErrUnavailable), errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
			doubt = true // also when canceled: a master that stops cancels its handlers
			m.blame(i)
		case m.login.anew(ctx, held, err):
			continue
		case dfserr.ClassOf(err) != dfserr.Backoff:
			m.answered()
			return doubt, err
		}
		if last == nil || !rpc.IsRefused(err) { // where another one runs, the cluster does
			last = err
		}
		m.failed.Store(&err)
		if err := pause.wait(ctx); err != nil {
			return doubt, m.GaveUp(err, last)
		}
	}
}

// Once makes one attempt, for callers that have another way when it fails.
func (r Ready) Once(ctx context.Context, call Call) error {
	c, _, err := r.m.pick()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, r.m.cfg.CallTimeout)
	defer cancel()
	return call(ctx, c)
}

// pick returns the master to try, and its turn for blame.
func (m *Conn) pick() (dfsv1.MasterClient, *turn, error) {
	t := m.turn.Load()
	cc, err := m.cfg.Pool.GetCalls(t.addrs[t.at], m.wanted(t.addrs[t.at]))
	if err != nil {
		return nil, t, err
	}
	return dfsv1.NewMasterClient(line{cc, m}), t, nil
}

// wanted returns the cluster that a master must be of, 0 for any: that of an address which the
// client was told by others, where another cluster may be by now. Certificates say so by
// themselves.
func (m *Conn) wanted(addr string) dfs.ServerID {
	if slices.Contains(m.cfg.Addrs, addr) {
		return 0
	}
	return m.own()
}

// own returns the client's cluster as masters compare it on plain connections, 0 where there are
// certificates.
func (m *Conn) own() dfs.ServerID {
	if m.cfg.Member != nil {
		return 0
	}
	return dfs.ServerID(m.cluster.Load())
}

// blame moves on to the next master unless somebody has already.
func (m *Conn) blame(t *turn) {
	if len(t.addrs) > 1 {
		m.turn.CompareAndSwap(t, &turn{t.addrs, (t.at + 1) % len(t.addrs)})
	}
}

// patience is how long a master may leave a question unanswered before it is found out whether
// another one leads, and lookEvery how often.
const (
	patience  = time.Second
	lookEvery = 500 * time.Millisecond
)

// whenSilent returns a timer that runs for a question to a master. When it has run out, and another
// master leads, it gives the question up. It looks for one until ctx ends, or waiting returns
// false.
func (m *Conn) whenSilent(ctx context.Context, t *turn, giveUp context.CancelFunc, waiting func() bool) *time.Timer {
	return time.AfterFunc(patience, func() {
		if len(t.addrs) == 1 {
			return
		}
		tick := time.NewTicker(lookEvery)
		defer tick.Stop()
		for waiting() {
			next := m.found.Load()
			m.look(ctx, t)
			select {
			case <-next.done:
				if next.leads != t.addrs[t.at] {
					giveUp()
					return
				}
			case <-ctx.Done():
				return
			case <-tick.C:
			}
		}
	})
}

// finding is the next master that look finds to lead.
type finding struct {
	done  chan struct{} // closed when leads is set
	leads string
}

// look asks the other masters whether they lead, unless somebody does already, and turns to one
// that does.
func (m *Conn) look(ctx context.Context, t *turn) {
	if !m.looking.CompareAndSwap(false, true) {
		return
	}
	defer m.looking.Store(false)
	others := slices.Delete(slices.Clone(t.addrs), t.at, t.at+1)
	leads := m.cfg.Pool.FindServing(ctx, others, m.own())
	if leads == "" {
		return
	}
	m.cfg.Logger.Debug("a master does not answer, and another one leads", "silent", t.addrs[t.at], "leads", leads)
	if now := m.turn.Load(); slices.Contains(now.addrs, leads) {
		m.turn.CompareAndSwap(now, &turn{now.addrs, slices.Index(now.addrs, leads)})
	}
	found := m.found.Swap(&finding{done: make(chan struct{})})
	found.leads = leads
	close(found.done)
}

// line is a connection on which requests show their permits, and whose replies are noted.
type line struct {
	grpc.ClientConnInterface
	m *Conn
}

// Invoke makes a unary call.
func (l line) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	limited := l.m.Permits.needed()
	if limited {
		l.m.Permits.show(req)
	}
	if err := l.ClientConnInterface.Invoke(ctx, method, req, reply, opts...); err != nil {
		return err
	}
	if r, ok := reply.(interface{ GetIndex() uint64 }); ok {
		l.m.observe(r.GetIndex())
	}
	if r, ok := reply.(interface{ GetClusterId() uint64 }); ok {
		l.m.cluster.CompareAndSwap(0, r.GetClusterId())
	}
	l.m.learn(reply)
	if limited {
		l.m.Permits.learn(req, reply)
	}
	return nil
}

// observe notes the index of a reply.
func (m *Conn) observe(index uint64) {
	for {
		old := m.seen.Load()
		if index <= old || m.seen.CompareAndSwap(old, index) {
			return
		}
	}
}

// Seen returns the index that reads must reflect, so that this client sees no state that is older
// than one it has seen.
func (m *Conn) Seen() uint64 { return m.seen.Load() }

// answered notes that an attempt got an answer.
func (m *Conn) answered() {
	if m.failed.Load() != nil {
		m.failed.Store(nil)
	}
}

// Trouble returns why the latest attempt of a call got no answer, nil when it got one.
func (m *Conn) Trouble() error {
	if err := m.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// GaveUp says why something ended without an answer, by the end of its context and the last failure
// before that. When time ran out it is the failure that counts.
func (m *Conn) GaveUp(ctxErr, last error) error {
	if last == nil || errors.Is(ctxErr, context.Canceled) {
		return ctxErr
	}
	if errors.Is(last, dfserr.ErrUnavailable) || errors.Is(last, dfserr.ErrNotLeader) || dfserr.Sentinel(last) == context.DeadlineExceeded {
		what := "no master could be reached"
		if errors.Is(last, dfserr.ErrNotLeader) {
			what = "no leading master was found"
		}
		return &gaveUpError{fmt.Sprintf("%s (tried %s): %v", what, strings.Join(m.turn.Load().addrs, ", "), last), last}
	}
	return &gaveUpError{fmt.Sprintf("gave up: %v", last), last}
}

// gaveUpError is the end of a retry loop.
type gaveUpError struct {
	text string
	last error
}

func (e *gaveUpError) Error() string { return e.text }

// Unwrap: the time-out of our own attempts is the master's absence, not the caller's deadline.
func (e *gaveUpError) Unwrap() error {
	if dfserr.Sentinel(e.last) == context.DeadlineExceeded {
		return dfserr.ErrUnavailable
	}
	return e.last
}

// Refused reports whether an error is a master's answer that a change was not made, rather than the
// lack of one.
func Refused(err error) bool {
	return dfserr.ClassOf(err) == dfserr.GiveUp && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) &&
		!errors.Is(err, dfserr.ErrUnknownSession)
}
