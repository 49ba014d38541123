package shell

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfserr"
	"dfs/internal/wording"
)

// Operand is a path in the cluster, both as the user wrote it and in absolute form.
type Operand struct {
	Shown string    // how messages and listings print it
	Path  string    // absolute
	Info  *FileInfo // nil: it does not exist
	AsDir bool      // it was written with a trailing slash
	In    *Operand  // its parent directory; nil for a path from the command line

	// linkTarget is the path in the cluster to which a final link leads on this machine. When Fill
	// follows the link, that becomes Path, and linkName keeps the last name.
	linkTarget, linkName string
}

// PinnedContext returns the context for operations on o. A path from the command line may contain
// symbolic links. Below it, the context pins directories by inode and follows no link, so that a
// concurrent rename cannot redirect the operation.
func (sh *Shell) PinnedContext(ctx context.Context, o Operand) context.Context {
	if o.In != nil {
		ctx = client.Below(ctx, o.In.Path, o.In.Info.dir)
	}
	if o.IsDir() {
		ctx = client.Below(ctx, o.Path, o.Info.dir)
	}
	return ctx
}

// Within returns the operand for a name in the existing directory o.
func (o Operand) Within(name string) Operand {
	c := o.child(name)
	c.In = &o
	return c
}

// Exists reports whether the path existed when it was looked up.
func (o Operand) Exists() bool { return o.Info != nil }

// IsDir reports whether the path was a directory when it was looked up.
func (o Operand) IsDir() bool { return o.Info != nil && o.Info.Mode.IsDir() }

// SizeKnown returns an error when the size of the operand, which exists, is only a lower bound.
func (o Operand) SizeKnown() error {
	if !o.Info.SizeIsBound {
		return nil
	}
	return cli.Failuref(o.Shown,
		"Cannot determine the exact length (at least %d bytes): no chunkserver with the last chunk responds; run dfs fsck %s",
		o.Info.Size, wording.QuoteOperand(o.Shown))
}

// child returns the operand for an entry of the directory o, without pinning o.
func (o Operand) child(name string) Operand {
	c := Operand{Shown: name, Path: strings.TrimRight(o.Path, "/") + "/" + name}
	switch {
	case o.Shown == "" || o.Shown == ".":
	case strings.HasSuffix(o.Shown, "/"):
		c.Shown = o.Shown + name
	default:
		c.Shown = o.Shown + "/" + name
	}
	return c
}

// Base returns the last component of the path, or "" for the root.
func (o Operand) Base() string {
	if o.linkName != "" {
		return o.linkName
	}
	if b := path.Base(o.Path); b != "/" {
		return b
	}
	return ""
}

// RefuseScheme returns an error for a path with the scheme of another file system. It accepts
// file://.
func RefuseScheme(arg string) error {
	name, _, ok := strings.Cut(arg, "://")
	if _, _, ours := cli.SplitURI(arg); !ok || ours || name == "file" || strings.Trim(strings.ToLower(name), "abcdefghijklmnopqrstuvwxyz0123456789+-.") != "" || name == "" {
		return nil
	}
	return &cli.OperandError{
		Path: arg, Text: fmt.Sprintf("the scheme %s:// is not supported; use a plain path, and select the cluster with --masters host:port", name),
		Err: dfserr.ErrInvalid,
	}
}

// Locate converts an argument to an operand without contacting the cluster. It strips the scheme,
// resolves a relative path against /user/NAME, and drops doubled slashes and ".". It leaves ".." to
// the master, which knows the parents.
func Locate(env *cli.Env, arg string) Operand {
	_, p, isURI := cli.SplitURI(arg)
	o := Operand{Shown: arg, AsDir: strings.HasSuffix(arg, "/")}
	if len(o.Shown) > 1 && !(isURI && p == "/") {
		o.Shown = cli.TrimSlashes(o.Shown)
	}
	if !strings.HasPrefix(p, "/") {
		p = "/user/" + env.User + "/" + p
	}
	o.Path = CleanPath(p)
	return o
}

// CleanPath drops doubled slashes and "." names from an absolute path.
func CleanPath(p string) string {
	var b strings.Builder
	for name := range strings.SplitSeq(p, "/") {
		if name == "" || name == "." {
			continue
		}
		b.WriteByte('/')
		b.WriteString(name)
	}
	if b.Len() == 0 {
		return "/"
	}
	return b.String()
}

