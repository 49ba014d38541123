package deletecheck

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

// An argument such as run[1] is both a name and a pattern. This file decides which one is meant.

// named looks up an argument that has special characters as a plain name. ok is false if it has
// none, or if that name does not exist.
func named(ctx context.Context, sh *shell.Shell, arg string, follow bool) (o shell.Operand, ok bool) {
	if !shell.HasMeta(arg) && !strings.Contains(arg, `\`) || shell.RefuseScheme(arg) != nil {
		return o, false
	}
	o, err := sh.Locate(ctx, arg)
	return o, err == nil && sh.Fill(ctx, &o, follow) == nil && o.Exists() // the caller's own lookup meets any error again
}

// Expand is like Shell.Expand, but a name that exists wins over the pattern.
func Expand(ctx context.Context, sh *shell.Shell, arg string, follow bool) ([]shell.Operand, error) {
	if o, ok := named(ctx, sh, arg, follow); ok {
		return []shell.Operand{o}, nil
	}
	return sh.Expand(ctx, arg, follow)
}

// CheckMirrored refuses a source such as DIR/* that has matched one entry. Users of rsync expect a
// copy of that entry, but a mirror would replace the whole destination with its contents.
func CheckMirrored(arg string, match shell.Operand) error {
	if path.Base(arg) != "*" || match.Base() == "*" {
		return nil
	}
	return cli.Failuref(arg, "matches only %s, whose contents would replace those of the destination; name the directory that you mean",
		cli.Printable(match.Shown))
}

// Destination looks up a path in which files will be deleted or replaced, and follows a final
// symbolic link. It is never a pattern, and a missing one must not look like a pattern that
// matches.
func Destination(ctx context.Context, sh *shell.Shell, arg string) (shell.Operand, error) {
	if o, ok := named(ctx, sh, arg, true); ok {
		return o, nil
	}
	o, err := sh.Literal(ctx, arg)
	if err == nil {
		err = sh.Fill(ctx, &o, true)
	}
	if err != nil || o.Exists() || !shell.HasMeta(arg) {
		return o, err
	}
	if matches, _ := sh.Expand(ctx, arg, true); len(matches) > 0 && matches[0].Exists() { // an error means that it matches nothing
		return o, cli.Failuref(arg, "is a pattern that matches %s, but the destination must be a name; put \\ before special characters to create it",
			cli.Printable(matches[0].Shown))
	}
	return o, nil
}

// Removals is like Shell.Expand for an argument of rm. It refuses one that names one file and
// matches another.
func Removals(ctx context.Context, sh *shell.Shell, arg string) ([]shell.Operand, error) {
	matches, err := sh.Expand(ctx, arg, false)
	o, ok := named(ctx, sh, arg, false)
	if !ok || err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrInvalid) {
		return matches, err
	}
	if i := slices.IndexFunc(matches, func(m shell.Operand) bool { return m.Exists() && m.Path != o.Path }); i >= 0 {
		return nil, cli.Failuref(arg, "is both a name and a pattern that matches %s; put \\ before its special characters to remove the file with this name",
			cli.Printable(matches[i].Shown))
	}
	return []shell.Operand{o}, nil
}

// LocalDestination is like cli.LocalPath, but refuses file://~, which no shell expands.
func LocalDestination(arg string) (string, error) {
	if strings.HasPrefix(arg, "file://~") {
		return "", cli.Failuref(arg, "the shell does not expand ~ here; write file://$HOME, or file://./~ for a name that begins with ~")
	}
	return cli.LocalPath(arg), nil
}
