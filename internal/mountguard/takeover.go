package mountguard

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// TakeOver names the guard whose mount another takes over.
type TakeOver struct {
	From Address
	// Settings returns the settings of the new workers, given those of the old. Its error refuses
	// the takeover.
	Settings func(old []byte) ([]byte, error)
	// Spare makes the new guard wait until the old one leaves or dies. Run returns nil if the old
	// one dismisses it first. Both must be in one PID namespace.
	Spare bool
}

// ask sends a request to the old guard, and returns its offer. The caller closes the link.
func (g *guard) ask(ctx context.Context, from Address, request kind) (*link, message, error) {
	// The other guard chooses the settings, so it must not have fewer rights than this one.
	if from.UID != os.Geteuid() {
		return nil, message{}, refusal("permission denied: only the user who runs the mount (uid %d) may take it over", from.UID)
	}
	old, err := from.dial(ctx, g.cfg.RunDir)
	if err != nil {
		return nil, message{}, err
	}
	old.send(message{Kind: request, Guard: from})
	offer, err := old.await(ctx, kindOffer, g.cfg.after(2*answerTimeout))
	if err != nil {
		old.close()
	}
	return old, offer, guardError(err)
}

// takeOver is the new guard's side of a takeover. The old guard keeps the connection until the new
// worker serves, and starts its own binary again if this side goes away before that.
func (g *guard) takeOver(ctx context.Context, t *TakeOver) error {
	old, offer, err := g.ask(ctx, t.From, kindTakeOver)
	if err != nil {
		return err
	}
	defer old.close()
	var next *process
	if g.state, err = onlyDescriptor(offer); err == nil {
		g.settings, err = t.Settings(offer.Settings)
	}
	if err == nil {
		next, err = g.prepare(ctx, g.binary)
	}
	if err != nil {
		old.send(failure(err)) // for its log
		return refusal("%w", err)
	}
	old.send(message{Kind: kindPause})
	start, err := old.await(ctx, kindStart, g.cfg.after(PauseTimeout+2*answerTimeout))
	if err == nil {
		err = g.hold(start)
	}
	if err != nil {
		next.discard()
		return guardError(err)
	}
	if _, err := g.promote(next); errors.Is(err, errEnding) {
		next.failure = err.Error() // Run returns it when the worker has exited.
	} else if err != nil {
		left := g.conn.Leave()
		g.conn = nil
		old.send(failure(err))
		_, result := old.await(ctx, kindServing, g.cfg.after(2*answerTimeout)) // it says whether the old binary serves again
		<-left
		if result == nil || errors.Is(result, errGone) || errors.Is(result, errLate) {
			return err
		}
		return result
	}
	old.send(message{Kind: kindServing})
	return nil
}

// hold keeps the connection that a kindStart carries.
func (g *guard) hold(start message) error {
	device, err := onlyDescriptor(start)
	if err != nil {
		return err
	}
	conn, err := g.cfg.Hold(device)
	if err == nil {
		g.conn = conn
	}
	return err
}

func onlyDescriptor(m message) (int, error) {
	if len(m.fds) != 1 {
		m.discard()
		return -1, fmt.Errorf("the message %q came without its descriptor; this process may have too many open files", m.Kind)
	}
	return m.fds[0], nil
}

// handOver is the old guard's side of a takeover. g.worker is nil afterwards, unless the takeover
// has changed nothing.
func (g *guard) handOver(ctx context.Context, heir *link) error {
	heir.send(message{Kind: kindOffer, Settings: g.settings, fds: []int{g.state}})
	err := g.whileServing(ctx, func(ctx context.Context) error {
		if _, err := heir.await(ctx, kindPause, g.cfg.after(readyTimeout+answerTimeout)); err != nil {
			return fmt.Errorf("the new guard did not go on: %w", err)
		}
		return nil
	})
	if err == nil {
		err = g.retire(ctx, heir)
	}
	if err != nil {
		return err
	}
	heir.send(message{Kind: kindStart, fds: []int{g.conn.Device()}})
	g.dismissSpare() // It would compete with the new guard if this one died now.
	// A worker of the new guard that has locked the state file may be serving already, so the wait
	// for that has no limit. Without such a worker, the new guard is stopped or stuck.
	for err = errLate; errors.Is(err, errLate); {
		_, err = heir.await(context.WithoutCancel(ctx), kindServing, g.cfg.after(answerTimeout))
		if errors.Is(err, errLate) && !g.stateInUse() {
			return errors.New("the new guard has stopped responding during the takeover")
		}
	}
	if errors.Is(err, errGone) {
		return errors.New("the new guard has ended during the takeover")
	} else if err != nil {
		return err
	}
	g.cfg.Logger.Info("another process has taken the mount over")
	g.aborted = g.conn.Leave()
	g.closeState()
	return nil
}

// stateInUse reports whether a worker may have the lock on the state file.
func (g *guard) stateInUse() bool {
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(uintptr(g.state), unix.F_GETLK, &lock) != nil || lock.Type != unix.F_UNLCK
}
