package fscmd

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runTouch(ctx context.Context, sh *shell.Shell, args []string) error {
	at := sh.Env.Now()
	if text, ok := sh.Opts["t"]; ok {
		t, err := time.ParseInLocation("20060102:150405", text, sh.Env.Zone)
		if err != nil {
			return cli.Usagef("Unable to parse the specified timestamp %s. The expected format is yyyyMMdd:HHmmss", text)
		}
		at = t
	}
	set := func(o shell.Operand) error {
		atime, mtime := at, at
		if sh.Opts.On("m") && !sh.Opts.On("a") {
			atime = time.Time{}
		}
		if sh.Opts.On("a") && !sh.Opts.On("m") {
			mtime = time.Time{}
		}
		return sh.FS.Chtimes(ctx, o.Path, atime, mtime)
	}
	missing := func(o shell.Operand) error {
		if sh.Opts.On("c") {
			return nil
		}
		if err := createEmpty(ctx, sh, o); err != nil {
			return err
		}
		if !sh.Opts.On("t") {
			return nil
		}
		return set(o)
	}
	return sh.EachOperand(ctx, args, true, missing, set)
}

// createEmpty makes an empty file; a missing parent is named in full, as HDFS does.
func createEmpty(ctx context.Context, sh *shell.Shell, o shell.Operand) error {
	err := sh.FS.WriteSmall(ctx, o.Path, nil, sh.NewPerm(0o666))
	if errors.Is(err, fs.ErrNotExist) {
		return &cli.OperandError{Path: o.Shown, Text: cli.Describe(err), Full: sh.Qualified(o.Path), Err: err}
	}
	return err
}
