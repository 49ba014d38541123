package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/agekey"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/onclient/health"
)

// This file implements `dfs admin settings`.

func settingsVerb() *shell.Verb {
	return &shell.Verb{
		Name: "settings", Parent: "admin", Usage: "[set <name>=<value> ... | reset <name> ...]",
		Short: "List the cluster's settings, or change them at run time",
		Long: `Values have the same syntax as in the master's configuration file. A change takes effect immediately and persists across restarts. 'reset' restores the default.
The master's configuration can also contain these settings. A value that you change there takes effect at the master's next start. An unchanged value there does not override one that was set with this command.

Examples:
  dfs admin settings set dead_after=5m
  dfs admin settings reset dead_after`,
		Max: shell.NoLimit, PrintsJSON: true, Run: runSettings,
	}
}

func runSettings(ctx context.Context, sh *shell.Shell, args []string) error {
	if len(args) == 0 {
		all, err := sh.FS.Cluster.Settings(ctx)
		if err != nil {
			return err
		}
		printSettings(sh, all)
		return nil
	}
	if slices.ContainsFunc(args, agekey.HasPrivate) { // before a message quotes it, or it leaves this machine
		return &cli.Refusal{Text: agekey.ErrPrivate.Error()}
	}
	values, err := parseSettings(args[0], args[1:])
	if err != nil {
		return err
	}
	switch err := sh.FS.Cluster.SetSettings(ctx, values); {
	case errors.Is(err, client.ErrRefused):
		return &cli.Refusal{Text: err.Error()} // the text begins with a setting's name, so do not capitalize it
	case err != nil:
		return err
	}
	all, err := sh.FS.Cluster.Settings(ctx)
	if err != nil {
		return err
	}
	printSettings(sh, slices.DeleteFunc(all, func(s client.Setting) bool { _, ok := values[s.Name]; return !ok }))
	if keys, ok := values["backup_recipients"]; ok && keys == "" {
		sh.Notify("To turn encryption off, set backup_recipients=none. Without a value, the leader writes no plain backup after an encrypted one.")
	} else if agekey.Recipients(strings.ToLower(keys)).Encrypts() {
		sh.Notify("New backups cannot be restored without one of the private keys. Earlier backups stay as they are.")
	}
	if _, ok := values["min_replicas"]; ok {
		return explainMinReplicas(ctx, sh)
	}
	return nil
}

// explainMinReplicas warns of effects of min_replicas that the operator may not expect.
func explainMinReplicas(ctx context.Context, sh *shell.Shell) error {
	r, err := sh.FS.Cluster.ClusterReport(ctx)
	if err != nil {
		return err
	}
	if r.MinReplicas > dfs.DefaultReplication {
		sh.Notify("A write never waits for more replicas than its file has. New files have %d replicas, so a write must reach all of them.", dfs.DefaultReplication)
	}
	if text := health.RefusesData(r); text != "" {
		sh.Notify("WARNING: %s", text)
	}
	return nil
}

// parseSettings returns the requested values by name. An empty value means the default.
func parseSettings(action string, args []string) (map[string]string, error) {
	if action != "set" && action != "reset" {
		return nil, cli.Usagef("unknown action %s: expected set or reset", action)
	}
	if len(args) == 0 {
		return nil, cli.Usagef("%s: specify at least one setting", action)
	}
	values := map[string]string{}
	for _, arg := range args {
		name, value, ok := strings.Cut(arg, "=")
		name, value = conf.Spelled(strings.TrimSpace(name)), strings.TrimSpace(value)
		_, twice := values[name]
		switch {
		case action == "reset" && ok:
			return nil, cli.Usagef("reset %s: expected a name without a value", arg)
		case action == "set" && !ok:
			return nil, cli.Usagef("set %s: expected NAME=VALUE", arg)
		case action == "set" && value == "":
			return nil, cli.Usagef("set %s: the value is missing; to restore the default, run 'dfs admin settings reset %s'", arg, name)
		case !utf8.ValidString(value):
			return nil, cli.Usagef("set %s: the value is not UTF-8; if it comes from a file, save that as UTF-8", name)
		case twice:
			return nil, cli.Usagef("%s is given twice", name)
		}
		values[name] = value
	}
	return values, nil
}

func printSettings(sh *shell.Shell, all []client.Setting) {
	for _, s := range all {
		if sh.JSON {
			line := map[string]any{
				"name": s.Name, "value": s.Value, "default": s.Default, "allowed": s.Allowed, "meaning": s.Usage, "is_set": s.IsSet, "set_by": s.SetBy,
				"configured": s.Configured, "configured_in": s.ConfiguredIn,
			}
			if !s.Since.IsZero() {
				line["since"] = s.Since.Format(time.RFC3339)
			}
			sh.PrintJSON(line)
			continue
		}
		sh.Printf("%s = %s  # %s\n    %s\n", s.Name, cmp.Or(s.Value, `""`), settingOrigin(sh, s), strings.TrimSuffix(s.Usage+"; "+s.Allowed, "; "))
	}
}

// settingOrigin describes where a setting's value comes from, and names a configured value that it
// overrides.
func settingOrigin(sh *shell.Shell, s client.Setting) string {
	s.Default = cmp.Or(s.Default, `""`)
	var text string
	switch {
	case !s.IsSet:
		text = "default"
	case s.SetBy == "":
		return fmt.Sprintf("%s; default %s", s.ConfiguredIn, s.Default)
	default:
		text = fmt.Sprintf("set by %s on %s; default %s", s.SetBy, s.Since.In(sh.Env.Zone).Format(time.DateTime), s.Default)
	}
	if s.Configured != "" && s.Configured != s.Value {
		text += fmt.Sprintf("; %s in %s is overridden", s.Configured, s.ConfiguredIn)
	}
	return text
}