// Literal checks an argument and converts it to an operand. It expands no pattern, and does not
// contact the cluster.
func Literal(env *cli.Env, arg string) (Operand, error) {
	if arg == "" {
		return Operand{}, &cli.OperandError{Path: arg, Text: "Can not create a Path from an empty string", Err: dfserr.ErrInvalid}
	}
	return Locate(env, unescape(arg)), RefuseScheme(arg)
}

// Locate is like the function of that name, but considers the mounts of the cluster.
func (sh *Shell) Locate(ctx context.Context, arg string) (Operand, error) {
	o := Locate(sh.Env, arg)
	plain, err := sh.resolve(ctx, arg, &o)
	if plain {
		err = sh.checkAbsolute(ctx, o)
	}
	return o, err
}

// Literal is like the function of that name, but considers the mounts of the cluster.
func (sh *Shell) Literal(ctx context.Context, arg string) (Operand, error) {
	return sh.literal(ctx, sh.escapeMountedDir(ctx, arg))
}

func (sh *Shell) literal(ctx context.Context, arg string) (Operand, error) {
	if o, err := Literal(sh.Env, arg); err != nil {
		return o, err
	}
	return sh.Locate(ctx, unescape(arg))
}

// Expand turns one argument into the paths that it matches. A pattern that matches nothing is an
// error; a plain path that does not exist yields an operand without info. With follow, a final
// symbolic link is followed.
func (sh *Shell) Expand(ctx context.Context, arg string, follow bool) ([]Operand, error) {
	pattern := sh.escapeMountedDir(ctx, arg)
	if !HasMeta(pattern) {
		o, err := sh.literal(ctx, pattern)
		if err != nil {
			return nil, err
		}
		err = sh.Fill(ctx, &o, follow)
		return []Operand{o}, err
	}
	if err := RefuseScheme(arg); err != nil {
		return nil, err
	}
	patterns, err := ExpandBraces(pattern)
	if err != nil {
		return nil, err
	}
	var found []Operand
	for _, p := range patterns {
		matches, err := sh.glob(ctx, p, follow)
		if err != nil {
			return nil, cli.WithPath(arg, err)
		}
		found = append(found, matches...)
	}
	if len(found) == 0 && !strings.ContainsAny(arg, "*?") {
		return nil, &cli.OperandError{Path: arg, Text: "No such file or directory (" + literalHint + ")", Err: fs.ErrNotExist}
	}
	if len(found) == 0 {
		return nil, cli.Failure(arg, fs.ErrNotExist)
	}
	slices.SortFunc(found, func(a, b Operand) int { return strings.Compare(a.Path, b.Path) })
	return slices.CompactFunc(found, func(a, b Operand) bool { return a.Path == b.Path }), nil
}

// Fill looks up o and sets o.info. A missing file is not an error.
func (sh *Shell) Fill(ctx context.Context, o *Operand, follow bool) error {
	stat := sh.FS.Lstat
	if follow {
		stat = sh.FS.Stat
	}
	if follow && o.linkTarget != "" {
		o.linkName, o.Path = o.Base(), o.linkTarget
	}
	info, err := stat(sh.PinnedContext(ctx, *o), o.Path)
	switch {
	case err == nil:
		o.Info = &info
		return nil
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, dfserr.ErrNotDir):
		return nil // HDFS has one message for both
	}
	return cli.WithPath(o.Shown, err)
}

