package client

import (
	"context"
	"maps"
	"slices"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

// Setting is a setting of the cluster. Values are as the configuration file of a master has them.
type Setting struct {
	Name, Value, Default string
	Allowed              string // which values it can have
	Usage                string // what it means
	IsSet                bool   // false: the default holds
	// SetBy is the member, as "admin/NAME", or the address that has set the value, or the default,
	// by SetSettings. Empty: nobody since the master's configuration did, if that has.
	SetBy string
	Since time.Time // when the value was set; zero: never
	// Configured is what the master's configuration had when it started, and ConfiguredIn the file,
	// variable or flag. Empty: nothing.
	Configured, ConfiguredIn string
}

// Settings returns the settings of the cluster. Only administrators may ask.
func (c *Client) Settings(ctx context.Context) ([]Setting, error) {
	r, err := ask(ctx, c, dfsv1.MasterClient.ListSettings, &dfsv1.ListSettingsRequest{})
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

// SetSettings changes settings of the cluster, by name; an empty value means the default. They hold
// at once. Refusal says what is wrong with one, and what is wanted: then none is changed. Only
// administrators may.
func (c *Client) SetSettings(ctx context.Context, values map[string]string) (refusal string, err error) {
	req := &dfsv1.SetSettingsRequest{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		req.Values = append(req.Values, &dfsv1.SetSettingsRequest_Value{Name: name, Value: values[name]})
	}
	r, err := ask(ctx, c, dfsv1.MasterClient.SetSettings, req)
	return r.GetRefusal(), err
}
