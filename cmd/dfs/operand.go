package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"dfs/client"
	"dfs/internal/dfserr"
	"dfs/internal/quote"
)

// operand is a path in the cluster, both as the user wrote it and in absolute form.
type operand struct {
	shown string    // how messages and listings print it
	path  string    // absolute
	info  *fileInfo // nil: it does not exist
	asDir bool      // it was written with a trailing slash
	in    *operand  // its parent directory; nil for a path from the command line
}

// pinnedContext returns the context for operations on o. A path from the command line may contain
// symbolic links. Below it, the context pins directories by inode and follows no link, so that a
// concurrent rename cannot redirect the operation.
func (sh *shell) pinnedContext(ctx context.Context, o operand) context.Context {
	if o.in != nil {
		ctx = client.Below(ctx, o.in.path, o.in.info.dir)
	}
	if o.isDir() {
		ctx = client.Below(ctx, o.path, o.info.dir)
	}
	return ctx
}

// within returns the operand for a name in the existing directory o.
func (o operand) within(name string) operand {
	c := o.child(name)
	c.in = &o
	return c
}

func (o operand) exists() bool { return o.info != nil }

func (o operand) isDir() bool { return o.info != nil && o.info.Mode.IsDir() }

// sizeKnown returns an error when the size of the operand, which exists, is only a lower bound.
func (o operand) sizeKnown() error {
	if !o.info.SizeIsBound {
		return nil
	}
	return failuref(o.shown,
		"Its exact length is not known now (at least %d): no chunkserver that holds its end answers; see dfs fsck %s",
		o.info.Size, quote.Operand(o.shown))
}

// child returns the operand for an entry of the directory o, without pinning o.
func (o operand) child(name string) operand {
	c := operand{shown: name, path: strings.TrimRight(o.path, "/") + "/" + name}
	switch {
	case o.shown == "" || o.shown == ".":
	case strings.HasSuffix(o.shown, "/"):
		c.shown = o.shown + name
	default:
		c.shown = o.shown + "/" + name
	}
	return c
}

// base returns the last component of the path, or "" for the root.
func (o operand) base() string {
	if b := path.Base(o.path); b != "/" {
		return b
	}
	return ""
}

// refuseScheme returns an error for a path with the scheme of another file system. It accepts
// file://.
func refuseScheme(arg string) error {
	name, _, ok := strings.Cut(arg, "://")
	if !ok || name+"://" == scheme || name == "file" || strings.Trim(strings.ToLower(name), "abcdefghijklmnopqrstuvwxyz0123456789+-.") != "" || name == "" {
		return nil
	}
	return &operandError{
		path: arg, text: fmt.Sprintf("there is no %s:// here; give the path alone, and name the cluster with --masters host:port", name),
		err: dfserr.ErrInvalid,
	}
}

// locate converts an argument to an operand without contacting the cluster. It strips the scheme,
// resolves a relative path against /user/NAME, and drops doubled slashes and ".". It leaves ".." to
// the master, which knows the parents.
func (env *environ) locate(arg string) operand {
	_, p, isURI := splitURI(arg)
	o := operand{shown: arg, asDir: strings.HasSuffix(arg, "/")}
	if len(o.shown) > 1 && !(isURI && p == "/") {
		o.shown = trimSlashes(o.shown)
	}
	if !strings.HasPrefix(p, "/") {
		p = "/user/" + env.user + "/" + p
	}
	o.path = cleanPath(p)
	return o
}

// cleanPath drops doubled slashes and "." names from an absolute path.
func cleanPath(p string) string {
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

// expand turns one argument into the paths that it matches. A pattern that matches nothing is an
// error; a plain path that does not exist yields an operand without info. With follow, a final
// symbolic link is followed.
func (sh *shell) expand(ctx context.Context, arg string, follow bool) ([]operand, error) {
	if arg == "" {
		return nil, &operandError{path: arg, text: "Can not create a Path from an empty string", err: dfserr.ErrInvalid}
	}
	if err := refuseScheme(arg); err != nil {
		return nil, err
	}
	if !hasMeta(arg) {
		o := sh.env.locate(unescape(arg))
		err := sh.fill(ctx, &o, follow)
		return []operand{o}, err
	}
	patterns, err := expandBraces(arg)
	if err != nil {
		return nil, err
	}
	var found []operand
	for _, p := range patterns {
		matches, err := sh.glob(ctx, p, follow)
		if err != nil {
			return nil, withPath(arg, err)
		}
		found = append(found, matches...)
	}
	if len(found) == 0 {
		return nil, failure(arg, fs.ErrNotExist)
	}
	slices.SortFunc(found, func(a, b operand) int { return strings.Compare(a.path, b.path) })
	return slices.CompactFunc(found, func(a, b operand) bool { return a.path == b.path }), nil
}

// fill looks up o and sets o.info. A missing file is not an error.
func (sh *shell) fill(ctx context.Context, o *operand, follow bool) error {
	stat := sh.fs.Lstat
	if follow {
		stat = sh.fs.Stat
	}
	info, err := stat(sh.pinnedContext(ctx, *o), o.path)
	switch {
	case err == nil:
		o.info = &info
		return nil
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, dfserr.ErrNotDir):
		return nil // HDFS has one message for both
	}
	return withPath(o.shown, err)
}

