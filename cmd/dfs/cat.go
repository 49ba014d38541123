package main

import (
	"context"
	"errors"

	"dfs/internal/dfserr"
)

func runCat(ctx context.Context, sh *shell, args []string) error {
	var unread []error // reported last, so that the files' contents do not bury them
	err := sh.eachOperand(ctx, args, true, nil, func(o operand) error {
		return sh.withReader(ctx, o, func(r reader) error {
			_, err := copyFrames(ctx, sh.out, r)
			if errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrUnavailable) || errors.Is(err, dfserr.ErrNoReplica) {
				unread = append(unread, err)
				return nil
			}
			return err
		})
	})
	for _, u := range unread {
		sh.fail(u)
	}
	return err
}
