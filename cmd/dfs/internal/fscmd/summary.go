package fscmd

import (
	"context"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
)

// summarize returns the totals of everything at and below o. It does not follow o if that is a
// symbolic link.
func summarize(ctx context.Context, sh *shell.Shell, o shell.Operand) (client.Summary, error) {
	if !o.IsDir() {
		s := client.SummaryOfFile(&o.Info.Attr)
		return s, s.Check()
	}
	return sh.FS.Summary(sh.PinnedContext(ctx, o), o.Path)
}
