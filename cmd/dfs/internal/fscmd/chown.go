package fscmd

import (
	"context"
	"regexp"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runChown(ctx context.Context, sh *shell.Shell, args []string) error {
	owner, group, _ := strings.Cut(strings.TrimSpace(args[0]), ":")
	if err := sh.Env.Names.Unavailable(owner, group); err != nil {
		return cli.WithPath(args[0], err)
	}
	if owner == "" && group == "" || malformed(owner, sh.Env.Names.UID) || malformed(group, sh.Env.Names.GID) {
		return cli.Usagef("'%s' does not match expected pattern for [owner][:group].", args[0])
	}
	return chown(ctx, sh, owner, group, args[1:])
}

// malformed reports whether a name is a usage error, as in HDFS. The name of an existing account
// never is, because those of a Windows domain contain almost any character.
func malformed(name string, lookup func(string) (uint32, bool)) bool {
	if plainName.MatchString(name) {
		return false
	}
	_, exists := lookup(name)
	return !exists
}

// plainName matches the names that HDFS allows, and DOMAIN\name.
var plainName = regexp.MustCompile(`^[-_./@\\a-zA-Z0-9]*$`)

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
