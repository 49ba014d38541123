package admin

import (
	"context"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/agekey"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/master/fsm"
	"dfs/master/internal/access/pki"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// SettingsIn returns the effective settings in a state.
func SettingsIn(v *fsm.View, defaults settings.Values, log hclog.Logger) (settings.Values, error) {
	records, err := v.Settings()
	if err != nil {
		return settings.Values{}, err
	}
	values, wrong := settings.Records(records).Values(defaults)
	if wrong != nil {
		log.Warn("cluster setting has an invalid value; using its default", "error", wrong)
	}
	return values, nil
}

// ListSettings returns the settings of the cluster.
func (a *Service) ListSettings(ctx context.Context, _ *dfsv1.ListSettingsRequest) (*dfsv1.ListSettingsReply, error) {
	v, err := a.Read(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer v.Close()
	records, err := v.Settings()
	if err != nil {
		return nil, err
	}
	values, err := SettingsIn(v, a.cfg.Defaults, a.Log)
	if err != nil {
		return nil, err
	}
	reply := &dfsv1.ListSettingsReply{}
	defaults := a.cfg.Defaults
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
func (a *Service) SetSettings(ctx context.Context, r *dfsv1.SetSettingsRequest) (*dfsv1.SetSettingsReply, error) {
	by := rpc.CallerAddr(ctx)
	if v := pki.PeerOf(ctx); v != nil && v.Identity.Role != "" {
		by = dfs.MemberName(string(v.Identity.Role), v.Identity.ID)
	}
	given := make([]conf.Given, len(r.GetValues()))
	for i, v := range r.GetValues() {
		given[i] = conf.Given{Name: v.GetName(), Value: v.GetValue()}
		if agekey.HasPrivate(v.GetName() + v.GetValue()) {
			r.Values = nil // the audit log records the request after this call
			return &dfsv1.SetSettingsReply{Refusal: agekey.ErrPrivate.Error()}, nil
		}
	}
	// A committed change must take effect even if the caller has given up.
	ctx, release := a.Detach(ctx)
	defer release()
	a.settingsMu.Lock()
	defer a.settingsMu.Unlock()
	v, err := a.View()
	if err != nil {
		return nil, err
	}
	records, err := v.Settings()
	v.Close()
	if err != nil {
		return nil, err
	}
	changes, wrong := settings.Records(records).Set(given, by, a.Now())
	if wrong != nil {
		return &dfsv1.SetSettingsReply{Refusal: wrong.Error()}, nil
	}
	cmd := changes.Command()
	if cmd == nil {
		return &dfsv1.SetSettingsReply{}, nil
	}
	if _, err := a.Propose(ctx, cmd); err != nil {
		return nil, err
	}
	if v, err = a.View(); err != nil {
		return nil, err
	}
	defer v.Close()
	values, err := SettingsIn(v, a.cfg.Defaults, a.Log)
	if err != nil {
		return nil, err
	}
	a.cfg.Replicas.Adopt(values)
	for name, next := range changes {
		a.Log.Info("cluster setting changed", "name", name,
			"value", settings.Display(next.GetValue()), "previous", settings.Display(records[name].GetValue()), "by", by)
	}
	return &dfsv1.SetSettingsReply{}, nil
}
