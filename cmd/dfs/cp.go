package main

import (
	"cmp"
	"context"
	"io/fs"
	"strings"

	"dfs/internal/dfserr"
)

func runCp(ctx context.Context, sh *shell, args []string) error {
	keep := preserved{}
	if letters, ok := sh.opts["p"]; ok {
		keep = preserved{
			times: letters == "" || strings.Contains(letters, "t"),
			owner: letters == "" || strings.Contains(letters, "o"),
			mode:  letters == "" || strings.Contains(letters, "p"),
		}
	}
	last := len(args) - 1
	sources := sh.expandAll(ctx, args[:last], true)
	dst, err := sh.destination(ctx, args[last], len(sources), sh.opts.on("f"))
	if err != nil {
		return err
	}
	c, work, err := sh.startCopying(ctx, keep, true)
	if err != nil {
		return err
	}
	defer c.showProgress(work, c.remoteSources(sources))()
	err = sh.eachItem(work, sources, nil, func(src operand) error {
		target, err := sh.targetIn(work, dst, src.base())
		if err != nil {
			return err
		}
		switch {
		case target.path == src.path:
			return &operandError{path: src.shown, to: target.shown, text: "are identical", err: dfserr.ErrInvalid}
		case strings.HasPrefix(target.path, strings.TrimRight(src.path, "/")+"/"):
			return intoItselfError(src.shown, target.shown)
		case target.exists() && !src.isDir() && !c.force:
			return failure(target.shown, fs.ErrExist)
		}
		if src.isDir() {
			if nested, err := c.isInside(work, uint64(src.info.Inode), target); err != nil || nested {
				return cmp.Or(err, intoItselfError(src.shown, target.shown))
			}
		}
		return c.upload(work, remoteSource{sh: sh, o: src}, target, false)
	})
	return cmp.Or(c.wait(ctx), err)
}
