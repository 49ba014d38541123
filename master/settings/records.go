package settings

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"dfs/internal/conf"
	dfsv1 "dfs/proto/dfs/v1"
)

// Records are what the state has of settings, by name. Nothing here changes them: what is to change
// is returned.
type Records map[string]*dfsv1.SettingRecord

// Values returns the settings in force: base where nothing is recorded. A value that is not allowed
// any more, in a newer version, is left out and named in the error.
func (r Records) Values(base Values) (Values, error) {
	var errs []error
	for _, k := range conf.Keys(&base) {
		value := r[k.Name].GetValue()
		if value == "" {
			continue
		}
		standard := k.Text()
		if err := assign(k, value); err != nil {
			errs = append(errs, err, k.Set(standard))
		}
	}
	return base, errors.Join(errs...)
}

// assign gives a key a value, if that is allowed. The error names both, and what is wanted.
func assign(k conf.Key, value string) error {
	if err := k.Set(value); err != nil {
		return fmt.Errorf("%s: %w", k.Name, err)
	}
	want, err := k.Check()
	if err == nil && want != "" {
		err = fmt.Errorf("%s is %q: want %s", k.Name, strings.TrimSpace(value), want)
	}
	return err
}

// Configure returns the records that change because the master has started with the settings given
// in its configuration. Only what is there differently than at the last start changes anything; so
// it does not undo what was set by a call. A setting that was taken out of the configuration gets
// its default again, unless it was set by a call since.
func (r Records) Configure(given []conf.Given, now time.Time) Records {
	changes := Records{}
	for _, k := range conf.Keys(&Values{}) {
		var is conf.Given
		for _, g := range given {
			if g.Name == k.Name {
				is = g
			}
		}
		was := r[k.Name]
		if was.GetConfigured() == is.Value && was.GetConfiguredIn() == is.Origin {
			continue
		}
		next := &dfsv1.SettingRecord{Value: was.GetValue(), SetBy: was.GetSetBy(), SinceNs: was.GetSinceNs(), Configured: is.Value, ConfiguredIn: is.Origin}
		if was.GetConfigured() != is.Value && (is.Value != "" || was.GetSetBy() == "") {
			next.Value, next.SetBy, next.SinceNs = is.Value, "", now.UnixNano()
		}
		changes[k.Name] = next
	}
	return changes
}

// Set returns the records that change because somebody sets settings by a call. An empty value
// means the default. Errors are for who did so: they name what is wrong, and say what is wanted.
func (r Records) Set(values []conf.Given, by string, now time.Time) (Records, error) {
	changes := Records{}
	var scratch Values
	keys := conf.Keys(&scratch)
	for _, v := range values {
		var k *conf.Key
		var names []string
		for i := range keys {
			if names = append(names, keys[i].Name); keys[i].Name == conf.Spelled(v.Name) {
				k = &keys[i]
			}
		}
		switch {
		case k == nil:
			return nil, fmt.Errorf("no setting is called %.100q: there are %s", v.Name, strings.Join(names, ", "))
		case changes[k.Name] != nil:
			return nil, fmt.Errorf("%s is given twice", k.Name)
		}
		value := ""
		if v.Value != "" {
			if err := assign(*k, v.Value); err != nil {
				return nil, err
			}
			value = k.Text()
		}
		was := r[k.Name]
		changes[k.Name] = &dfsv1.SettingRecord{Value: value, SetBy: by, SinceNs: now.UnixNano(), Configured: was.GetConfigured(), ConfiguredIn: was.GetConfiguredIn()}
	}
	return changes, nil
}

// Command returns the command that makes the changes, nil when there are none.
func (r Records) Command() *dfsv1.Command {
	c := &dfsv1.SettingsCommand{}
	for _, k := range conf.Keys(&Values{}) {
		if next := r[k.Name]; next != nil {
			if next.GetValue() == "" && next.GetConfigured() == "" {
				next = nil // as if nobody had ever said anything
			}
			c.Changes = append(c.Changes, &dfsv1.SettingsCommand_Change{Name: k.Name, Record: next})
		}
	}
	if len(c.GetChanges()) == 0 {
		return nil
	}
	return &dfsv1.Command{Op: &dfsv1.Command_Settings{Settings: c}}
}
