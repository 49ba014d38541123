// Package emptier is the leader's job that empties the users' trash (docs/admin/trash.md). It is
// implementation.
//
// The job acts as root in directories that users can change at any moment, so what it has read is
// only a hint. Every request is confined to a path (Caller.within). The state machine resolves that
// path when it applies the request, without following symbolic links, and refuses the request if it
// reaches outside. A request that names a checkpoint is confined to the trash, and a request for
// anything deeper to that checkpoint. Whatever a user has moved out by then is therefore safe.
//
// The names of the checkpoints are the job's only durable state, so a new leader continues where
// the previous one stopped. An Emptier belongs to one goroutine.
package emptier

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/internal/trash"
	"dfs/master/fsm"
	dfsv1 "dfs/proto/dfs/v1"
)

// Leader is what the job needs of the leader.
type Leader interface {
	// TrashInterval returns the current setting; 0 means that nothing may be emptied.
	TrashInterval() time.Duration
	Now() time.Time
	// Judge returns the time, and any reason not to delete what that shows to be older than age.
	Judge(age time.Duration) (now time.Time, doubt string)
	// Cutoff returns the latest date that has at least an age.
	Cutoff(age time.Duration) time.Time
	View() (*fsm.View, error)

	// Rename, Remove and Batch run a request like a client's. They add a session to its header,
	// which EndSession ends.
	Rename(context.Context, *dfsv1.RenameRequest) error
	Remove(context.Context, *dfsv1.RemoveRequest) error
	Batch(context.Context, *dfsv1.BatchRequest) error
	EndSession(context.Context)
}

const (
	pollEvery    = 5 * time.Second  // how often Run looks at the setting
	maxPassEvery = 10 * time.Minute // the longest pause between two passes
	maxWarnings  = 1000             // in one pass
)

// Emptier makes and removes checkpoints during one term.
type Emptier struct {
	leader Leader
	log    hclog.Logger
	// The warnings of this pass and of the previous one. A lasting problem is logged only once.
	warned, warnedBefore map[warning]bool
}

type warning struct{ text, path string }

// New returns the emptier for a term.
func New(leader Leader, log hclog.Logger) *Emptier { return &Emptier{leader: leader, log: log} }

// Run makes a pass over all users eight times per interval, and at least every maxPassEvery, until
// ctx ends.
func (e *Emptier) Run(ctx context.Context) {
	for last := time.Now(); async.Sleep(ctx, pollEvery) == nil; {
		if interval := e.leader.TrashInterval(); interval > 0 && time.Since(last) >= min(interval/8, maxPassEvery) {
			e.pass(ctx)
			last = time.Now()
		}
	}
}

// pass visits every user's trash. A failure in one does not stop the others.
func (e *Emptier) pass(ctx context.Context) {
	defer e.leader.EndSession(ctx)
	e.warned, e.warnedBefore = map[warning]bool{}, e.warned
	homes, ok, err := e.directory(dfs.RootInode, trash.Homes[1:], trash.Homes)
	if ok {
		err = e.eachPage(ctx, homes.id, func(page []entry) error {
			for _, home := range page {
				if home.inode.IsDir() {
					root := trash.Root(home.name)
					e.report(ctx, root, e.visit(ctx, home.id, root))
				}
			}
			return nil
		})
	}
	e.report(ctx, trash.Homes, err)
}

// visit makes and removes the checkpoints of the trash in a home directory. root is its path.
func (e *Emptier) visit(ctx context.Context, home dfs.InodeID, root string) error {
	dir, ok, err := e.directory(home, trash.Dir, root)
	if !ok {
		return err
	}
	if dir.protected() {
		e.warn("trash is immutable or append-only and is not emptied", root)
		return nil
	}
	return e.eachPage(ctx, dir.id, func(page []entry) error {
		for _, child := range page {
			path := root + "/" + child.name
			at, isCheckpoint := trash.CheckpointTime(child.name)
			switch {
			case !child.inode.IsDir():
			case child.name == trash.Current:
				e.report(ctx, path, e.checkpoint(ctx, root, child))
			case isCheckpoint && at.After(e.leader.Now()):
				e.warn("trash checkpoint is dated in the future and is kept until it expires", path)
			case e.expired(child):
				e.report(ctx, path, e.removeCheckpoint(ctx, root, child))
			}
		}
		return nil
	})
}

// expired reports whether a checkpoint may be removed under the current setting.
func (e *Emptier) expired(checkpoint entry) bool {
	interval := e.leader.TrashInterval()
	_, doubt := e.leader.Judge(interval)
	return interval > 0 && doubt == "" && trash.Expired(checkpoint.name, time.Unix(0, checkpoint.inode.Ctime), e.leader.Cutoff(interval))
}

