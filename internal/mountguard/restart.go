package mountguard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// PauseTimeout is how long a worker tries to reach a quiet moment for its replacement.
	PauseTimeout = 30 * time.Second
	// readyTimeout bounds each of a new worker's two steps: until it is prepared, and until it
	// serves.
	readyTimeout = 30 * time.Second
	// answerTimeout bounds the wait for a process that has nothing to do but answer.
	answerTimeout = 5 * time.Second
)

// Serving describes a worker that has begun to serve.
type Serving struct {
	PID     int    `json:"pid"`
	Version string `json:"version"`
	Binary  string `json:"binary"` // the path from which the guard has started it
}

// Restart makes a guard replace its worker with the installed binary, and waits for the result.
// runDir is as in Config. If ctx ends before the old worker has paused, nothing changes.
func Restart(ctx context.Context, guard Address, runDir string) (Serving, error) {
	l, err := guard.dial(ctx, runDir)
	if err != nil {
		return Serving{}, err
	}
	defer l.close()
	l.send(message{Kind: kindRestart, Guard: guard})
	m, err := l.await(ctx, kindServing, time.After(PauseTimeout+3*readyTimeout+3*answerTimeout))
	return m.Worker, guardError(err)
}

// guardError adds its subject to an error of link.await on a control socket.
func guardError(err error) error {
	if errors.Is(err, errGone) || errors.Is(err, errLate) {
		return fmt.Errorf("no result from the mount's guard: %w", err)
	}
	return err
}

// refusal is the error of a restart or takeover that has changed nothing.
func refusal(format string, args ...any) error {
	return fmt.Errorf("%w; the mount continues unchanged", fmt.Errorf(format, args...))
}

// answer carries out a request from a control socket. It returns an error only if the mount has
// ended.
func (g *guard) answer(ctx context.Context, r request) (err error) {
	defer r.close()
	reply := message{Kind: kindServing}
	failed := g.awaitServing()
	if errors.Is(failed, errConnecting) { // Its successor may have better addresses.
		failed = nil
	}
	switch {
	case failed != nil:
	case r.kind == kindTakeOver:
		failed = g.handOver(ctx, r.link)
	default:
		reply.Worker, failed = g.restart(ctx, r.link)
	}
	if failed != nil && g.worker == nil {
		if err = g.recover(ctx, nil); err == nil {
			err = g.awaitServing()
		}
		if err == nil {
			failed = fmt.Errorf("%w; the previous binary serves again", failed)
		} else if failed = fmt.Errorf("%w; the previous binary does not serve yet either: %w", failed, err); g.worker != nil {
			err = nil // the loop goes on waiting for it
		}
	}
	if failed != nil {
		g.cfg.Logger.Warn("cannot replace the mount's worker", "request", r.kind, "error", failed)
		reply = failure(failed)
	}
	g.control.finished() // before the reply, so that the caller's next request is accepted
	r.send(reply)
	return err
}

var errConnecting = errors.New("the mount's worker has not reached its cluster yet")

// awaitServing gives a worker that is just starting some seconds to serve.
func (g *guard) awaitServing() error {
	for late := g.cfg.after(answerTimeout); g.worker.servingAt.IsZero() && g.aborted == nil && !g.stopping; {
		select {
		case m, ok := <-g.worker.received:
			if !ok {
				return errors.New("the mount's worker has just died; try again")
			}
			g.heard(m)
		case <-late:
			return errConnecting
		}
	}
	if g.stopping || g.aborted != nil {
		return errEnding
	}
	return nil
}

// restart replaces the worker. After an error, g.worker is nil if the old one is gone.
func (g *guard) restart(ctx context.Context, caller *link) (_ Serving, err error) {
	b, err := openBinary(g.installed, g.installed)
	if err != nil {
		return Serving{}, refusal("the installed binary is missing: %w; install dfs there, or use --take-over", err)
	}
	defer func() {
		if err != nil {
			b.file.Close()
		}
	}()
	var next *process
	err = g.whileServing(ctx, func(ctx context.Context) (err error) {
		next, err = g.prepare(ctx, b)
		return err
	})
	if err != nil {
		return Serving{}, err
	}
	if err := g.retire(ctx, caller); err != nil {
		next.discard()
		return Serving{}, err
	}
	return g.promote(next)
}

var errWorkerDied = errors.New("the mount's worker has died meanwhile; try again when the mount has recovered")

// whileServing runs a step that changes nothing. It ends the step early if the current worker dies,
// because programs wait until the guard has replaced that.
func (g *guard) whileServing(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	w := g.worker
	go func() {
		select {
		case <-w.exited:
			if w.cmd.ProcessState.Success() {
				cancel(errEnding)
			}
			cancel(errWorkerDied)
		case <-ctx.Done():
		}
	}()
	switch err := step(ctx); {
	case errors.Is(err, errWorkerDied), errors.Is(err, errEnding):
		return cmp.Or(context.Cause(ctx), err)
	case err != nil:
		return refusal("%w", err)
	}
	return nil
}

// prepare starts a worker that checks whether it could take over. The current one still serves.
func (g *guard) prepare(ctx context.Context, b *binary) (*process, error) {
	next, err := g.spawn(b, Standby)
	if err != nil {
		return nil, err
	}
	if _, err := next.await(ctx, kindPrepared, g.cfg.after(readyTimeout)); err != nil {
		next.discard()
		return nil, fmt.Errorf("the new worker (%s) cannot take over: %w", b.path, err)
	}
	return next, nil
}

// retire pauses the current worker and then kills it, which loses nothing. It calls the pause off
// if the caller goes away first. After an error the worker is still the current one.
func (g *guard) retire(ctx context.Context, caller *link) error {
	w := g.worker
	w.pauses++
	w.send(message{Kind: kindPause, Pause: w.pauses})
	var err error
	for late := g.cfg.after(PauseTimeout + answerTimeout); err == nil; {
		select {
		case m, ok := <-w.received:
			switch {
			case !ok:
				err = errWorkerDied
			case m.Kind == kindPaused && m.Pause == w.pauses:
				w.discard()
				g.worker = nil
				return nil
			case m.Kind == kindFailed && m.Pause == w.pauses:
				err = refusal("%s", m.Text)
			default:
				if g.heard(m); g.aborted != nil {
					err = errEnding
				}
			}
		case m, ok := <-caller.received:
			if m.discard(); !ok {
				err = refusal("the command was interrupted")
			}
		case <-late:
			err = refusal("the mount's worker (pid %d) does not respond", w.cmd.Process.Pid)
		case <-ctx.Done():
			err = errEnding
		}
	}
	w.send(message{Kind: kindResume})
	return err
}

// promote makes a prepared worker the current one, or kills it if it does not begin to serve.
// After errEnding the worker is the current one too, because it still has files to close.
func (g *guard) promote(next *process) (Serving, error) {
	g.start(next)
	m, err := next.await(context.Background(), kindServing, g.cfg.after(readyTimeout))
	if errors.Is(err, errEnding) {
		g.worker = next
		g.abort()
		return Serving{}, err
	} else if err != nil {
		next.discard()
		return Serving{}, fmt.Errorf("the new worker (%s) did not become ready: %w", next.binary.path, err)
	}
	g.worker = next
	g.served(next, m)
	m.Worker.Binary = next.binary.path
	return m.Worker, nil
}
