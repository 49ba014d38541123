package reports

import (
	"context"
	"errors"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// The leader commits when a server has lost power or a disk. Any later leader can then tell whether
// a power failure explains a short log (docs/design/power-failures.md).

// recordReturn commits what has happened to a server since its last registration.
func (rc *Receiver) recordReturn(ctx context.Context, known *dfsv1.ServerRecord, first *dfsv1.HeartbeatRequest) error {
	event := rc.diskEvent(dfs.ServerID(first.GetServer()), first)
	if known.GetAddr() != "" {
		isNew := len(first.GetMembers()) == 0 // otherwise a leader has recorded this process's start, and answered it
		returned := func(dir string) bool { return !slices.Contains(event.GetAbsentDisks(), dir) }
		expected := known.GetNoted()
		if slices.ContainsFunc(known.GetAbsentDisks(), returned) { // it is the same disk if it has missed only the indexes since
			expected = known.GetAbsentNoted()
		}
		event.PowerFailed, event.DisksChanged = isNew && !first.GetSameRun(), isNew && first.GetNewDisks() || first.GetNoted() < expected
	}
	if !event.GetPowerFailed() && !event.GetDisksChanged() && sameDisks(event, known) {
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

// followDisks returns the state of a server's disks, and commits it in the background if it has
// changed. If that fails, the next registration commits it.
func (rc *Receiver) followDisks(id dfs.ServerID, req *dfsv1.HeartbeatRequest, before *dfsv1.ServerEventCommand) *dfsv1.ServerEventCommand {
	now := rc.diskEvent(id, req)
	if !sameDisks(now, before) {
		rc.Go(func(ctx context.Context) {
			if err := rc.commitEvent(ctx, now); err != nil {
				rc.Log.Debug("cannot commit the state of a chunkserver's disks", "server", id.String(), "error", err)
			}
		})
	}
	return now
}

func (rc *Receiver) commitEvent(ctx context.Context, event *dfsv1.ServerEventCommand) error {
	_, err := rc.Meta.Propose(ctx, &dfsv1.Command{Op: &dfsv1.Command_ServerEvent{ServerEvent: event}})
	return err
}

// diskEvent returns the command that records the disks of a heartbeat.
func (rc *Receiver) diskEvent(id dfs.ServerID, req *dfsv1.HeartbeatRequest) *dfsv1.ServerEventCommand {
	event := &dfsv1.ServerEventCommand{Server: uint64(id)}
	for _, d := range req.GetDisks() {
		if !d.GetFailed() || dfs.DiskFault(d.GetFault()) == dfs.DiskMissing {
			event.WorkingDisks++
		}
	}
	if rc.Level >= fsm.LevelAbsentDisks {
		event.AbsentDisks = absentDisks(req)
	}
	return event
}

// absentDisks returns the directories of the disks that have failed or may not be mounted.
func absentDisks(req *dfsv1.HeartbeatRequest) (dirs []string) {
	for _, d := range req.GetDisks() {
		if d.GetFailed() || d.GetUnmounted() {
			dirs = append(dirs, d.GetDir())
		}
	}
	return dirs
}

// absentSince returns an index from which the absent disks of a registering server have taken no
// data. now is the applied index.
func absentSince(known *dfsv1.ServerRecord, first *dfsv1.HeartbeatRequest, now dfs.Index) dfs.Index {
	if absent := absentDisks(first); len(absent) > 0 && slices.Equal(absent, known.GetAbsentDisks()) {
		return dfs.Index(known.GetAbsentSince())
	}
	return now
}

// diskState is a server's record, or a command that changes it.
type diskState interface {
	GetWorkingDisks() uint32
	GetAbsentDisks() []string
}

func sameDisks(a, b diskState) bool {
	return a.GetWorkingDisks() == b.GetWorkingDisks() && slices.Equal(a.GetAbsentDisks(), b.GetAbsentDisks())
}
