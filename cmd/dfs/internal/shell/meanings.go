package shell

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"dfs/cmd/dfs/internal/cli"
)

// Where a cluster is mounted, an argument can mean one path as a path of the cluster, and another
// as a local one. This file decides which. It asks the cluster before it touches a local path, so
// that a file system which hangs does not stop the commands that have nothing to do with it.

// ErrAmbiguous is the cause of each refusal of an operand whose meaning is not certain.
var ErrAmbiguous = errors.New("ambiguous path")

// resolve points o at the path in the cluster that it stands for. o is located from the argument,
// or from the leading directories of a pattern. plain says that the argument is an absolute path
// which was left as it is, so the caller must pass the files that it names to checkAbsolute.
func (sh *Shell) resolve(ctx context.Context, arg string, o *Operand) (plain bool, err error) {
	switch _, _, isURI := cli.SplitURI(arg); {
	case isURI:
		return false, nil
	case !strings.HasPrefix(arg, "/"):
		return false, sh.checkRelative(ctx, Locate(sh.Env, arg))
	case sh.isOnlyLocal(ctx, o.Path):
		return false, sh.throughMount(ctx, o)
	}
	return true, nil
}

// throughMount translates a path that can only be meant as a local one, if that is on a mount.
func (sh *Shell) throughMount(ctx context.Context, o *Operand) error {
	local := o.Path
	mounted, ok := sh.OnMount(ctx, local)
	target, linked := sh.linkTarget(ctx, local)
	if linked && (o.AsDir || !ok && target.Masters != "") {
		mounted, ok, linked = target, true, false
	}
	switch {
	case ok && mounted.Masters != "" && sh.Verb.OnlyReads:
		return nil
	case ok && mounted.Masters != "":
		return ambiguous(*o, "is on a mount of another cluster; for the path there, write %s", mounted.url())
	case ok && !mounted.Certain:
		return ambiguous(*o, "is on a mount whose directory has been moved or replaced; use the path in the cluster")
	case ok:
		o.Path = mounted.Path
	}
	if linked && target.Certain {
		o.linkTarget = target.Path
	}
	return nil
}

// linkTarget translates the target of a final symbolic link, which the cluster cannot follow if it
// is absolute or local. A link to a file counts only for reading, because dfs replaces such a link.
func (sh *Shell) linkTarget(ctx context.Context, local string) (_ MountedPath, ok bool) {
	if info, err := os.Lstat(local); err != nil || info.Mode()&fs.ModeSymlink == 0 {
		return MountedPath{}, false
	}
	// The kernel refuses here to follow another user's link in a directory such as /tmp.
	if info, err := os.Stat(local); err != nil || !info.IsDir() && !sh.Verb.OnlyReads {
		return MountedPath{}, false
	}
	return sh.OnMount(ctx, local+"/.")
}

// checkRelative refuses a relative path while the working directory is on a mount, unless it is the
// user's home in the command's cluster.
func (sh *Shell) checkRelative(ctx context.Context, o Operand) error {
	here := sh.workingMount(ctx)
	if !here.onMount || here.isHome {
		return nil
	}
	mounted := here.MountedPath
	mounted.Path = path.Join(mounted.Path, o.Shown)
	return sh.refuse(o, mounted)
}

// checkAbsolute refuses to change a path of the cluster that is another one as a local path, if the
// user may well mean that: it is in the working directory, or it exists in both senses. A missing
// path is judged by its nearest directory in the cluster, unless that is just the mount point.
func (sh *Shell) checkAbsolute(ctx context.Context, o Operand) error {
	if sh.Verb.OnlyReads || !sh.mayBeMounted(o.Path) {
		return nil
	}
	nearest, info, err := sh.nearestExisting(ctx, o.Path) // This waits for a failover, as a mount would.
	if err != nil {
		return nil // the caller's own lookup meets the error again
	}
	if sh.hangs(o.Path) {
		if cli.MountWith(sh.mountTable(), o.Path).IsCluster() {
			return ambiguous(o, "is also a path on a mount, which does not answer; for the path in the cluster, put %s before it", cli.Scheme)
		}
		return nil
	}
	mounted, ok := sh.atOrBehind(ctx, o.Path)
	if !ok || mounted.Masters == "" && mounted.Path == o.Path {
		return nil
	}
	inBoth := false
	if other, ok := sh.atOrBehind(ctx, nearest); ok && other.Masters == "" {
		if sh.isOnlyNameOf(ctx, other.Path, info) {
			return nil
		}
		_, err := os.Lstat(nearest)
		inBoth = !errors.Is(err, fs.ErrNotExist) && (nearest == o.Path || !other.isTop())
	}
	if inBoth || sh.workingMount(ctx).contains(mounted) {
		return sh.refuse(o, mounted)
	}
	return nil
}

