package fscmd

import (
	"context"
	"errors"
	"io/fs"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runTest(ctx context.Context, sh *shell.Shell, args []string) error {
	var question string
	for _, f := range sh.Verb.Flags {
		if !sh.Opts.On(f.Name) {
			continue
		}
		if question != "" {
			return cli.Usagef("Only one test flag is allowed")
		}
		question = f.Name
	}
	if question == "" {
		return cli.Usagef("No test flag given")
	}
	items, err := sh.Expand(ctx, args[0], true)
	if err != nil {
		if ctx.Err() == nil && !errors.Is(err, fs.ErrNotExist) {
			sh.Fail(err)
		}
		if errors.Is(err, shell.ErrAmbiguous) { // a script must not take it for "false"
			return &cli.ExitError{Code: cli.ExitVerbUsage}
		}
		return &cli.ExitError{Code: cli.ExitFailed}
	}
	for _, o := range items {
		if o.Exists() && o.Info.Size == 0 && (question == "s" || question == "z") {
			if err := o.SizeKnown(); err != nil {
				return err
			}
		}
		if !o.Exists() || !answer(sh, question, o) {
			return &cli.ExitError{Code: cli.ExitFailed}
		}
	}
	return nil
}

func answer(sh *shell.Shell, question string, o shell.Operand) bool {
	size := o.Info.Size
	if o.IsDir() {
		size = 0
	}
	switch question {
	case "d":
		return o.IsDir()
	case "f":
		return !o.IsDir()
	case "s":
		return size > 0
	case "z":
		return size == 0
	case "r":
		return sh.FS.May(o.Info, 4)
	case "w":
		return sh.FS.May(o.Info, 2) && !client.InSnapshot(o.Info.Inode)
	}
	return true
}
