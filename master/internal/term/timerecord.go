package term

import (
	"context"
	"time"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file keeps the Timekeeper's doubts in the state, so that they outlast the leader.

// keptAfterJump is for how long a correction of the clock revives the keys and tokens that a jump
// has ended.
const keptAfterJump = 7 * 24 * time.Hour

// JudgeKeys returns the cluster's time, and whether the keys and tokens that have expired by it
// must stay.
func (k *Timekeeper) JudgeKeys() (now time.Time, keep bool) {
	now, doubt := k.Judge(keptAfterJump)
	return now, doubt != ""
}

// Stamp adds the doubts about its time to a command. The command must have its time already, or it
// could get a time from after a jump that it does not report.
func (k *Timekeeper) Stamp(cmd *dfsv1.Command) {
	if c := cmd.GetKey(); c != nil {
		_, c.KeepExpired = k.JudgeKeys()
	} else if c := cmd.GetToken(); c != nil {
		_, c.KeepExpired = k.JudgeKeys()
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if cmd.JumpedNs, cmd.TimeUnconfirmed = 0, k.unconfirmedLocked(); k.jump.unrecorded {
		cmd.JumpedNs = k.jump.toNs
	}
}

// outdates reports whether a record would mislead the next leader.
func (k *Timekeeper) outdates(r *dfsv1.ClockRecord) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	ahead := time.Unix(0, r.GetTimeNs()).Sub(k.readLocked())
	if r.GetJumpedNs() == k.jump.toNs {
		k.jump.unrecorded = false
	}
	return k.jump.unrecorded || k.doubt == "" && (r.GetUnconfirmed() || ahead > dfs.MaxClockSkew)
}

// RecordTime updates the state's record of the time, unless another command has done that.
func (t *Term) RecordTime(ctx context.Context) error {
	v, err := t.View()
	if err != nil {
		return err
	}
	r, err := v.ClockRecord()
	v.Close()
	if err == nil && t.Clocks.outdates(r) {
		_, err = t.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_Clock{Clock: &dfsv1.ClockCommand{}}})
	}
	return err
}
