package mirrorcmd

import (
	"context"
	"path"
	"slices"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/copymode"
	"dfs/internal/onclient/trashcan"
)

// A mirror copies the permissions of its source, but not those of the directories above. This file
// compares those.

// checkExposure refuses a copy that users could read whom a directory above the source keeps out.
// An adoption only gets a warning, so that nothing delays a failback.
func checkExposure(ctx context.Context, sh *shell.Shell, own, source *site) error {
	if sh.Opts.On("accept-exposure") {
		return nil
	}
	theirs, err := source.parents(ctx)
	if err != nil {
		return err
	}
	ours, err := own.parents(ctx)
	if err != nil {
		return err
	}
	guards := append(ours, accessOf(source.Attr)) // the copy gets the source's own permissions
	exposed := slices.ContainsFunc(theirs, func(dir copymode.Access) bool {
		return !slices.ContainsFunc(guards, func(guard copymode.Access) bool { return !dir.Uncovers(guard) })
	})
	const why = "more users could read the copy than its source, which a directory above protects; protect a directory above the copy likewise"
	switch {
	case exposed && sh.Opts.On("adopt"):
		sh.Notify("%s: warning: `%s': %s", sh.As, own.Shown, why)
	case exposed:
		return cli.Failuref(own.Shown, "%s, or add --accept-exposure", why)
	}
	return nil
}

// parents returns the permissions of the directories above a site. Even a confined client sees
// them.
func (s *site) parents(ctx context.Context) (all []copymode.Access, _ error) {
	dir, err := trashcan.RealPath(ctx, s.Client, s.Path)
	if err != nil {
		return nil, cli.WithPath(s.Shown, err)
	}
	for dir != "/" {
		dir = path.Dir(dir)
		info, err := s.Client.Stat(ctx, dir)
		if err != nil {
			return nil, cli.WithPath(s.Shown, err)
		}
		all = append(all, accessOf(&info.Attr))
	}
	return all, nil
}

func accessOf(a *client.Attr) copymode.Access {
	return copymode.Access{Mode: a.Mode, GID: a.GID, ACL: a.ACL}
}
