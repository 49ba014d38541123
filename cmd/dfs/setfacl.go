package main

import (
	"context"
	"errors"
	"slices"

	"dfs/internal/aclspec"
)

func runSetfacl(ctx context.Context, sh *shell, args []string) (err error) {
	given := slices.DeleteFunc([]string{"b", "k", "m", "x", "set"}, func(name string) bool { return !sh.opts.on(name) })
	if len(given) != 1 {
		return usagef("say what to do with one of -b, -k, -m, -x and --set")
	}
	change := aclspec.Change{How: aclspec.How(given[0])}
	if change.How.TakesEntries() {
		change.Entries, err = aclspec.Parse(sh.env.names, sh.opts[given[0]], change.How)
	}
	if name, ok := errors.AsType[aclspec.UnknownName](err); ok {
		return failuref(string(name), "no such user or group on this machine; give the number instead")
	}
	if err != nil {
		return usagef("%v", err)
	}
	return sh.each(ctx, args, func(ctx context.Context, o operand) error {
		if !o.isDir() && !sh.opts.on("R") && change.SetsDefault() {
			return failuref(o.shown, "only a directory has a default ACL")
		}
		return change.Apply(ctx, sh.fs, o.path, &o.info.Attr)
	})
}
