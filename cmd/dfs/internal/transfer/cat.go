package transfer

import (
	"context"
	"errors"

	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

// RunCat implements `dfs cat`.
func RunCat(ctx context.Context, sh *shell.Shell, args []string) error {
	var unread []error // reported last, so that the files' contents do not bury them
	err := sh.EachOperand(ctx, args, true, nil, func(o shell.Operand) error {
		return WithReader(ctx, sh, o, func(r shell.Reader) error {
			_, err := CopyFrames(ctx, sh.Out, r)
			if errors.Is(err, dfserr.ErrCorrupt) || errors.Is(err, dfserr.ErrUnavailable) || errors.Is(err, dfserr.ErrNoReplica) {
				unread = append(unread, err)
				return nil
			}
			return err
		})
	})
	for _, u := range unread {
		sh.Fail(u)
	}
	return err
}