// atOrBehind is like OnMount, but follows a final link that is not on a mount itself.
func (sh *Shell) atOrBehind(ctx context.Context, local string) (MountedPath, bool) {
	if mounted, ok := sh.OnMount(ctx, local); ok {
		return mounted, true
	}
	return sh.linkTarget(ctx, local)
}

// nearestExisting returns a path of the cluster or, if that is missing, the nearest directory above
// it that exists.
func (sh *Shell) nearestExisting(ctx context.Context, p string) (string, FileInfo, error) {
	info, err := sh.FS.lstat(ctx, p)
	for errors.Is(err, fs.ErrNotExist) && p != "/" {
		p = ParentOf(p)
		info, err = sh.FS.stat(ctx, p)
	}
	return p, info, err
}

// isOnlyNameOf reports whether a path of the cluster names a file that has no other hard link.
func (sh *Shell) isOnlyNameOf(ctx context.Context, p string, file FileInfo) bool {
	info, err := sh.FS.lstat(ctx, p)
	return err == nil && info.Inode == file.Inode && (file.Mode.IsDir() || file.Nlink == 1)
}

// refuse is TwoMeanings for a mount of any cluster.
func (sh *Shell) refuse(o Operand, mounted MountedPath) error {
	if mounted.Masters == "" {
		return sh.TwoMeanings(o, mounted.Path)
	}
	return ambiguous(o, "can mean %s or %s, because another cluster is mounted there; write the one that you mean%s",
		cli.Scheme+cli.Printable(o.Path), mounted.url(), escapeAdvice(mounted.Path))
}

// TwoMeanings returns the error for an operand that may also mean a path through a mount.
func (sh *Shell) TwoMeanings(o Operand, mounted string) error {
	return ambiguous(o, "can mean %s or %s, because the cluster is mounted there; put %s before the one that you mean%s",
		cli.Printable(o.Path), cli.Printable(mounted), cli.Scheme, escapeAdvice(mounted))
}

func ambiguous(o Operand, format string, args ...any) error {
	return &cli.OperandError{Path: o.Shown, Text: fmt.Sprintf(format, args...), Err: ErrAmbiguous}
}

// escapeAdvice continues the advice to write a path, which would be a pattern if it were copied.
func escapeAdvice(p string) string {
	if escape(p) == p {
		return ""
	}
	return `, and \ before each special character that is part of a name`
}

// mountHint returns the continuation of a message that an operand does not exist, if the operand
// exists as a local path on a mount. For a destination, its directory must exist there.
func (sh *Shell) mountHint(err error) string {
	missing, ok := errors.AsType[*cli.OperandError](err)
	if !ok || sh.FS == nil || !errors.Is(err, fs.ErrNotExist) || !path.IsAbs(missing.Path) || !sh.mayBeMounted(missing.Path) || sh.hangs(missing.Path) {
		return ""
	}
	wanted := missing.Path
	if isDestination := missing.Full != ""; isDestination {
		wanted = ParentOf(wanted)
	}
	if _, err := os.Stat(wanted); err != nil {
		return ""
	}
	mounted, ok := sh.translate(missing.Path)
	if !ok || mounted.Masters == "" && mounted.Path == missing.Path {
		return ""
	}
	return "; for the path on the mount, write " + mounted.url() + escapeAdvice(mounted.Path)
}

// escapeMountedDir escapes the longest start of an argument that is the local path of a directory
// on a mount. In the directory q[1], "$PWD/f" would otherwise be a pattern that matches q1/f.
func (sh *Shell) escapeMountedDir(ctx context.Context, arg string) string {
	if !strings.HasPrefix(arg, "/") || escape(arg) == arg {
		return arg
	}
	if clean := CleanPath(arg); !sh.mayBeMounted(clean) || !sh.isOnlyLocal(ctx, clean) && (sh.Verb.OnlyReads || sh.hangs(clean)) {
		return arg
	}
	for dir := arg; escape(dir) != dir; dir = ParentOf(dir) {
		if info, err := os.Stat(dir); err != nil || !info.IsDir() {
			continue
		}
		if _, ok := sh.translate(dir + "/."); ok {
			return escape(dir) + strings.TrimPrefix(arg, dir)
		}
	}
	return arg
}

// Home returns the directory at which relative paths start.
func (sh *Shell) Home() string { return Locate(sh.Env, ".").Path }
