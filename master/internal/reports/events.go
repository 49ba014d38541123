package reports

import (
	"context"
	"errors"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// The leader commits when a server has lost power or a disk. Any later leader can then tell whether
// a power failure explains a short log (docs/design/power-failures.md).

// recordReturn commits what has happened to a server since its last registration.
func (rc *Receiver) recordReturn(ctx context.Context, known *dfsv1.ServerRecord, first *dfsv1.HeartbeatRequest) error {
	event := &dfsv1.ServerEventCommand{Server: first.GetServer(), WorkingDisks: workingDisks(first)}
	if known.GetAddr() != "" {
		isNew := len(first.GetMembers()) == 0 // otherwise a leader has recorded this process's start, and answered it
		event.PowerFailed, event.DisksChanged = isNew && !first.GetSameRun(), isNew && first.GetNewDisks() || first.GetNoted() < known.GetNoted()
	}
	if !event.GetPowerFailed() && !event.GetDisksChanged() && event.GetWorkingDisks() == known.GetWorkingDisks() {
		return nil
	}
	err := rc.commitEvent(ctx, event)
	if errors.Is(err, dfserr.ErrNoSpace) { // a full master must still serve reads, and a loss then stays an error
		err = nil
	}
	if err == nil && event.GetPowerFailed() {
		err = rc.NotePowerFailure()
	}
	return err
}

// followDisks returns the number of a server's working disks, and commits it in the background if
// it has changed. If that fails, the next registration commits it.
func (rc *Receiver) followDisks(id dfs.ServerID, req *dfsv1.HeartbeatRequest, before uint32) uint32 {
	now := workingDisks(req)
	if now != before {
		rc.Go(func(ctx context.Context) {
			if err := rc.commitEvent(ctx, &dfsv1.ServerEventCommand{Server: uint64(id), WorkingDisks: now}); err != nil {
				rc.Log.Debug("cannot commit the number of a chunkserver's working disks", "server", id.String(), "error", err)
			}
		})
	}
	return now
}

func (rc *Receiver) commitEvent(ctx context.Context, event *dfsv1.ServerEventCommand) error {
	if rc.Level < fsm.LevelPowerFailures {
		return nil
	}
	_, err := rc.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_ServerEvent{ServerEvent: event}})
	return err
}

func workingDisks(req *dfsv1.HeartbeatRequest) (n uint32) {
	for _, d := range req.GetDisks() {
		if !d.GetFailed() {
			n++
		}
	}
	return n
}
