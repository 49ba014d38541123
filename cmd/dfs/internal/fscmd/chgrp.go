package fscmd

import (
	"context"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runChgrp(ctx context.Context, sh *shell.Shell, args []string) error {
	group := strings.TrimSpace(args[0])
	if err := sh.Env.Names.Unavailable("", group); err != nil {
		return cli.WithPath(group, err)
	}
	if group == "" || malformed(group, sh.Env.Names.GID) {
		return cli.Usagef("'%s' does not match expected pattern for group", args[0])
	}
	return chown(ctx, sh, "", group, args[1:])
}