// glob finds what a pattern without braces matches, in byte order within each directory.
func (sh *Shell) glob(ctx context.Context, pattern string, follow bool) ([]Operand, error) {
	start, names := sh.splitPattern(pattern)
	plain, err := sh.resolve(ctx, pattern, &start)
	if err != nil {
		return nil, err
	}
	level := []Operand{start}
	for _, name := range names {
		var next []Operand
		for _, dir := range level {
			if !HasMeta(name) {
				next = append(next, dir.child(unescape(name)))
				continue
			}
			matches, err := sh.matches(ctx, dir, keepBackslashes(name))
			if err != nil {
				return nil, err
			}
			next = append(next, matches...)
		}
		level = next
	}
	found, err := sh.existing(ctx, level, follow)
	if !plain || err != nil {
		return found, err
	}
	if len(found) == 0 { // it may be meant to match on a mount
		return nil, sh.checkAbsolute(ctx, Locate(sh.Env, unescape(pattern)))
	}
	for _, o := range found {
		if err := sh.checkAbsolute(ctx, o); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// splitPattern returns the leading directories of a pattern that need no matching, and the names
// after them.
func (sh *Shell) splitPattern(pattern string) (start Operand, names []string) {
	_, p, _ := cli.SplitURI(pattern)
	names = strings.FieldsFunc(p, func(r rune) bool { return r == '/' })
	start = Operand{Path: sh.Home()}
	if strings.HasPrefix(p, "/") {
		start = Operand{Shown: strings.TrimSuffix(pattern, p) + "/", Path: "/"}
	}
	for len(names) > 1 && !HasMeta(names[0]) {
		start, names = start.child(unescape(names[0])), names[1:]
	}
	start.Path, start.AsDir = CleanPath(start.Path), true
	return start, names
}

// matches lists the entries of dir whose names match. If dir is missing or not a directory, there
// are none.
func (sh *Shell) matches(ctx context.Context, dir Operand, pattern string) ([]Operand, error) {
	if _, err := MatchName(pattern, ""); err != nil {
		return nil, err
	}
	var found []Operand
	err := sh.FS.ReadDir(ctx, dir.Path, func(e FileInfo) error {
		if ok, _ := MatchName(pattern, e.Name); ok {
			c := dir.child(e.Name)
			c.Info = &e
			found = append(found, c)
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, dfserr.ErrNotDir) {
		return nil, nil
	}
	return found, cli.WithPath(dir.Shown, err)
}

// existing returns the candidates that exist. With follow it resolves final symbolic links.
func (sh *Shell) existing(ctx context.Context, candidates []Operand, follow bool) ([]Operand, error) {
	var found []Operand
	for _, c := range candidates {
		if c.Info == nil || follow && c.Info.Mode&fs.ModeSymlink != 0 {
			dangling := c.Info
			if err := sh.Fill(ctx, &c, follow); err != nil {
				return nil, err
			}
			if c.Info == nil {
				c.Info = dangling // a dangling link still matches by its name
			}
		}
		if c.Info != nil {
			found = append(found, c)
		}
	}
	return found, nil
}

// List returns the entries of a directory in byte order.
func (sh *Shell) List(ctx context.Context, dir Operand) ([]Operand, error) {
	var items []Operand
	err := sh.FS.ReadDir(sh.PinnedContext(ctx, dir), dir.Path, func(e FileInfo) error {
		c := dir.child(e.Name)
		c.Info, c.In = &e, &dir
		items = append(items, c)
		return nil
	})
	return items, cli.WithPath(dir.Shown, err)
}

// Walk calls do for o and for everything below it, in byte order, each with its pinned context. It
// follows no symbolic link below o. It reports a directory that it cannot list, and an error of do
// about one path, and continues. Only a usage error or the end of ctx stops it.
func (sh *Shell) Walk(ctx context.Context, o Operand, do func(context.Context, Operand) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := do(sh.PinnedContext(ctx, o), o); err != nil {
		var usage *cli.UsageError
		if errors.As(err, &usage) || ctx.Err() != nil {
			return err
		}
		sh.Fail(cli.WithPath(o.Shown, err))
	}
	if !o.IsDir() {
		return nil
	}
	items, err := sh.List(ctx, o)
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		sh.Fail(err)
		return nil
	}
	for _, item := range items {
		if err := sh.Walk(ctx, item, do); err != nil {
			return err
		}
	}
	return nil
}

// Qualified returns the full URI of a path in this cluster.
func (sh *Shell) Qualified(p string) string { return sh.FS.URI() + p }

// ParentOf is the directory that holds p, lexically.
func ParentOf(p string) string {
	i := strings.LastIndexByte(strings.TrimRight(p, "/"), '/')
	if i <= 0 {
		return "/"
	}
	return p[:i]
}

// Exists reports whether p exists. Other lookup failures are errors.
func (sh *Shell) Exists(ctx context.Context, p string) (bool, error) {
	o := Operand{Shown: p, Path: p}
	err := sh.Fill(ctx, &o, true)
	return o.Exists(), err
}
