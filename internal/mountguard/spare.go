package mountguard

import (
	"context"
	"errors"
	"time"

	"dfs/internal/procstat"
)

// A spare is a guard in another container that has copies of the connection and the state file, but
// no worker. A guard has at most one, so that only one process recovers the mount after its death.

// acceptSpare answers kindSpare.
func (g *guard) acceptSpare(l *link) {
	if g.spare != nil || g.cfg.Leave == nil || g.conn == nil || g.aborted != nil {
		l.send(failure(errors.New("the mount's guard needs no further spare")))
		l.close()
		return
	}
	g.spare = l
	l.send(message{Kind: kindOffer, Settings: g.settings, fds: []int{g.state, g.conn.Device()}})
	g.callSpare()
}

// callSpare asks the spare to take over, if the guard has one and is leaving.
func (g *guard) callSpare() {
	if g.spare != nil && g.leaving {
		g.spare.send(message{Kind: kindLeaving})
	}
}

// dismissSpare makes the spare close its copies.
func (g *guard) dismissSpare() {
	if g.spare != nil {
		g.spare.send(message{Kind: kindEnding})
		g.spare.close()
		g.spare = nil
	}
}

// spareInterval is how often a spare looks at its guard's process, and repeats a failed takeover.
const spareInterval = time.Second

// standBy is the spare's side. g.worker is nil afterwards, unless the spare has become the guard.
func (g *guard) standBy(ctx context.Context, t *TakeOver) error {
	old, copies, err := g.ask(ctx, t.From, kindSpare)
	if err != nil {
		return err
	}
	defer old.close()
	defer copies.discard()
	if len(copies.fds) != 2 {
		return errors.New("the guard's offer came without its descriptors; this process may have too many open files")
	}
	if g.settings, err = t.Settings(copies.Settings); err != nil {
		return err
	}
	for called := false; ; {
		select {
		case m, ok := <-old.received:
			if m.discard(); !ok {
				return g.inherit(ctx, &copies)
			} else if m.Kind == kindEnding {
				return nil
			}
			called = called || m.Kind == kindLeaving
		case <-time.After(spareInterval):
			if stat, _ := procstat.Read(t.From.PID); stat.Dying() {
				_ = old.conn.CloseRead() // The link ends after the messages that are on their way.
				continue
			}
		case <-g.cfg.Leave:
			return nil
		case <-ctx.Done():
			return nil
		}
		if called {
			if err = g.takeOver(ctx, t); err == nil {
				return nil
			}
			g.closeState()
			g.cfg.Logger.Warn("cannot take the mount over from its guard, which wants to stop", "error", err)
		}
	}
}

// inherit recovers the mount from the copies of a guard that has died.
func (g *guard) inherit(ctx context.Context, copies *message) error {
	defer g.cfg.Logger.Warn("the mount's guard has died, and this process replaces it")
	start := message{fds: copies.fds[1:]}
	g.state, copies.fds, g.cfg.Ready = copies.fds[0], nil, nil
	if err := g.hold(start); err != nil {
		return err
	}
	return g.recover(ctx, nil)
}
