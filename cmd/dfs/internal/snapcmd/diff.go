package snapcmd

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/hadoop"
)

// comparison is the result of a diff. An empty name means the live tree.
type comparison struct {
	dir      shell.Operand
	from, to string
	changes  []client.SnapshotChange // by path
}

// compare compares the trees that the operands DIR, FROM and TO name.
func compare(ctx context.Context, sh *shell.Shell, args []string) (c comparison, err error) {
	var names [2]string
	for i, arg := range args[1:] {
		if names[i] = hadoop.SnapshotName(arg); arg != "." {
			if err := checkNames(names[i]); err != nil {
				return c, err
			}
		}
	}
	c.from, c.to = names[0], names[1]
	if c.dir, err = deletecheck.LiveDir(ctx, sh, args[0]); err != nil {
		return c, err
	}
	diff, err := sh.FS.DiffSnapshots(ctx, c.dir.Path, c.from, c.to)
	if errors.Is(err, fs.ErrNotExist) {
		all, _, listErr := sh.FS.AllSnapshots(ctx, c.dir.Path)
		for _, name := range names {
			if listErr == nil && name != "" && !slices.ContainsFunc(all, func(s client.Snapshot) bool { return s.Name == name }) {
				return c, explainMissing(c.dir, name, err)
			}
		}
	}
	c.changes = diff.Changes
	return c, cli.Explain(c.dir.Shown, err)
}

func runDiff(ctx context.Context, sh *shell.Shell, args []string) error {
	c, err := compare(ctx, sh, args)
	for _, change := range c.changes {
		path := cmp.Or(change.NewPath, change.OldPath)
		if !sh.JSON {
			printChange(sh, change, path)
			continue
		}
		line := shell.Object{"change": change.Kind.String(), "type": cli.TypeWord(change.Type), "inode": uint64(change.Inode)}.WithPath("path", cmp.Or(path, "."))
		if change.Kind == client.DiffRenamed {
			line.WithPath("old_path", change.OldPath)
		}
		sh.PrintJSON(line)
	}
	return err
}

// printChange prints a change as HDFS does. path is what it prints unless the change is a rename.
func printChange(sh *shell.Shell, c client.SnapshotChange, path string) {
	dotted := func(p string) string { return strings.TrimSuffix("./"+p, "/") }
	if c.Kind == client.DiffRenamed {
		sh.Printf("R\t%s -> %s\n", dotted(c.OldPath), dotted(c.NewPath))
		return
	}
	letters := map[client.DiffKind]string{client.DiffCreated: "+", client.DiffDeleted: "-", client.DiffModified: "M"}
	sh.Printf("%s\t%s\n", letters[c.Kind], dotted(path))
}
