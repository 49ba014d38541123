package chunkio

import (
	"errors"
	"time"

	"dfs/internal/dfserr"
)

// This file has what can hold a mutation back before an attempt.

// Guard decides whether a mutation may be sent or resent. The Writer consults it after learning the
// configuration that the attempt would use. It must not block or call the Writer.
type Guard interface {
	// MaySend returns nil to allow the attempt, and ErrBusy if it cannot tell yet. Any other error
	// fails the mutation. After ErrBusy, the Writer asks again every guardPoll, and when wake, if
	// not nil, is closed.
	MaySend() (wake <-chan struct{}, err error)
}

// EarlierWrites keeps a mutation from following writes that a power failure has taken.
type EarlierWrites interface {
	// Intact is like Guard.MaySend. It also returns the latest power failure that the answer
	// covers. The primary refuses the attempt if it knows of a later one.
	Intact() (checkedAt uint64, wake <-chan struct{}, err error)
}

// maySend consults Config.Guard, a mutation's Follows, and then a guard, which may be nil.
func (w *Writer) maySend(m *Mutation, g Guard) (uncheckedFrom uint64, wake <-chan struct{}, err error) {
	if all := w.x.cfg.Guard; all != nil {
		if wake, err := all.MaySend(); err != nil {
			return 0, wake, err
		}
	}
	if m.Follows != nil {
		checkedAt, wake, err := m.Follows.Intact()
		if err != nil {
			return 0, wake, err
		}
		uncheckedFrom = checkedAt + 1
	}
	if g != nil {
		wake, err = g.MaySend()
	}
	return uncheckedFrom, wake, err
}

// finalRefusal returns the error of a mutation that ends with a Guard's answer. One that was held
// back until its time ran out is ErrUnavailable, since ErrBusy would tell programs to try again.
func finalRefusal(err error) error {
	if errors.Is(err, dfserr.ErrBusy) {
		return dfserr.Errorf(dfserr.ErrUnavailable, "a blocked write timed out (%v)", err)
	}
	return err
}

// guardPoll bounds how long a mutation is held back before its Guard is asked again and its
// deadline looked at.
const guardPoll = 500 * time.Millisecond

func (w *Writer) await(wake <-chan struct{}) {
	timer := time.NewTimer(guardPoll)
	defer timer.Stop()
	select {
	case <-wake:
	case <-timer.C:
	case <-w.x.ctx.Done():
	}
}
