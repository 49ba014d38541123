package main

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"

	"dfs/internal/dfserr"
)

func runAppend(ctx context.Context, sh *shell, args []string) error {
	last := len(args) - 1
	items, err := sh.expand(ctx, args[last], true)
	if err != nil {
		return err
	}
	dst := items[0]
	if dst.isDir() {
		return failure(dst.shown, dfserr.ErrIsDir)
	}
	for _, name := range args[:last] {
		if name == "-" && last > 1 {
			return failuref(name, "standard input cannot be mixed with files")
		}
	}
	for i, name := range args[:last] {
		err := sh.appendOne(ctx, name, dst, i == 0 && !dst.exists())
		if ctx.Err() != nil {
			return ctx.Err()
		}
		sh.fail(withPath(name, err))
	}
	return ctx.Err()
}

// appendOne appends one local file; the source is opened before the destination is touched.
func (sh *shell) appendOne(ctx context.Context, name string, dst operand, create bool) error {
	var in io.Reader = interruptibleReader{ctx, sh.env.in}
	if name != "-" {
		f, err := os.Open(localPath(name))
		if err != nil {
			return err
		}
		defer f.Close()
		if info, err := f.Stat(); err == nil && info.IsDir() {
			return failure(name, dfserr.ErrIsDir)
		}
		in = f
	}
	open := sh.fs.OpenAppend
	if create {
		open = func(ctx context.Context, path string) (*fileWriter, error) {
			return sh.fs.Create(ctx, path, sh.newPerm(0o666), false)
		}
	}
	w, err := open(ctx, dst.path)
	if create && errors.Is(err, fs.ErrExist) {
		w, err = sh.fs.OpenAppend(ctx, dst.path)
	}
	if err != nil {
		return withPath(dst.shown, err)
	}
	if _, err = copyFrames(ctx, w, in); err != nil {
		w.Abandon()
		return err
	}
	return withPath(dst.shown, w.Close())
}
