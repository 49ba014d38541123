package snapcmd

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

func runSchedule(ctx context.Context, sh *shell.Shell, args []string) error {
	change, err := parseRule(sh.Opts)
	if err != nil {
		return err
	}
	dir, err := deletecheck.LiveDir(ctx, sh, args[0])
	if err != nil {
		return err
	}
	if change != nil {
		if err := setRule(ctx, sh, dir, *change); err != nil {
			return err
		}
	}
	rules, err := rulesOf(ctx, sh, dir.Path, sh.Opts.On("history"))
	if err != nil {
		return cli.Explain(dir.Shown, err)
	}
	printRules(sh, dir, rules)
	return nil
}

// rulesOf returns either a directory's schedules of history, or its ordinary ones.
func rulesOf(ctx context.Context, sh *shell.Shell, dir string, history bool) ([]client.SnapshotRule, error) {
	_, about, err := sh.FS.AllSnapshots(ctx, dir)
	return slices.DeleteFunc(about.Rules, func(r client.SnapshotRule) bool { return r.History != history }), err
}

// parseRule returns the rule that the options set, or nil. A rule that keeps nothing is removed.
func parseRule(opts cli.Options) (*client.SnapshotRule, error) {
	switch {
	case !opts.On("every") && !opts.On("keep") && !opts.On("remove"):
		return nil, nil
	case !opts.On("every"):
		return nil, cli.Usagef("Specify the schedule's interval with --every")
	case opts.On("keep") == opts.On("remove"):
		return nil, cli.Usagef("Specify either --keep or --remove")
	}
	every, ok := parseInterval(opts["every"])
	if !ok || every < time.Second || every%time.Second != 0 {
		return nil, cli.Usagef("Option --every needs an interval of whole seconds, such as 15m, 1h, 1d or 1w, not %q", opts["every"])
	}
	if opts.On("remove") {
		return &client.SnapshotRule{Every: every, History: opts.On("history")}, nil
	}
	keep, err := strconv.Atoi(strings.TrimSpace(opts["keep"]))
	if err != nil || keep < 1 {
		return nil, cli.Usagef("Option --keep needs a number of at least 1, not %q; --remove ends a schedule", opts["keep"])
	}
	return &client.SnapshotRule{Every: every, Keep: keep, History: opts.On("history")}, nil
}

func setRule(ctx context.Context, sh *shell.Shell, dir shell.Operand, rule client.SnapshotRule) error {
	if err := sh.RequireSuperuser(); err != nil {
		return err
	}
	if rule.Keep == 0 { // the master accepts the removal of a rule that does not exist
		rules, err := rulesOf(ctx, sh, dir.Path, rule.History)
		if err == nil && !slices.ContainsFunc(rules, func(r client.SnapshotRule) bool { return r.Every == rule.Every }) {
			return cli.Failuref(dir.Shown, "has no schedule with the interval %s", wording.Interval(rule.Every))
		}
	}
	if rule.History {
		return cli.Explain(dir.Shown, sh.FS.Admin().ScheduleHistory(ctx, dir.Path, rule.Every, rule.Keep))
	}
	return cli.Explain(dir.Shown, sh.FS.Admin().ScheduleSnapshots(ctx, dir.Path, rule.Every, rule.Keep))
}

func printRules(sh *shell.Shell, dir shell.Operand, rules []client.SnapshotRule) {
	t := cli.Table{Right: []bool{true, true}}
	t.Add("EVERY", "KEEP", "STATE")
	for _, r := range rules {
		if t.Add(wording.Interval(r.Every), strconv.Itoa(r.Keep), stateOf(sh, r)); sh.JSON {
			sh.PrintJSON(ruleJSON(r).WithPath("path", dir.Path))
		}
	}
	switch {
	case sh.JSON:
	case len(rules) == 0:
		sh.Notify("%s has no schedule.", dir.Shown)
	default:
		t.Print(sh.Out)
	}
}

func stateOf(sh *shell.Shell, r client.SnapshotRule) string {
	if r.Failure == "" {
		return "ok"
	}
	return "failing since " + sh.LocalTime(r.FailingSince) + ": " + sh.Text(r.Failure)
}

// ruleJSON returns what --json prints about a schedule; a documented format.
func ruleJSON(r client.SnapshotRule) shell.Object {
	line := shell.Object{"every_seconds": int64(r.Every / time.Second), "keep": r.Keep, "history": r.History}
	if r.Failure != "" {
		line["failure"], line["failing_since"] = r.Failure, r.FailingSince.UTC().Format(time.RFC3339Nano)
	}
	return line
}
