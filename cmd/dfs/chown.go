package main

import (
	"context"
	"regexp"
)

func runChown(ctx context.Context, sh *shell, args []string) error {
	m := ownerPattern().FindStringSubmatch(args[0])
	if m == nil || m[1] == "" && m[3] == "" {
		return usagef("'%s' does not match expected pattern for [owner][:group].", args[0])
	}
	return sh.chown(ctx, m[1], m[3], args[1:])
}

// ownerPattern matches the [owner][:group] syntax of HDFS.
func ownerPattern() *regexp.Regexp {
	return regexp.MustCompile(`^\s*([-_./@a-zA-Z0-9]+)?([:]([-_./@a-zA-Z0-9]+)?)?\s*$`)
}

func (sh *shell) chown(ctx context.Context, owner, group string, paths []string) error {
	uid, gid := -1, -1
	if owner != "" {
		id, ok := sh.env.names.UID(owner)
		if !ok {
			return failuref(owner, "no such user on this machine; give the number instead")
		}
		uid = int(id)
	}
	if group != "" {
		id, ok := sh.env.names.GID(group)
		if !ok {
			return failuref(group, "no such group on this machine; give the number instead")
		}
		gid = int(id)
	}
	return sh.each(ctx, paths, func(ctx context.Context, o operand) error {
		return sh.fs.Chown(ctx, o.path, uid, gid)
	})
}
