package main

import (
	"cmp"
	"context"
	"io/fs"
	"strings"

	"dfs/internal/dfserr"
)

func runPut(ctx context.Context, sh *shell, args []string) error {
	_, err := sh.put(ctx, args, false)
	return err
}

// put copies local arguments into the cluster. With moves it returns the stored sources, for the
// caller to remove.
func (sh *shell) put(ctx context.Context, args []string, moves bool) ([]localSource, error) {
	last := len(args) - 1
	dstArg := "."
	locals := args
	if last > 0 {
		dstArg, locals = args[last], args[:last]
	}
	var paths []string
	for _, arg := range locals {
		if arg == "-" {
			if len(locals) > 1 {
				return nil, failuref(arg, "standard input cannot be mixed with files")
			}
			return nil, sh.putStream(ctx, dstArg)
		}
		for _, path := range localArgs(arg) {
			if sh.opts.on("P") && strings.HasSuffix(arg, "/") && path != "/" {
				path += "/." // with a trailing slash, a link means the directory that it points to
			}
			paths = append(paths, path)
		}
	}
	dst, err := sh.destination(ctx, dstArg, len(paths), sh.opts.on("f"))
	if err != nil {
		return nil, err
	}
	keep := sh.opts.on("p")
	c, work, err := sh.startCopying(ctx, preserved{times: keep, owner: keep, mode: keep}, true)
	if err != nil {
		return nil, err
	}
	c.moves = moves
	var sources []source
	for _, path := range paths {
		src, err := openLocal(path, !sh.opts.on("P"))
		src.keepLinks = sh.opts.on("P")
		if err != nil {
			sh.fail(err)
			continue
		}
		sources = append(sources, src)
	}
	defer c.showProgress(work, sources)()
	var walkErr error
	for _, src := range sources {
		err := c.putOne(work, src, dst)
		if err != nil && (fatal(err) || work.Err() != nil) {
			walkErr = err
			break
		}
		sh.fail(err)
	}
	err = cmp.Or(c.wait(ctx), walkErr)
	return c.stored, err
}

func (c *copyJob) putOne(ctx context.Context, src source, dst operand) error {
	target, err := c.sh.targetIn(ctx, dst, src.Base())
	if err != nil {
		return err
	}
	mode := src.Info().mode
	if mode&(fs.ModeNamedPipe|fs.ModeCharDevice) != 0 {
		c.spawn(func() error { return c.uploadFile(ctx, src, target, false) })
		return nil
	}
	if target.exists() && !mode.IsDir() && !c.force {
		return failure(target.shown, fs.ErrExist)
	}
	if inode := c.inodeOf(src); inode != 0 && mode.IsDir() { // on a mount
		if nested, err := c.isInside(ctx, inode, target); err != nil || nested {
			return cmp.Or(err, intoItselfError(src.Shown(), target.shown))
		}
	}
	return c.upload(ctx, src, target, false)
}

// putStream stores standard input.
func (sh *shell) putStream(ctx context.Context, dstArg string) error {
	dst, err := sh.destination(ctx, dstArg, 1, sh.opts.on("f"))
	if err != nil {
		return err
	}
	if dst.isDir() {
		return failure(dst.shown, dfserr.ErrIsDir)
	}
	c, work, err := sh.startCopying(ctx, preserved{}, true)
	if err != nil {
		return err
	}
	c.spawn(func() error { return c.uploadFile(work, streamSource{sh.env.in}, dst, false) })
	return c.wait(ctx)
}
