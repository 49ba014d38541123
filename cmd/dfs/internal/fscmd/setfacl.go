package fscmd

import (
	"context"
	"errors"
	"slices"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/onclient/aclspec"
)

func runSetfacl(ctx context.Context, sh *shell.Shell, args []string) (err error) {
	given := slices.DeleteFunc([]string{"b", "k", "m", "x", "set"}, func(name string) bool { return !sh.Opts.On(name) })
	if len(given) != 1 {
		return cli.Usagef("specify exactly one of -b, -k, -m, -x and --set")
	}
	change := aclspec.Change{How: aclspec.How(given[0])}
	if change.How.TakesEntries() {
		change.Entries, err = aclspec.Parse(sh.Env.Names, sh.Opts[given[0]], change.How)
	}
	if name, ok := errors.AsType[aclspec.UnknownName](err); ok {
		return cli.Failuref(string(name), "no such user or group on this machine; use the numeric id instead")
	}
	if err != nil {
		return cli.Usagef("%v", err)
	}
	return sh.Each(ctx, args, func(ctx context.Context, o shell.Operand) error {
		if !o.IsDir() && !sh.Opts.On("R") && change.SetsDefault() {
			return cli.Failuref(o.Shown, "only a directory can have a default ACL")
		}
		return change.Apply(ctx, sh.FS, o.Path, &o.Info.Attr)
	})
}