// checkpoint renames Current once it is half an interval old. With the pauses between passes, a
// file then stays in the trash for between one and two intervals.
func (e *Emptier) checkpoint(ctx context.Context, root string, current entry) error {
	interval := e.leader.TrashInterval()
	now, doubt := e.leader.Judge(interval) // a name from a clock that is behind would expire early
	// The age is negative if the directory was created under a clock that was ahead.
	if age := now.Sub(time.Unix(0, current.inode.Btime)); interval == 0 || doubt != "" || age.Abs() < interval/2 {
		return nil
	}
	return e.leader.Rename(ctx, &dfsv1.RenameRequest{
		Header: rootWithin(root), NoReplace: true,
		OldParent: &dfsv1.Ref{Path: []byte(root)}, OldName: []byte(trash.Current),
		NewParent: &dfsv1.Ref{Path: []byte(root)}, NewName: []byte(trash.CheckpointName(now)),
	})
}

// rootWithin returns the header of a request by root that is confined to a directory.
func rootWithin(path string) *dfsv1.MutationHeader {
	return &dfsv1.MutationHeader{Caller: &dfsv1.Caller{Within: []byte(path)}}
}

// report logs a failure, unless it only means that a user or an administrator has changed something
// meanwhile. In both cases the next pass tries again.
func (e *Emptier) report(ctx context.Context, path string, err error) {
	switch dfserr.Sentinel(err) {
	case dfserr.ErrNotExist, dfserr.ErrExist, dfserr.ErrNotDir, dfserr.ErrNotEmpty, dfserr.ErrOutside, dfserr.ErrStaleInode:
		e.log.Debug("trash changed while it was being emptied", "path", path, "error", err)
	default:
		if err != nil && ctx.Err() == nil && !errors.Is(err, errNotExpired) {
			e.warn("cannot empty trash", path, "error", err)
		}
	}
}

func (e *Emptier) warn(text, path string, args ...any) {
	if w := (warning{text, path}); len(e.warned) < maxWarnings {
		if e.warned[w] = true; !e.warnedBefore[w] {
			e.log.Warn(text, append([]any{"path", path}, args...)...)
		}
	}
}

// entry is a name in a directory, as it was when the job read it. The job's reads recall no
// delegations, so a pass that finds no work disturbs no client.
type entry struct {
	name      string
	id        dfs.InodeID
	inode     namespace.Inode
	snapshots bool // it is a directory of which snapshots were taken
}

func (e *entry) protected() bool {
	return e.inode.Flags&(namespace.Immutable|namespace.AppendOnly) != 0
}

// directory looks up a name in parent, and reports whether it is a directory that no mirror
// protects. path is for the log.
func (e *Emptier) directory(parent dfs.InodeID, name, path string) (_ entry, ok bool, _ error) {
	v, err := e.leader.View()
	if err != nil {
		return entry{}, false, err
	}
	defer v.Close()
	d, ok, err := v.Dentry(parent, []byte(name))
	if !ok {
		return entry{}, false, err
	}
	if m, err := v.MirrorAbove(parent); m.Protected() || err != nil {
		return entry{}, false, err
	}
	if d.Type != namespace.TypeDir {
		e.warn("trash is not emptied, because its path has a symbolic link or a file in place of a directory", path)
		return entry{}, false, nil
	}
	found, err := readEntry(v, name, d.Inode)
	return found, err == nil, err
}

func readEntry(v *fsm.View, name string, id dfs.InodeID) (entry, error) {
	n, err := v.GetInode(id)
	if err != nil || !n.IsDir() {
		return entry{name: name, id: id, inode: n}, err
	}
	d, err := v.DirSnapshots(id)
	return entry{name, id, n, len(d.GetSnapshots()) > 0}, err
}

// eachPage calls do with the entries of a directory, as many at a time as fit into a batch. No view
// is open during the call.
func (e *Emptier) eachPage(ctx context.Context, dir dfs.InodeID, do func([]entry) error) error {
	for after := ""; ctx.Err() == nil; {
		page, err := e.readPage(dir, after)
		if err == nil {
			err = do(page)
		}
		if err != nil || len(page) < dfs.BatchMax {
			return err
		}
		after = page[len(page)-1].name
	}
	return ctx.Err()
}

func (e *Emptier) readPage(dir dfs.InodeID, after string) (page []entry, _ error) {
	v, err := e.leader.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	err = v.Dentries(dir, []byte(after), func(name []byte, d namespace.Dentry) bool {
		page = append(page, entry{name: string(name), id: d.Inode})
		return len(page) < dfs.BatchMax
	})
	for i := 0; i < len(page) && err == nil; i++ {
		page[i], err = readEntry(v, page[i].name, page[i].id)
	}
	return page, err
}
