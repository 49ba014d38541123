package master

import (
	"cmp"
	"context"
	"time"

	"dfs/internal/conf"
	"dfs/master/settings"
)

// This file commits the cluster settings in a master's configuration (docs/design/metadata.md).

// ensureSettings commits the settings that have changed in this master's configuration since the
// last start. Several masters would undo each other's changes, so in a group only administrators
// set them.
func (m *Master) ensureSettings(ctx context.Context) error {
	v, err := m.fsm.View()
	if err != nil {
		return err
	}
	known, err := v.Settings()
	v.Close()
	if err != nil {
		return err
	}
	records := settings.Records(known)
	changes := records.Configure(m.cfg.Configured, time.Now())
	if len(m.node.Members()) > 1 {
		changes = nil
	}
	if cmd := changes.Command(); cmd != nil {
		if err := m.group.ProposeFirst(ctx, cmd); err != nil {
			return err
		}
	}
	for _, k := range conf.Keys(&settings.Values{}) {
		was, now := records[k.Name], records[k.Name]
		if next, ok := changes[k.Name]; ok {
			now = next
		}
		from := cmp.Or(now.GetSetBy(), now.GetConfiguredIn(), "the configuration")
		if settings.StopsRepair(k.Name, now.GetValue()) {
			m.log.Warn("repair_rate is below 1 KiB per second, so repairs will hardly progress; it probably lacks a unit", "value", now.GetValue(), "from", from)
		}
		switch {
		case now.GetConfigured() != "" && now.GetConfigured() != now.GetValue():
			m.log.Warn("cluster setting differs from the configuration; it was changed later with 'dfs admin settings'",
				"name",
				k.Name, "value", settings.Display(now.GetValue()), "from", from, "configured", now.GetConfigured(), "configured_in", now.GetConfiguredIn())
		case was.GetValue() != now.GetValue():
			m.log.Info("cluster setting updated from the changed configuration",
				"name", k.Name, "value", settings.Display(now.GetValue()), "from", from, "previous", settings.Display(was.GetValue()))
		case now.GetValue() != "":
			m.log.Info("cluster setting", "name", k.Name, "value", now.GetValue(), "from", from)
		}
	}
	return nil
}
