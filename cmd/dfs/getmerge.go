package main

import (
	"context"
	"io"
)

func runGetmerge(ctx context.Context, sh *shell, args []string) error {
	last := len(args) - 1
	merge := func(w io.Writer) error {
		one := func(o operand) error {
			return sh.withReader(ctx, o, func(r reader) error {
				n, err := copyFrames(ctx, w, r)
				if err == nil && sh.opts.on("nl") && (n > 0 || !sh.opts.on("skip-empty-file")) {
					_, err = w.Write([]byte("\n"))
				}
				return err
			})
		}
		err := sh.eachOperand(ctx, args[:last], true, nil, func(o operand) error {
			if !o.isDir() {
				return one(o)
			}
			items, err := sh.list(ctx, o)
			if err != nil {
				return err
			}
			for _, item := range items {
				if item.isDir() {
					continue
				}
				if err := one(item); err != nil {
					return withPath(item.shown, err)
				}
			}
			return nil
		})
		if err == nil && sh.failed {
			return &exitError{exitFailed} // the failures are already reported; do not create the local file
		}
		return err
	}
	if args[last] == "-" {
		return merge(sh.out)
	}
	return sh.storeLocal(ctx, entryForPath(localPath(args[last])), localTarget{perm: 0o666 &^ sh.env.umask, replace: true}, merge)
}
