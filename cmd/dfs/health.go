package main

import (
	"context"
	"errors"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/health"
)

// `dfs admin health` prints one line for a monitoring system, derived from the cluster report.

// healthTimeout bounds the whole check. It is shorter than the time that monitoring systems allow a
// plugin.
const healthTimeout = 8 * time.Second

func runHealth(ctx context.Context, sh *shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	r, err := sh.fs.admin.ClusterReport(ctx)
	if err != nil {
		return sh.healthUnknown(err)
	}
	masters, err := sh.fs.admin.ListMasters(ctx)
	if err != nil && !errors.Is(err, client.ErrUnsupported) { // a master of an earlier release has no peers to list
		return sh.healthUnknown(err)
	}
	v := health.Judge(r, masters, sh.env.now())
	if sh.json {
		line := map[string]any{
			"status": v.Status, "problems": append([]health.Problem{}, v.Problems...),
			"chunkservers": v.All, "live": v.Live, "short": v.Short, "missing": v.Missing, "full_percent": v.Full,
		}
		if v.Uncounted {
			line["uncounted"] = true
		}
		if v.Note != "" {
			line["note"] = v.Note
		}
		sh.printJSON(line)
	} else {
		sh.printf("%s\n", v.String())
	}
	if v.Status == health.OK {
		return nil
	}
	return &exitError{int(v.Status)}
}

// healthUnknown reports that no master answers.
func (sh *shell) healthUnknown(err error) error {
	text := firstLine(describe(err))
	if sh.json {
		sh.printJSON(map[string]any{"status": health.Unknown, "problems": []health.Problem{{Status: health.Unknown, Text: text}}})
	} else {
		sh.printf("%s: %s\n", health.Unknown, strings.ReplaceAll(text, "|", "/"))
	}
	return &exitError{int(health.Unknown)}
}
