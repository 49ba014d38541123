package main

import (
	"context"
	"errors"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/health"
)

// `dfs admin health`: one line for a monitoring system, judged by what `dfs admin report` prints.

// healthTimeout is for how long a master is asked: less than monitoring systems wait for a plugin.
const healthTimeout = 8 * time.Second

func runHealth(ctx context.Context, sh *shell, args []string) error {
	if err := noOperands(args); err != nil {
		return err
	}
	r, err := sh.fs.ClusterReport(ctx)
	if err != nil {
		return sh.healthUnknown(err)
	}
	masters, err := sh.fs.ListMasters(ctx)
	if err != nil && !errors.Is(err, client.ErrUnsupported) { // one of an earlier release is alone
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

// healthUnknown says that no master answers.
func (sh *shell) healthUnknown(err error) error {
	text := firstLine(describe(err))
	if sh.json {
		sh.printJSON(map[string]any{"status": health.Unknown, "problems": []health.Problem{{Status: health.Unknown, Text: text}}})
	} else {
		sh.printf("%s: %s\n", health.Unknown, strings.ReplaceAll(text, "|", "/"))
	}
	return &exitError{int(health.Unknown)}
}
