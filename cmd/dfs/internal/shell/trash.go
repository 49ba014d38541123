package shell

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfs"
	"dfs/internal/onclient/trashcan"
	"dfs/internal/trash"
)

// Trash is the user's trash (docs/admin/trash.md). It is safe for concurrent use.
type Trash struct {
	Root string // its absolute path

	fs   *FS
	turn chan struct{} // held while can is in use
	can  trashcan.Can
}

// TrashInterval returns the cluster's interval or, if that is 0, the one of the command line. The
// trash is off if the result is 0.
func (sh *Shell) TrashInterval(ctx context.Context) (time.Duration, error) {
	interval, err := sh.FS.Admin().TrashInterval(ctx)
	if err != nil || interval > 0 {
		return interval, err
	}
	return sh.Properties.TrashInterval()
}

// Trash returns the user's trash, whether or not it is on or exists.
func (sh *Shell) Trash() (*Trash, error) {
	user := trashOwner(sh.Env)
	if dfs.CheckName([]byte(user)) != nil {
		return nil, &cli.Refusal{Text: fmt.Sprintf("the user name %q cannot name a directory in %s", user, trash.Homes)}
	}
	root := trash.Root(user)
	can := trashcan.Can{FS: sh.FS.Client, Root: root, UID: sh.FS.IDs.UID, Names: sh.Env.Names, Now: sh.Env.Now}
	return &Trash{Root: root, fs: sh.FS, turn: make(chan struct{}, 1), can: can}, nil
}

// trashOwner returns the name of the process's user id. $USER may be left over from another user,
// so it only names an id that has no account, or chooses among the names of one id.
func trashOwner(env *cli.Env) string {
	name := env.Names.User(env.IDs.UID)
	uid, known := env.Names.UID(env.User)
	if known && uid == env.IDs.UID || !known && name == strconv.FormatUint(uint64(env.IDs.UID), 10) {
		return env.User
	}
	return name
}

// Put moves the entry at an absolute path into the trash, and returns its new path. It returns ""
// and changes nothing if the entry is in the user's trash already. ctx may pin p's directory.
func (t *Trash) Put(ctx context.Context, p string) (string, error) {
	t.turn <- struct{}{}
	defer func() { <-t.turn }()
	to, err := t.can.Put(ctx, p)
	return to, t.explain(ctx, err)
}

// Find returns where the trash has what was removed from an absolute path, or "".
func (t *Trash) Find(ctx context.Context, p string) (string, error) { return t.can.Find(ctx, p) }

// Open describes the trash's root, or returns fs.ErrNotExist. It refuses a trash that the leader
// would not empty, and one that belongs to another user.
func (t *Trash) Open(ctx context.Context) (Operand, error) {
	info, err := infoOf(t.can.Open(ctx))
	return Operand{Shown: t.Root, Path: t.Root, Info: &info}, t.explain(ctx, err)
}

// explain words an error of package trashcan as FS would.
func (t *Trash) explain(ctx context.Context, err error) error {
	if refusal, ok := errors.AsType[trashcan.Refusal](err); ok {
		return &cli.Refusal{Text: string(refusal), Err: err}
	}
	switch e, ok := errors.AsType[*fs.PathError](err); {
	case !ok:
		return err
	case e.Op == "rename":
		return t.fs.explainRename(ctx, err, e.Path)
	case e.Op == "stat":
		return t.fs.Explain(ctx, err, toSearch, ParentOf(e.Path))
	default:
		return t.fs.Explain(ctx, err, toWrite, e.Path)
	}
}

// InTrash reports whether an absolute path is any user's trash or below one, after resolving the
// symbolic links in its parents. resolved caches the parents' real paths between calls.
func (sh *Shell) InTrash(ctx context.Context, p string, resolved map[string]string) (_ bool, err error) {
	parent, name := path.Split(p)
	dir, ok := resolved[parent]
	if !ok {
		if dir, err = trashcan.RealPath(ctx, sh.FS.Client, parent); err != nil {
			return false, err
		}
		resolved[parent] = dir
	}
	return trash.Contains(path.Join(dir, name)), nil
}
