package shell

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// localView has the facts that decide what arguments mean. A command looks each up once, so that
// all its arguments follow the same rule, and thousands of them cost little.
type localView struct {
	mountsOnce sync.Once
	mounts     []cli.Mount   // empty unless one of them is of a cluster
	roots      []fs.DirEntry // of the local root directory; empty like mounts

	workingOnce sync.Once
	working     workingMount

	firstNames sync.Map // from a name in the cluster's root to a func() error that looks it up
	hung       sync.Map // the first names for which hangs has waited in vain
}

// mountTable returns this machine's mounts, or none if no cluster is among them.
func (sh *Shell) mountTable() []cli.Mount {
	v := &sh.local
	v.mountsOnce.Do(func() {
		if table, _ := cli.MountTable(); slices.ContainsFunc(table, cli.Mount.IsCluster) { // on error the lists are empty
			v.mounts = table
			v.roots, _ = os.ReadDir("/")
		}
	})
	return v.mounts
}

func firstName(absolute string) string {
	name, _, _ := strings.Cut(absolute[1:], "/")
	return name
}

// mayBeMounted reports whether this machine has a mount of any cluster, and a path's first name.
func (sh *Shell) mayBeMounted(absolute string) bool {
	return len(sh.mountTable()) > 0 && slices.ContainsFunc(sh.local.roots, func(e fs.DirEntry) bool { return e.Name() == firstName(absolute) })
}

// localPatience is how long a command waits for a local path that it may not even mean.
const localPatience = 3 * time.Second

// hangs reports whether the local file system does not answer for an absolute path. After that it
// says so for all paths with the same first name, without a further wait.
func (sh *Shell) hangs(absolute string) bool {
	if _, known := sh.local.hung.Load(firstName(absolute)); known {
		return true
	}
	answered := make(chan struct{})
	go func() { // It may last as long as the process.
		_, _ = os.Stat(absolute)
		close(answered)
	}()
	select {
	case <-answered:
		return false
	case <-time.After(localPatience):
		sh.local.hung.Store(firstName(absolute), true)
		return true
	}
}

// isOnlyLocal reports whether a path may be on a mount and cannot be one of the cluster, because
// its first name does not exist there, or because the user's login does not reach it.
func (sh *Shell) isOnlyLocal(ctx context.Context, absolute string) bool {
	if !sh.mayBeMounted(absolute) {
		return false
	}
	name := firstName(absolute)
	lookup, _ := sh.local.firstNames.LoadOrStore(name, sync.OnceValue(func() error {
		_, err := sh.FS.lstat(ctx, "/"+name)
		return err
	}))
	err := lookup.(func() error)()
	if errors.Is(err, client.ErrOutside) {
		_, err = sh.FS.lstat(ctx, absolute)
		return errors.Is(err, client.ErrOutside)
	}
	return errors.Is(err, fs.ErrNotExist)
}

// workingMount is the working directory as a path on a mount.
type workingMount struct {
	MountedPath
	onMount bool
	isHome  bool // it is the user's home in the command's cluster
}

func (sh *Shell) workingMount(ctx context.Context) workingMount {
	w := &sh.local.working
	sh.local.workingOnce.Do(func() {
		if w.MountedPath, w.onMount = sh.OnMount(ctx, "."); w.onMount && w.Masters == "" {
			_, showsHome := sh.ShownAt(ctx, sh.Home(), ".")
			w.isHome = showsHome || w.Certain && w.Path == sh.Home()
		}
	})
	return *w
}

// contains reports whether p is the working directory, or below it.
func (w workingMount) contains(p MountedPath) bool {
	_, below := cli.Below(w.real, p.real)
	return w.onMount && below
}
