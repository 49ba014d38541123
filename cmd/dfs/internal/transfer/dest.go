package transfer

import (
	"context"
	"errors"
	"io/fs"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

// Destination resolves the last argument of mv, cp, put and ln by the rules of HDFS. Several
// sources need an existing directory. A single source needs an existing directory, an unused name
// in one, or overwrite.
func Destination(ctx context.Context, sh *shell.Shell, arg string, sources int, overwrite bool) (shell.Operand, error) {
	items, err := deletecheck.Expand(ctx, sh, arg, true)
	if err != nil {
		return shell.Operand{}, err
	}
	if len(items) > 1 {
		return shell.Operand{}, cli.Failuref(arg, "Too many matches")
	}
	return items[0], CheckDestination(ctx, sh, items[0], sources, overwrite)
}

// CheckDestination applies the rules of Destination to an operand.
func CheckDestination(ctx context.Context, sh *shell.Shell, dst shell.Operand, sources int, overwrite bool) error {
	switch {
	case sources > 1 && !dst.Exists():
		return cli.Failure(dst.Shown, fs.ErrNotExist)
	case sources > 1 && !dst.IsDir():
		return cli.Failure(dst.Shown, dfserr.ErrNotDir)
	case dst.Exists() && !dst.IsDir() && dst.AsDir:
		return cli.Failure(dst.Shown, dfserr.ErrNotDir)
	case dst.Exists() && !dst.IsDir() && !overwrite:
		return cli.Failure(dst.Shown, fs.ErrExist)
	case !dst.Exists():
		there, err := sh.Exists(ctx, shell.ParentOf(dst.Path))
		if err != nil {
			return err
		}
		if !there || dst.AsDir {
			return &cli.OperandError{
				Path: dst.Shown, Text: cli.Describe(fs.ErrNotExist), Full: sh.Qualified(dst.Path), Err: fs.ErrNotExist,
			}
		}
	}
	return nil
}

// TargetIn returns the target for a source named base: an entry of dst if dst is a directory, and
// otherwise dst itself.
func TargetIn(ctx context.Context, sh *shell.Shell, dst shell.Operand, base string) (shell.Operand, error) {
	if !dst.IsDir() {
		return dst, nil
	}
	if base == "" || base == "." || base == ".." {
		return shell.Operand{}, cli.Failuref(dst.Shown, "cannot derive a file name from the source; specify the full destination path")
	}
	target := dst.Within(base)
	return target, sh.Fill(ctx, &target, false)
}

// A directory must not be copied or moved into itself. Symbolic links and mounts can lead into it
// under another path, so the check compares inodes.

// IntoItselfError returns the error for a source that contains its target.
func IntoItselfError(src, target string) error {
	return &cli.OperandError{Path: src, To: target, Text: "is a subdirectory of itself", Err: dfserr.ErrInvalid}
}

// Ancestors is deletecheck.Ancestors for a copy that only adds files.
func Ancestors(ctx context.Context, sh *shell.Shell, p string) (map[uint64]bool, error) {
	inodes, err := deletecheck.Ancestors(ctx, sh, p)
	if errors.Is(err, dfserr.ErrNameTooLong) {
		err = nil // the tree is too deep for anything more to be created in it
	}
	return inodes, err
}

// isInside reports whether target is, or will be, at or below the directory with this inode.
func (j *Job) isInside(ctx context.Context, inode uint64, target shell.Operand) (bool, error) {
	at := target.Path
	if !target.Exists() {
		at = shell.ParentOf(at) // many targets share a parent, so the cached result applies
	}
	if j.lastAncestors.path != at {
		inodes, err := Ancestors(ctx, j.sh, at)
		if err != nil {
			return false, cli.WithPath(target.Shown, err)
		}
		j.lastAncestors.path, j.lastAncestors.inodes = at, inodes
	}
	return j.lastAncestors.inodes[inode], nil
}

// TakenNames has the sources of one command by their last names.
type TakenNames map[string]string

// Take refuses a source that would replace an earlier one because of -f.
func (t TakenNames) Take(sh *shell.Shell, shown, base string) error {
	if other, taken := t[base]; taken && other != shown && sh.Opts.On("f") {
		return cli.Failuref(shown, "skipped because another source has the same name: %s", cli.Printable(other))
	}
	t[base] = shown
	return nil
}
