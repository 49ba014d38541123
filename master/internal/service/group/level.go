package group

import (
	"context"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/fsm"
	"dfs/master/internal/term"
	dfsv1 "dfs/proto/dfs/v1"
)

// ensureLevel raises the apply level to the highest that all masters support
// (docs/design/metadata.md). A new leader does this before it changes anything else.
func (n *Node) ensureLevel(ctx context.Context) error {
	v, err := n.FSM.View()
	if err != nil {
		return err
	}
	level, err := v.Level()
	v.Close()
	if err != nil {
		return err
	}
	all, err := n.Masters()
	if err != nil {
		return err
	}
	highest := commonLevel(all, n.Dir.Identity.Node)
	if level >= highest {
		return nil
	}
	if err := n.ProposeFirst(ctx, &dfsv1.Command{Op: &dfsv1.Command_Level{Level: &dfsv1.LevelCommand{Level: highest}}}); err != nil {
		return dfserr.Errorf(err, "raise the apply level to %d", highest)
	}
	n.Log.Info("apply level raised; older versions of dfs can no longer read the metadata", "from", level, "to", highest)
	return nil
}

// commonLevel returns the highest level that all masters support, including those that are down,
// because they return with the same software. It ignores this master's record, which may be
// outdated.
//
// The result is at least dfs.LevelFloor. After a full stop, all records still have the level of the
// former release. A master that really runs a release below the floor stops at the command.
func commonLevel(all map[uint64]*dfsv1.MasterRecord, self uint64) uint32 {
	highest := uint32(fsm.Level)
	for id, r := range all {
		if id != self {
			highest = min(highest, r.GetLevel())
		}
	}
	return max(highest, dfs.LevelFloor)
}

// ProposeFirst commits a command at the start of a term, before the leader value exists. Only the
// goroutine that begins the term may call it.
func (n *Node) ProposeFirst(ctx context.Context, cmd *dfsv1.Command) error {
	v, err := n.FSM.View()
	if err != nil {
		return err
	}
	latest, err := v.Clock()
	v.Close()
	if err != nil {
		return err
	}
	now := term.NewClock(n.Clocks.Now, latest)
	cmd.TimeNs = now.Now().UnixNano()
	n.Clocks.Stamp(cmd)
	cmd.TimeUnconfirmed = true // the timekeeper does not know yet whether it is alone
	number := n.raft.LeaderTerm()
	cmd.Term = number
	b, err := fsm.Encode(cmd)
	if err != nil {
		return err
	}
	answer, _, err := n.raft.Propose(ctx, number, b)
	if err != nil {
		return err
	}
	switch r := answer.(type) {
	case *dfsv1.Result:
		err = fsm.ResultError(r)
	case error:
		err = r
	}
	return err
}
