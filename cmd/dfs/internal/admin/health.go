package admin

import (
	"context"
	"slices"
	"strings"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/onclient/health"
)

// `dfs admin health` prints one line for a monitoring system, derived from the cluster report.

// healthTimeout bounds the whole check. It is shorter than the time that monitoring systems allow a
// plugin.
const healthTimeout = 8 * time.Second

func runHealth(ctx context.Context, sh *shell.Shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	ignored, err := ignoredFindings(sh.Opts)
	if err != nil {
		return err
	}
	r, err := sh.FS.Cluster.ClusterReport(ctx)
	if err != nil {
		return healthUnknown(sh, err)
	}
	masters, err := sh.FS.Cluster.Masters(ctx)
	if err != nil {
		return healthUnknown(sh, err)
	}
	v := health.Judge(r, masters, sh.Env.Now()).Without(ignored)
	if sh.JSON {
		line := map[string]any{
			"status": v.Status, "problems": append([]health.Problem{}, v.Problems...),
			"chunkservers": v.All, "live": v.Live, "short": v.Short, "missing": v.Missing, "full_percent": v.Full,
		}
		if v.Uncounted {
			line["uncounted"] = true
		}
		if v.Margin != nil {
			line["survives"] = v.Margin
		}
		if v.Note != "" {
			line["note"] = v.Note
		}
		sh.PrintJSON(line)
	} else {
		sh.Printf("%s\n", v.String())
	}
	if v.Status == health.OK {
		return nil
	}
	return &cli.ExitError{Code: int(v.Status)}
}

// ignoredFindings parses --ignore.
func ignoredFindings(opts cli.Options) (names []string, _ error) {
	var known []string
	for _, f := range health.Findings() {
		known = append(known, f.Name)
	}
	for _, list := range opts.All("ignore") {
		for name := range strings.SplitSeq(list, ",") {
			if name = strings.ToLower(strings.TrimSpace(name)); !slices.Contains(known, name) {
				return nil, cli.Usagef("--ignore %q: expected one of %s", name, strings.Join(known, ", "))
			}
			names = append(names, name)
		}
	}
	return names, nil
}

// healthUnknown reports that no master answers.
func healthUnknown(sh *shell.Shell, err error) error {
	text := cli.FirstLine(cli.Describe(err))
	if sh.JSON {
		sh.PrintJSON(map[string]any{"status": health.Unknown, "problems": []health.Problem{{Status: health.Unknown, Text: text}}})
	} else {
		sh.Printf("%s: %s\n", health.Unknown, strings.ReplaceAll(text, "|", "/"))
	}
	return &cli.ExitError{Code: int(health.Unknown)}
}