// glob finds what a pattern without braces matches, in byte order within each directory.
func (sh *shell) glob(ctx context.Context, pattern string, follow bool) ([]operand, error) {
	authority, p, isURI := splitURI(pattern)
	start := operand{shown: "", path: "/user/" + sh.env.user}
	if strings.HasPrefix(p, "/") {
		start = operand{shown: "/", path: "/"}
		if isURI {
			start.shown = scheme + authority + "/"
		}
	}
	level := []operand{start}
	names := strings.FieldsFunc(p, func(r rune) bool { return r == '/' })
	for i, name := range names {
		last := i == len(names)-1
		var next []operand
		for _, dir := range level {
			if !hasMeta(name) {
				next = append(next, dir.child(unescape(name)))
				continue
			}
			matches, err := sh.matches(ctx, dir, name)
			if err != nil {
				return nil, err
			}
			next = append(next, matches...)
		}
		if last {
			return sh.existing(ctx, next, follow)
		}
		level = next
	}
	return sh.existing(ctx, level, follow)
}

// matches lists the entries of dir whose names match. If dir is missing or not a directory, there
// are none.
func (sh *shell) matches(ctx context.Context, dir operand, pattern string) ([]operand, error) {
	if _, err := matchName(pattern, ""); err != nil {
		return nil, err
	}
	var found []operand
	err := sh.fs.ReadDir(ctx, dir.path, func(e fileInfo) error {
		if ok, _ := matchName(pattern, e.Name); ok {
			c := dir.child(e.Name)
			c.info = &e
			found = append(found, c)
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, dfserr.ErrNotDir) {
		return nil, nil
	}
	return found, withPath(dir.shown, err)
}

// existing returns the candidates that exist. With follow it resolves final symbolic links.
func (sh *shell) existing(ctx context.Context, candidates []operand, follow bool) ([]operand, error) {
	var found []operand
	for _, c := range candidates {
		if c.info == nil || follow && c.info.Mode&fs.ModeSymlink != 0 {
			dangling := c.info
			if err := sh.fill(ctx, &c, follow); err != nil {
				return nil, err
			}
			if c.info == nil {
				c.info = dangling // a dangling link still matches by its name
			}
		}
		if c.info != nil {
			found = append(found, c)
		}
	}
	return found, nil
}

// list returns the entries of a directory in byte order.
func (sh *shell) list(ctx context.Context, dir operand) ([]operand, error) {
	var items []operand
	err := sh.fs.ReadDir(sh.pinnedContext(ctx, dir), dir.path, func(e fileInfo) error {
		c := dir.child(e.Name)
		c.info, c.in = &e, &dir
		items = append(items, c)
		return nil
	})
	return items, withPath(dir.shown, err)
}

// walk calls do for o and for everything below it, in byte order, each with its pinned context. It
// follows no symbolic link below o. It reports a directory that it cannot list, and an error of do
// about one path, and continues.
func (sh *shell) walk(ctx context.Context, o operand, do func(context.Context, operand) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := do(sh.pinnedContext(ctx, o), o); err != nil {
		var usage *usageError
		if errors.As(err, &usage) || ctx.Err() != nil {
			return err
		}
		sh.fail(withPath(o.shown, err))
	}
	if !o.isDir() {
		return nil
	}
	items, err := sh.list(ctx, o)
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		sh.fail(err)
		return nil
	}
	for _, item := range items {
		if err := sh.walk(ctx, item, do); err != nil {
			return err
		}
	}
	return nil
}

// qualified returns the full URI of a path in this cluster.
func (sh *shell) qualified(p string) string { return sh.fs.URI() + p }

// parentOf is the directory that holds p, lexically.
func parentOf(p string) string {
	i := strings.LastIndexByte(strings.TrimRight(p, "/"), '/')
	if i <= 0 {
		return "/"
	}
	return p[:i]
}

// exists reports whether p exists. Other lookup failures are errors.
func (sh *shell) exists(ctx context.Context, p string) (bool, error) {
	o := operand{shown: p, path: p}
	err := sh.fill(ctx, &o, true)
	return o.exists(), err
}
