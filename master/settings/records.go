package settings

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"dfs/internal/agekey"
	"dfs/internal/conf"
	dfsv1 "dfs/proto/dfs/v1"
)

// Records are the settings in the replicated state, by name. The methods do not modify the
// receiver; they return the changes.
type Records map[string]*dfsv1.SettingRecord

// Values returns the effective settings, taken from base where nothing is recorded. A recorded
// value that this release no longer allows is skipped and named in the error.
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
	base.copiesSet, base.copiesPerServerSet = r["repair_copies"].GetValue() != "", r["repair_copies_per_server"].GetValue() != ""
	return base, errors.Join(errs...)
}

// BackupRecipients returns that setting as it is recorded. Values would skip keys that only a later
// release can parse, and the backup would then not be encrypted.
func (r Records) BackupRecipients() agekey.Recipients {
	return agekey.Recipients(r["backup_recipients"].GetValue())
}

// assign sets a key if the value is allowed. The error names the key, the value and the valid
// range.
func assign(k conf.Key, value string) error {
	if err := k.Set(value); err != nil {
		return fmt.Errorf("%s: %w", k.Name, err)
	}
	want, err := k.Check()
	if err == nil && want != "" {
		err = fmt.Errorf("%s is %q: expected %s", k.Name, strings.TrimSpace(value), want)
	}
	return err
}

// Configure returns the records that change because the master has started with the given settings
// in its configuration. Only a value that differs from the last start has an effect, so a restart
// does not undo what an administrator has set. A setting that was removed from the configuration
// returns to its default, unless an administrator has set it since.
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

// Set returns the records that change when an administrator sets values. An empty value means the
// default. Errors are meant for the administrator: they say what is wrong and what is expected.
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
			return nil, fmt.Errorf("unknown setting %.100q: the settings are %s", v.Name, strings.Join(names, ", "))
		case changes[k.Name] != nil:
			return nil, fmt.Errorf("%s is given twice", k.Name)
		}
		value := ""
		if v.Value != "" {
			if err := assign(*k, v.Value); err != nil {
				return nil, err
			}
			if value = k.Text(); StopsRepair(k.Name, value) {
				return nil, fmt.Errorf("%s is %q: expected 0, or at least 1KiB; a number without a unit means bytes per second", k.Name, strings.TrimSpace(v.Value))
			}
		}
		was := r[k.Name]
		changes[k.Name] = &dfsv1.SettingRecord{
			Value: value, SetBy: by,
			SinceNs: now.UnixNano(), Configured: was.GetConfigured(), ConfiguredIn: was.GetConfiguredIn(),
		}
	}
	return changes, nil
}

// Command returns the command that commits the changes, or nil if there are none.
func (r Records) Command() *dfsv1.Command {
	c := &dfsv1.SettingsCommand{}
	for _, k := range conf.Keys(&Values{}) {
		if next := r[k.Name]; next != nil {
			if next.GetValue() == "" && next.GetConfigured() == "" {
				next = nil // delete the record, as if it had never been set
			}
			c.Changes = append(c.Changes, &dfsv1.SettingsCommand_Change{Name: k.Name, Record: next})
		}
	}
	if len(c.GetChanges()) == 0 {
		return nil
	}
	return &dfsv1.Command{Op: &dfsv1.Command_Settings{Settings: c}}
}
