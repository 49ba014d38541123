package client

import (
	"context"
	"maps"
	"slices"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

// Setting is a cluster-wide setting. Values use the syntax of a master's configuration file.
type Setting struct {
	Name, Value, Default string
	Allowed              string // describes the allowed values
	Usage                string // describes the setting
	IsSet                bool   // false if the default applies
	// SetBy is the member, as "admin/NAME", or the address that last set or reset the value with
	// SetSettings. It is empty if that has never happened, or the master's configuration has set
	// the value since.
	SetBy string
	Since time.Time // when the value was set; zero if never
	// Configured is the value in the master's configuration at its start, and ConfiguredIn the
	// file, variable or flag that held it. Both are empty if there was none.
	Configured, ConfiguredIn string
}

// Settings returns the cluster's settings.
func (a Admin) Settings(ctx context.Context) ([]Setting, error) {
	r, err := ask(ctx, a.c, dfsv1.MasterClient.ListSettings, &dfsv1.ListSettingsRequest{})
	var all []Setting
	for _, s := range r.GetSettings() {
		one := Setting{
			Name: s.GetName(), Value: s.GetValue(), Default: s.GetDefaultValue(), Allowed: s.GetAllowed(), Usage: s.GetUsage(), IsSet: s.GetIsSet(),
			SetBy: s.GetSetBy(), Configured: s.GetConfigured(), ConfiguredIn: s.GetConfiguredIn(),
		}
		if s.GetSinceNs() != 0 {
			one.Since = time.Unix(0, s.GetSinceNs())
		}
		all = append(all, one)
	}
	return all, err
}

// SetSettings changes the cluster's settings by name, with immediate effect. An empty value
// restores the default. If a value is invalid, nothing changes, and the error is ErrRefused, whose
// reason says what is expected.
func (a Admin) SetSettings(ctx context.Context, values map[string]string) error {
	req := &dfsv1.SetSettingsRequest{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		req.Values = append(req.Values, &dfsv1.SetSettingsRequest_Value{Name: name, Value: values[name]})
	}
	return orRefusal(ask(ctx, a.c, dfsv1.MasterClient.SetSettings, req))
}
