package master

import (
	"cmp"
	"context"
	"time"

	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/pki"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// The settings of the cluster: docs/adr/0043-settings-of-the-cluster.md.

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
		if err := m.proposeFirst(ctx, cmd); err != nil {
			return err
		}
	}
	for _, k := range conf.Keys(&settings.Values{}) {
		was, now := records[k.Name], records[k.Name]
		if next, ok := changes[k.Name]; ok {
			now = next
		}
		from := cmp.Or(now.GetSetBy(), now.GetConfiguredIn(), "the configuration")
		switch {
		case now.GetConfigured() != "" && now.GetConfigured() != now.GetValue():
			m.log.Warn("a setting of the cluster is not as the configuration has it: it was changed since by 'dfs admin settings'",
				"name", k.Name, "value", orDefault(now.GetValue()), "from", from, "configured", now.GetConfigured(), "in", now.GetConfiguredIn())
		case was.GetValue() != now.GetValue():
			m.log.Info("a setting of the cluster follows the configuration, which has changed",
				"name", k.Name, "value", orDefault(now.GetValue()), "from", from, "was", orDefault(was.GetValue()))
		case now.GetValue() != "":
			m.log.Info("a setting of the cluster", "name", k.Name, "value", now.GetValue(), "from", from)
		}
	}
	return nil
}

// orDefault formats a setting's value for the log.
func orDefault(value string) string {
	if value == "" {
		return "the default"
	}
	return value
}

// settingsIn returns the effective settings in a state.
func (l *leader) settingsIn(v *fsm.View) (settings.Values, error) {
	records, err := v.Settings()
	if err != nil {
		return settings.Values{}, err
	}
	values, wrong := settings.Records(records).Values(l.cfg.Values)
	if wrong != nil {
		l.log.Warn("a setting of the cluster is not allowed any more, and its default holds", "error", wrong)
	}
	return values, nil
}

// ListSettings returns the settings of the cluster.
func (s masterService) ListSettings(ctx context.Context, r *dfsv1.ListSettingsRequest) (*dfsv1.ListSettingsReply, error) {
	return forwardDirect(ctx, s.Master, r, (*leader).listSettings)
}

func (l *leader) listSettings(ctx context.Context, _ *dfsv1.ListSettingsRequest) (*dfsv1.ListSettingsReply, error) {
	v, err := l.read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	records, err := v.Settings()
	if err != nil {
		return nil, err
	}
	values, err := l.settingsIn(v)
	if err != nil {
		return nil, err
	}
	reply := &dfsv1.ListSettingsReply{}
	defaults := l.cfg.Values
	standard := conf.Keys(&defaults)
	for i, k := range conf.Keys(&values) {
		r := records[k.Name]
		reply.Settings = append(reply.Settings, &dfsv1.ListSettingsReply_Setting{
			Name: k.Name, Value: k.Text(), DefaultValue: standard[i].Text(), Allowed: k.Allowed(), Usage: k.Usage(), IsSet: r.GetValue() != "",
			SetBy: r.GetSetBy(), SinceNs: r.GetSinceNs(), Configured: r.GetConfigured(), ConfiguredIn: r.GetConfiguredIn(),
		})
	}
	return reply, nil
}

// SetSettings changes settings of the cluster.
func (s masterService) SetSettings(ctx context.Context, r *dfsv1.SetSettingsRequest) (*dfsv1.SetSettingsReply, error) {
	return forwardDirect(ctx, s.Master, r, (*leader).setSettings)
}

func (l *leader) setSettings(ctx context.Context, r *dfsv1.SetSettingsRequest) (*dfsv1.SetSettingsReply, error) {
	by := rpc.CallerAddr(ctx)
	if v := pki.PeerOf(ctx); v != nil && v.Identity.Role != "" {
		by = dfs.MemberName(string(v.Identity.Role), v.Identity.ID)
	}
	given := make([]conf.Given, len(r.GetValues()))
	for i, v := range r.GetValues() {
		given[i] = conf.Given{Name: v.GetName(), Value: v.GetValue()}
	}
	// A committed change must take effect even if the caller has given up.
	ctx, release := l.termContext(ctx)
	defer release()
	l.setting.Lock()
	defer l.setting.Unlock()
	v, err := l.view()
	if err != nil {
		return nil, err
	}
	records, err := v.Settings()
	v.Close()
	if err != nil {
		return nil, err
	}
	changes, wrong := settings.Records(records).Set(given, by, l.clock.now())
	if wrong != nil {
		return &dfsv1.SetSettingsReply{Refusal: wrong.Error()}, nil
	}
	cmd := changes.Command()
	if cmd == nil {
		return &dfsv1.SetSettingsReply{}, nil
	}
	if _, err := l.propose(ctx, cmd); err != nil {
		return nil, err
	}
	if v, err = l.view(); err != nil {
		return nil, err
	}
	defer v.Close()
	values, err := l.settingsIn(v)
	if err != nil {
		return nil, err
	}
	l.replicas.Adopt(values)
	for name, next := range changes {
		l.log.Info("a setting of the cluster is changed", "name", name,
			"value", orDefault(next.GetValue()), "was", orDefault(records[name].GetValue()), "by", by)
	}
	return &dfsv1.SetSettingsReply{}, nil
}
