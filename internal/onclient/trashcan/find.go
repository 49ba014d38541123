package trashcan

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"dfs/client"
	"dfs/internal/trash"
)

// suffixLen is the number of digits of a time in milliseconds.
const suffixLen = 13

// Find returns where the trash has what was removed from an absolute path, or "" if it has nothing.
// Of several versions it prefers Current, then the newest checkpoint, then the latest suffix.
func (c *Can) Find(ctx context.Context, p string) (string, error) {
	entries, err := c.FS.ReadDir(ctx, c.Root)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	names := strings.Split(c.resolveExisting(ctx, p), "/")[1:]
	for _, e := range slices.Backward(entries) { // letters sort after digits
		if _, ok := trash.CheckpointTime(e.Name()); e.IsDir() && (ok || e.Name() == trash.Current) {
			if found, err := c.findBelow(ctx, c.Root+"/"+e.Name(), names); found != "" || err != nil {
				return found, err
			}
		}
	}
	return "", nil
}

// resolveExisting resolves the symbolic links in those parents of p that still exist.
func (c *Can) resolveExisting(ctx context.Context, p string) string {
	dir, name := path.Split(strings.TrimRight(p, "/"))
	resolved, err := RealPath(ctx, c.FS, dir)
	if err != nil {
		resolved = c.resolveExisting(ctx, dir)
	}
	return path.Join(resolved, name)
}

// findBelow follows names from dir, each with or without a suffix.
func (c *Can) findBelow(ctx context.Context, dir string, names []string) (string, error) {
	if len(names) == 0 {
		return dir, nil
	}
	var matches []string
	add := func(info *client.FileInfo) {
		if info.IsDir() || len(names) == 1 {
			matches = append(matches, dir+"/"+info.Name())
		}
	}
	if info, err := c.FS.Peek(ctx, dir+"/"+names[0], true); err == nil {
		add(info)
	}
	stem := trash.Shortened(names[0], suffixLen)
	err := c.FS.ReadDirFunc(ctx, dir, stem, func(info *client.FileInfo) error {
		suffix, ok := strings.CutPrefix(info.Name(), stem)
		if !ok {
			return fs.SkipAll
		}
		if len(suffix) == suffixLen && strings.Trim(suffix, "0123456789") == "" {
			add(info)
		}
		return nil
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
		return "", err
	}
	for _, match := range slices.Backward(matches) {
		if found, err := c.findBelow(ctx, match, names[1:]); found != "" || err != nil {
			return found, err
		}
	}
	return "", nil
}
