package fsm

import (
	"time"

	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file records the time of commands, and what the next leader must know to judge it
// (docs/design/masters.md#the-clusters-time).

// clockStep is the granularity with which the state records the time of commands.
const clockStep = 100 * time.Millisecond

// recordClock stores a command's time if it is about clockStep or more from the recorded time.
// Otherwise every command would rewrite the record. No command below levelLosses reports a jump or
// an unconfirmed time.
func (t *txn) recordClock(cmd *dfsv1.Command) error {
	known, err := t.ClockRecord()
	if err != nil {
		return err
	}
	jumped := cmd.GetJumpedNs() != 0 && cmd.GetJumpedNs() != known.GetJumpedNs()
	unconfirmed := cmd.GetTimeUnconfirmed() && (known.GetUnconfirmed() || jumped || len(t.dirty.inodes(nil)) > 0)
	ahead := time.Duration(cmd.GetTimeNs() - known.GetTimeNs())
	if ahead < clockStep && ahead >= -clockStep && !jumped && unconfirmed == known.GetUnconfirmed() {
		return nil
	}
	next := &dfsv1.ClockRecord{TimeNs: cmd.GetTimeNs(), JumpedNs: known.GetJumpedNs(), JumpedIndex: known.GetJumpedIndex(), Unconfirmed: unconfirmed}
	if jumped {
		next.JumpedNs, next.JumpedIndex = cmd.GetJumpedNs(), uint64(t.index)
	}
	t.dirty.set(schema.KeyClock, next)
	return nil
}

// ClockRecord returns the record of the time, or nil. It is shared.
func (r *reader) ClockRecord() (*dfsv1.ClockRecord, error) {
	return typed[*dfsv1.ClockRecord](r.load(schema.KeyClock))
}

// pauseOf returns a rule's pause. A jump pauses all earlier rules without rewriting them, so that
// no crash can come between the first wrong date and the pause.
func (r *reader) pauseOf(rule *dfsv1.ExpiryRecord) dfsv1.ExpiryPause {
	clock, err := r.ClockRecord()
	if rule.GetPause() == dfsv1.ExpiryPause_EXPIRY_PAUSE_NONE && (err != nil || rule.GetIndex() < clock.GetJumpedIndex()) {
		return dfsv1.ExpiryPause_EXPIRY_PAUSE_CLOCK
	}
	return rule.GetPause()
}

// Clock returns a time that is not before the time of any applied command, and at most twice
// clockStep after the latest. It returns the zero time if the state has no record.
func (v *View) Clock() (time.Time, error) {
	c, err := v.load(schema.KeyClock)
	if known, ok := c.(*dfsv1.ClockRecord); ok {
		return time.Unix(0, known.GetTimeNs()).Add(clockStep), nil
	}
	return time.Time{}, err
}

// LastChange returns when the newest change in the state was made. A state at level 0 does not
// record that, so there it scans all inodes for the latest change time.
func (v *View) LastChange() (time.Time, error) {
	if at, err := v.Clock(); err != nil || !at.IsZero() {
		return at, err
	}
	var latest int64
	err := v.Inodes(0, func(_ dfs.InodeID, n *namespace.Inode) bool {
		latest = max(latest, n.Ctime)
		return true
	})
	return time.Unix(0, latest), err
}
