package main

import (
	"context"
	"slices"
	"strings"
)

func runMoveFromLocal(ctx context.Context, sh *shell, args []string) error {
	stored, err := sh.put(ctx, args, true)
	if err != nil {
		return err
	}
	if sh.failed {
		sh.notify("%s: not everything was stored, so nothing was removed here", sh.as)
		return nil
	}
	// Sort a directory's entries before the directory itself.
	slices.SortFunc(stored, func(a, b localSource) int { return strings.Compare(b.path, a.path) })
	for _, src := range stored {
		sh.fail(withPath(src.path, src.remove()))
	}
	return nil
}
