package fscmd

import (
	"context"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runChgrp(ctx context.Context, sh *shell.Shell, args []string) error {
	m := ownerPattern().FindStringSubmatch(args[0])
	if m == nil || m[1] == "" || m[2] != "" {
		return cli.Usagef("'%s' does not match expected pattern for group", args[0])
	}
	return chown(ctx, sh, "", m[1], args[1:])
}
