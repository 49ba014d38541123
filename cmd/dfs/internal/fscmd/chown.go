package fscmd

import (
	"context"
	"regexp"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runChown(ctx context.Context, sh *shell.Shell, args []string) error {
	m := ownerPattern().FindStringSubmatch(args[0])
	if m == nil || m[1] == "" && m[3] == "" {
		return cli.Usagef("'%s' does not match expected pattern for [owner][:group].", args[0])
	}
	return chown(ctx, sh, m[1], m[3], args[1:])
}

// ownerPattern matches the [owner][:group] syntax of HDFS.
func ownerPattern() *regexp.Regexp {
	return regexp.MustCompile(`^\s*([-_./@a-zA-Z0-9]+)?([:]([-_./@a-zA-Z0-9]+)?)?\s*$`)
}

func chown(ctx context.Context, sh *shell.Shell, owner, group string, paths []string) error {
	uid, gid := -1, -1
	if owner != "" {
		id, ok := sh.Env.Names.UID(owner)
		if !ok {
			return cli.Failuref(owner, "no such user on this machine; use the numeric id instead")
		}
		uid = int(id)
	}
	if group != "" {
		id, ok := sh.Env.Names.GID(group)
		if !ok {
			return cli.Failuref(group, "no such group on this machine; use the numeric id instead")
		}
		gid = int(id)
	}
	return sh.Each(ctx, paths, func(ctx context.Context, o shell.Operand) error {
		return sh.FS.Chown(ctx, o.Path, uid, gid)
	})
}
