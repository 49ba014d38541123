package fscmd

import (
	"context"
	"errors"
	"io/fs"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/onclient/concat"
)

func concatVerb() *shell.Verb {
	return &shell.Verb{
		Name: "concat", Usage: "<target path> <src path> <src path> ...", Short: "Append files to an existing file, and remove them",
		Long: "The command copies the bytes, and removes the sources when the target is on stable storage. If the copy fails, it cuts the target back to its former length.",
		Min:  1, Run: runConcat,
	}
}

func runConcat(ctx context.Context, sh *shell.Shell, args []string) error {
	var paths []string
	for i, arg := range args {
		items, err := sh.Expand(ctx, arg, false)
		if err != nil {
			return err
		}
		if i == 0 && len(items) > 1 {
			return cli.Failuref(arg, "Too many matches")
		}
		for _, o := range items {
			paths = append(paths, o.Path)
		}
	}
	if len(paths) < 3 {
		return &cli.Refusal{Text: "The number of source paths is less than 2. " + sh.Verb.Usage}
	}
	err := concat.Files(ctx, sh.FS.Client, sh.FS.IDs.UID, paths[0], paths[1:])
	if bad, ok := errors.AsType[concat.BadOperand](err); ok {
		return &cli.Refusal{Text: string(bad)}
	}
	if unfinished, ok := errors.AsType[concat.Unfinished](err); ok {
		sh.Notify("%s: %s", sh.As, string(unfinished)) // also after an interrupt
		return &cli.ExitError{Code: cli.ExitFailed}
	}
	if errors.Is(err, client.ErrWouldBlock) {
		return cli.Failuref(args[0], "another program has locked the file")
	}
	if about, ok := errors.AsType[*fs.PathError](err); ok {
		return cli.WithPath(about.Path, err)
	}
	return err
}
