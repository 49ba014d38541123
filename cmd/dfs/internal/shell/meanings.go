package shell

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// Where the cluster is mounted, an argument can mean one path as a path of the cluster, and another
// as a local one. This file decides which. It asks the cluster before it touches a local path, so
// that a mount which hangs does not stop the commands that have nothing to do with it.

// meaning returns the path in the cluster that an argument stands for. o is the result of Locate.
func (sh *Shell) meaning(ctx context.Context, arg string, o Operand) (string, error) {
	switch _, _, isURI := cli.SplitURI(arg); {
	case isURI:
		return o.Path, nil
	case !strings.HasPrefix(arg, "/"):
		return o.Path, sh.checkRelative(ctx, o)
	}
	if mounted, err := sh.throughMount(ctx, o); mounted != "" || err != nil {
		return mounted, err
	}
	return o.Path, sh.checkAbsolute(ctx, o)
}

// throughMount translates an absolute path that can only be meant as one on a mount of the cluster.
// It returns "" for any other.
func (sh *Shell) throughMount(ctx context.Context, o Operand) (string, error) {
	if !sh.mayBeMounted(o.Path) || !sh.lacksFirstName(ctx, o.Path) {
		return "", nil
	}
	local := o.Path
	if o.AsDir {
		local += "/." // it may be a link to a mount
	}
	mounted, ok := sh.OnMount(ctx, local)
	if !ok || mounted.Masters != "" {
		return "", nil
	}
	if !mounted.Certain {
		return "", cli.Failuref(o.Shown, "is on a mount whose directory has been moved or replaced; use the path in the cluster")
	}
	return mounted.Path, nil
}

// checkRelative refuses a relative path while the working directory is on a mount of the cluster,
// unless it is the user's home there.
func (sh *Shell) checkRelative(ctx context.Context, o Operand) error {
	here, ok := sh.OnMount(ctx, ".")
	if home := sh.Home(); !ok || here.Masters != "" || here.Certain && here.Path == home || sh.isShownAt(ctx, home, ".") {
		return nil
	}
	return sh.TwoMeanings(o, path.Join(here.Path, o.Shown))
}

// checkAbsolute refuses a path that exists in the cluster, and is another existing file of it as a
// local path. A verb that only reads takes the first.
func (sh *Shell) checkAbsolute(ctx context.Context, o Operand) error {
	if sh.Verb.OnlyReads || !sh.mayBeMounted(o.Path) {
		return nil
	}
	plain, err := sh.FS.lstat(ctx, o.Path)
	if err != nil {
		return nil // the caller's own lookup meets the error again
	}
	mounted, ok := sh.OnMount(ctx, o.Path)
	if !ok || mounted.Masters != "" {
		return nil
	}
	if _, err := os.Lstat(o.Path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if other, err := sh.FS.lstat(ctx, mounted.Path); err == nil && other.Inode == plain.Inode && (mounted.Path == o.Path || plain.Mode.IsDir() || plain.Nlink == 1) {
		return nil
	}
	return sh.TwoMeanings(o, mounted.Path)
}

// TwoMeanings returns the error for an operand that may also mean a path through a mount.
func (sh *Shell) TwoMeanings(o Operand, mounted string) error {
	advice := "write the absolute path"
	if strings.HasPrefix(o.Shown, "/") {
		advice = "put " + cli.Scheme + " before the one that you mean"
	}
	return cli.Failuref(o.Shown, "can mean %s or %s, because the cluster is mounted there; %s", cli.Printable(o.Path), cli.Printable(mounted), advice)
}

// Home returns the directory at which relative paths start.
func (sh *Shell) Home() string { return Locate(sh.Env, ".").Path }

func firstName(absolute string) string {
	name, _, _ := strings.Cut(absolute[1:], "/")
	return name
}

// mayBeMounted reports whether this machine has a mount of any cluster, and a path's first name.
func (sh *Shell) mayBeMounted(absolute string) bool {
	sh.localRoots.Do(func() {
		if table, _ := cli.MountTable(); slices.ContainsFunc(table, cli.Mount.IsCluster) { // on error the lists are empty
			sh.localRoots.entries, _ = os.ReadDir("/")
		}
	})
	return slices.ContainsFunc(sh.localRoots.entries, func(e fs.DirEntry) bool { return e.Name() == firstName(absolute) })
}

// lacksFirstName reports whether a path cannot be one of the cluster, because its first name does
// not exist, or because the user's login does not reach it.
func (sh *Shell) lacksFirstName(ctx context.Context, absolute string) bool {
	_, err := sh.FS.lstat(ctx, "/"+firstName(absolute))
	if errors.Is(err, client.ErrOutside) {
		_, err = sh.FS.lstat(ctx, absolute)
		return errors.Is(err, client.ErrOutside)
	}
	return errors.Is(err, fs.ErrNotExist)
}
