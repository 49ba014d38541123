package master

import (
	"context"

	"dfs/internal/dfserr"
	"dfs/internal/planted"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// ensureLevel raises the apply level to the highest that all masters support
// (docs/adr/0035-apply-level.md). A new leader does this before it changes anything else.
func (m *Master) ensureLevel(ctx context.Context) error {
	v, err := m.fsm.View()
	if err != nil {
		return err
	}
	level, err := v.Level()
	v.Close()
	if err != nil {
		return err
	}
	all, err := m.masters()
	if err != nil {
		return err
	}
	highest := commonLevel(all, m.dir.Identity.Node)
	if level >= highest {
		return nil
	}
	if err := m.proposeFirst(ctx, &dfsv1.Command{Op: &dfsv1.Command_Level{Level: &dfsv1.LevelCommand{Level: highest}}}); err != nil {
		return dfserr.Errorf(err, "raise the level of the metadata to %d", highest)
	}
	m.log.Info("the metadata have reached a new level: an older dfs cannot read them any more", "from", level, "to", highest)
	return nil
}

// commonLevel returns the highest level that all masters support, including those that are down,
// because they return with the same software. It ignores this master's record, which may be
// outdated.
func commonLevel(all map[uint64]*dfsv1.MasterRecord, self uint64) uint32 {
	highest := uint32(fsm.Level)
	for id, r := range all {
		if id != self && !planted.Bug("the level rises before all know it") {
			highest = min(highest, r.GetLevel())
		}
	}
	return highest
}

// proposeFirst commits a command at the start of a term, before the leader value exists.
func (m *Master) proposeFirst(ctx context.Context, cmd *dfsv1.Command) error {
	v, err := m.fsm.View()
	if err != nil {
		return err
	}
	latest, err := v.Clock()
	v.Close()
	if err != nil {
		return err
	}
	now := clock{host: m.cfg.Clock, last: latest}
	cmd.TimeNs = now.now().UnixNano()
	b, err := fsm.Encode(cmd)
	if err != nil {
		return err
	}
	answer, _, err := m.node.Propose(ctx, b)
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
