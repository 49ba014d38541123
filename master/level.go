package master

import (
	"context"

	"dfs/internal/dfserr"
	"dfs/internal/planted"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// ensureLevel raises the level that commands are applied by to the highest that the software of all
// masters knows (docs/adr/0035-apply-level.md). A new reign does so before it changes anything
// else.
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
	highest := commonLevel(all, m.dir.ident.Node)
	if level >= highest {
		return nil
	}
	if err := m.proposeFirst(ctx, &dfsv1.Command{Op: &dfsv1.Command_Level{Level: &dfsv1.LevelCommand{Level: highest}}}); err != nil {
		return dfserr.Errorf(err, "raise the level of the metadata to %d", highest)
	}
	m.log.Info("the metadata have reached a new level: an older dfs cannot read them any more", "from", level, "to", highest)
	return nil
}

// commonLevel returns the highest level that all masters know: one that is off comes back as it
// was. That of this one may have changed since its record was made.
func commonLevel(all map[uint64]*dfsv1.MasterRecord, self uint64) uint32 {
	highest := uint32(fsm.Level)
	for id, r := range all {
		if id != self && !planted.Bug("the level rises before all know it") {
			highest = min(highest, r.GetLevel())
		}
	}
	return highest
}

// proposeFirst commits a command before the reign has a leader.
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
