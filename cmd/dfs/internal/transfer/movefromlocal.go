package transfer

import (
	"context"
	"slices"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

func runMoveFromLocal(ctx context.Context, sh *shell.Shell, args []string) error {
	stored, err := put(ctx, sh, args, true)
	if err != nil {
		return err
	}
	if sh.Failed {
		sh.Notify("%s: some files were not stored, so no local files were removed", sh.As)
		return nil
	}
	// Sort a directory's entries before the directory itself.
	slices.SortFunc(stored, func(a, b localSource) int { return strings.Compare(b.path, a.path) })
	for _, src := range stored {
		sh.Fail(cli.WithPath(src.path, src.remove()))
	}
	return nil
}
