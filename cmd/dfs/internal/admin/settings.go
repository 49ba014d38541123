package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/health"
)

// This file implements `dfs admin settings`.

func settingsVerb() *shell.Verb {
	return &shell.Verb{
		Name: "settings", Parent: "admin", Usage: "[set <name>=<value> ... | reset <name> ...]",
		Short: "List the settings of the cluster, or change them while it works",
		Long: `Values are written as in the configuration file of a master. A change holds at once and outlives restarts; reset gives a setting its default.
The configuration of the master can have these settings, too: what is changed there counts from the next start on, and what is not changed there undoes nothing that was set here.`,
		Max: shell.NoLimit, PrintsJSON: true, Run: runSettings,
	}
}

func runSettings(ctx context.Context, sh *shell.Shell, args []string) error {
	if len(args) == 0 {
		all, err := sh.FS.Admin.Settings(ctx)
		if err != nil {
			return err
		}
		printSettings(sh, all)
		return nil
	}
	values, err := parseSettings(args[0], args[1:])
	if err != nil {
		return err
	}
	why, err := sh.FS.Admin.SetSettings(ctx, values)
	if err != nil {
		return err
	}
	if why != "" {
		return &cli.Refusal{Text: why} // the text begins with a setting's name, so do not capitalize it
	}
	all, err := sh.FS.Admin.Settings(ctx)
	if err != nil {
		return err
	}
	printSettings(sh, slices.DeleteFunc(all, func(s client.Setting) bool { _, ok := values[s.Name]; return !ok }))
	if _, ok := values["min_replicas"]; ok {
		return explainMinReplicas(ctx, sh)
	}
	return nil
}

// explainMinReplicas warns of effects of min_replicas that the operator may not expect.
func explainMinReplicas(ctx context.Context, sh *shell.Shell) error {
	r, err := sh.FS.Admin.ClusterReport(ctx)
	if err != nil {
		return err
	}
	if r.MinReplicas > dfs.DefaultReplication {
		sh.Notify("No write waits for more replicas than its file has: new files have %d, and all of them have to take it.", dfs.DefaultReplication)
	}
	if text := health.RefusesData(r); text != "" {
		sh.Notify("WARNING: %s", text)
	}
	return nil
}

// parseSettings returns the requested values by name. An empty value means the default.
func parseSettings(action string, args []string) (map[string]string, error) {
	if action != "set" && action != "reset" {
		return nil, cli.Usagef("%s: want set or reset", action)
	}
	if len(args) == 0 {
		return nil, cli.Usagef("%s: which settings?", action)
	}
	values := map[string]string{}
	for _, arg := range args {
		name, value, ok := strings.Cut(arg, "=")
		name, value = conf.Spelled(strings.TrimSpace(name)), strings.TrimSpace(value)
		_, twice := values[name]
		switch {
		case action == "reset" && ok:
			return nil, cli.Usagef("reset %s: want a name without a value", arg)
		case action == "set" && !ok:
			return nil, cli.Usagef("set %s: want NAME=VALUE", arg)
		case action == "set" && value == "":
			return nil, cli.Usagef("set %s: want a value; 'dfs admin settings reset %s' gives it its default", arg, name)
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
		sh.Printf("%s = %s  # %s\n    %s; %s\n", s.Name, s.Value, settingOrigin(sh, s), s.Usage, s.Allowed)
	}
}

// settingOrigin describes where a setting's value comes from, and names a configured value that it
// overrides.
func settingOrigin(sh *shell.Shell, s client.Setting) string {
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
		text += fmt.Sprintf("; %s in %s does not count", s.Configured, s.ConfiguredIn)
	}
	return text
}
