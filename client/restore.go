package client

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file walks a tree in a snapshot and rebuilds its names. It addresses both trees by inode, so
// that no symbolic link or rename can redirect it. restoreinode.go rebuilds a single inode,
// restoredir.go and restoresettings.go have what is particular to directories, and restoreaccess.go
// keeps private files private.

// RestoreOptions configures Restore and Undelete. The client calls its functions one at a time.
type RestoreOptions struct {
	// Replace replaces the files that exist and differ, and resets the attributes of the
	// directories that exist. It never replaces a directory, or removes what the snapshot lacks.
	Replace bool
	// MakeRoom lets Replace remove a file first if a quota has room for only one of its versions.
	// An interruption can then leave the name missing.
	MakeRoom bool
	// Skip, if not nil, reports whether to leave a path below the destination as it is.
	Skip func(path string) bool
	// Kept, if not nil, gets the path of each existing file that stays because Replace is not set.
	Kept func(path string)
	// NotRestored, if not nil, gets each path that lacks a setting, its owner or permissions, or
	// whose entries lack permissions, with a sentence that says what and why.
	NotRestored func(path, what string)
	// Reopened, if not nil, gets the path of each existing file or directory that more users can
	// read because Replace has restored its old permissions.
	Reopened func(path string)
	// Failed, if not nil, gets the error for each entry below the top that cannot be restored. If
	// it returns nil, the restore continues with the other entries. Without Failed, the first error
	// ends the restore.
	Failed func(err error) error
	// Progress, if not nil, gets the totals whenever they have grown.
	Progress func(RestoreTotals)
}

// RestoreTotals counts what a restore has done.
type RestoreTotals struct {
	Directories int64 // created
	Files       int64 // names of all other types that were created or replaced
	Kept        int64 // existing files that stayed because Replace was not set
	Unchanged   int64 // existing files that stayed because they are as in the snapshot
	Adopted     int64 // bytes that files got back without copying
	Copied      int64 // bytes that were copied
	// Incomplete counts the inodes that lack their owner, group, flags or an extended attribute,
	// because only root may set those.
	Incomplete int64
	// LeftLinks counts the hard links outside the restore that still lead to a replaced file.
	LeftLinks int64
	// NotRestored and Reopened count the reports of those names in RestoreOptions, even if the
	// functions are nil.
	NotRestored, Reopened int64
}

// Restore rebuilds a file or tree from a snapshot, with owners, modes, times, ACLs, extended
// attributes, flags, holes and hard links. src is a path through .snapshot, and dst is the path
// that it gets. If dst is empty, src returns to where it was, along with any missing directories
// above it. In their old place, directories get their quotas and storage policies back. An entry
// that its new directories would show to more users than its old ones did is restored only for its
// owner. Final symbolic links are not followed.
//
// Restore fills directories that exist, so a second call completes an interrupted one. A regular
// file appears complete and on stable storage, or not at all. If it was deleted, and the caller is
// its owner or root, it gets its unchanged chunks back without copying. Without Replace, the error
// is ErrExist if dst exists and either path is not a directory. The totals are valid even after an
// error.
func (c *Client) Restore(ctx context.Context, src, dst string, o RestoreOptions) (RestoreTotals, error) {
	r := &restore{
		attrCopier: attrCopier{c, c}, o: o, slots: make(async.Slots, restoresAtOnce),
		linked: map[dfs.InodeID]*linkedFile{}, namesLeft: map[dfs.InodeID]int64{},
	}
	err := r.run(ctx, src, dst)
	r.finishDirs(ctx, err)
	return r.totals, err
}

// Undelete restores a path from the newest snapshot that has it, and returns that version. If at is
// not zero, it ignores the snapshots that were taken later. The error is ErrNotExist if no snapshot
// has the path.
func (c *Client) Undelete(ctx context.Context, name string, at time.Time, o RestoreOptions) (FileVersion, RestoreTotals, error) {
	for v, err := range c.Versions(ctx, name, at) {
		if err != nil {
			return v, RestoreTotals{}, err
		}
		totals, err := c.Restore(ctx, v.Path, "", o)
		return v, totals, err
	}
	why := "no snapshot has it"
	if hiding, err := c.Admin().ShadowingEntries(ctx, name); err != nil {
		return FileVersion{}, RestoreTotals{}, err
	} else if len(hiding) > 0 {
		why = "the real entry " + hiding[0] + " hides snapshots that may have it; rename that entry to reach them"
	}
	return FileVersion{}, RestoreTotals{}, explainedErr("undelete", name, dfserr.Errorf(dfserr.ErrNotExist, "%s", why))
}

// restoresAtOnce bounds the entries that are restored concurrently.
const restoresAtOnce = 16

// restore is one call of Restore.
type restore struct {
	attrCopier
	o       RestoreOptions
	slots   async.Slots
	inPlace bool // the source returns to where it was

	mu        sync.Mutex // guards the fields below, and serialises the functions of o
	totals    RestoreTotals
	linked    map[dfs.InodeID]*linkedFile // by inode in the snapshot
	namesLeft map[dfs.InodeID]int64       // of the live files with several names that have lost one
	flagged   []flagged
	refused   []refusedEntry
	limited   []limitedDir
	foreign   []place // the new directories that belong to the wrong user, parents first
	failed    bool    // Failed has got an error
}

// linkedFile is a file with several names in the snapshot.
type linkedFile struct {
	busy chan struct{} // held while one of its names is restored
	ref  *dfsv1.Ref    // guarded by busy: the restored file; nil until it has a name
}

// flagged is a restored inode whose flags are set at the end, because they may forbid links to it.
type flagged struct {
	path  string
	ref   *dfsv1.Ref
	flags Flags
}

// place is a name in a live directory.
type place struct {
	dir    *dfsv1.Ref
	name   []byte
	path   string      // for messages
	denied fs.FileMode // the permissions that the directory fails to hide, and a new entry must lack
}

func (a *Attr) ref() *dfsv1.Ref {
	return &dfsv1.Ref{Inode: uint64(a.Inode), Permit: a.permit, NoFollow: true}
}

// count updates the totals.
func (r *restore) count(update func(*RestoreTotals)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if update(&r.totals); r.o.Progress != nil {
		r.o.Progress(r.totals)
	}
}

func (r *restore) run(ctx context.Context, src, dst string) error {
	from, err := r.c.Lstat(ctx, src)
	if err != nil {
		return pathErr("restore", src, stripPath(err))
	}
	in, ok, err := r.c.LocateSnapshot(ctx, src)
	if err != nil {
		return pathErr("restore", src, stripPath(err))
	}
	if !InSnapshot(from.Attr.Inode) || r.c.masters.Snapshots.IsList(from.Attr.Inode) || !ok && dst == "" {
		return pathErr("restore", src, dfserr.Errorf(dfserr.ErrInvalid, "the path is not in a snapshot: expected DIR/.snapshot/NAME/PATH"))
	}
	if r.inPlace = dst == "" || ok && r.samePlace(ctx, path.Clean(dst), in.Live()); dst == "" {
		dst = in.Live()
		if _, err := r.parents(ctx, path.Join(in.Dir, SnapshotDirName, in.Name), in.Dir, path.Dir(in.Rest)); err != nil {
			return err
		}
	}
	at, err := r.placeOf(ctx, dst)
	if err == nil {
		at.denied, err = r.deniedAt(ctx, &from.Attr, src, at.path)
	}
	if err != nil {
		return pathErr("restore", dst, stripPath(err))
	}
	r.awaitFreed(ctx, &from.Attr)
	if err = r.entry(ctx, &from.Attr, at, true); err == nil {
		if r.o.Replace || string(at.name) != "." { // otherwise the directory has kept its mode
			r.reportDenied(at)
		}
		err = r.retryRefused(ctx)
	}
	for _, f := range r.flagged {
		err = cmp.Or(err, pathErr("restore", f.path, r.setFlags(ctx, f)))
	}
	return err
}

// samePlace reports whether two paths name the same entry of a directory, which may be missing.
func (r *restore) samePlace(ctx context.Context, a, b string) bool {
	if a == b {
		return true
	}
	toA, errA := r.c.routeTo(ctx, a)
	toB, errB := r.c.routeTo(ctx, b)
	return errA == nil && errB == nil && toA.path == toB.path
}

// freeingTime bounds awaitFreed. The leader does not free a file that some program has open.
const freeingTime = 3 * time.Second

// awaitFreed waits while the leader frees a file or tree that has just been removed. Until then its
// chunks have an owner, and would be copied. Only a client that needs no permits can see that.
func (r *restore) awaitFreed(ctx context.Context, from *Attr) {
	if !r.c.Inodes().ReachesAll() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, freeingTime)
	defer cancel()
	live, pause := inodeRef(r.c.Inodes().LiveInode(from.Inode)), rpc.Backoff{First: 50 * time.Millisecond, Last: 200 * time.Millisecond}
	for from.Chunks > 0 || from.Mode.IsDir() {
		if a, err := r.c.getAttr(ctx, live); err != nil || a.GetNlink() > 0 || pause.Wait(ctx) != nil {
			return
		}
	}
}

// placeOf resolves the directory of a path. A directory that exists is its own entry ".".
func (r *restore) placeOf(ctx context.Context, name string) (place, error) {
	if err := checkPath(name); err != nil {
		return place{}, err
	}
	name = path.Clean(name)
	if info, err := r.c.Lstat(ctx, name); err == nil && info.IsDir() { // a confined client cannot reach the parent of its top
		return place{dir: info.Attr.ref(), name: []byte("."), path: name}, nil
	}
	dir, err := r.c.Stat(ctx, path.Dir(name))
	if err != nil {
		return place{}, err
	}
	return place{dir: dir.Attr.ref(), name: []byte(path.Base(name)), path: name}, nil
}

// parents creates the missing directories of a relative path below live, as they are below old.
// It reports whether there were any.
func (r *restore) parents(ctx context.Context, old, live, rel string) (created bool, _ error) {
	name := path.Join(live, rel)
	if _, err := r.c.Stat(ctx, name); rel == "." || !errors.Is(err, ErrNotExist) {
		return false, nil // the next step reports any other error
	}
	inCreated, err := r.parents(ctx, old, live, path.Dir(rel))
	if err != nil {
		return false, err
	}
	from, err := r.c.Stat(ctx, path.Join(old, rel))
	if err != nil {
		return false, err
	}
	r.awaitFreed(ctx, &from.Attr)
	at, err := r.placeOf(ctx, name)
	if err == nil && !inCreated { // The first directory protects the others.
		at.denied, err = r.deniedAt(ctx, &from.Attr, path.Join(old, rel), name)
	}
	if err == nil {
		_, err = r.mkdir(ctx, from.Attr.without(at.denied), at, false)
	}
	if err != nil {
		return false, restoreErr(name, err)
	}
	r.reportDenied(at)
	return true, nil
}

// entry restores one name, and everything below it. top says that it is the destination itself.
func (r *restore) entry(ctx context.Context, from *Attr, at place, top bool) error {
	live, err := r.existing(ctx, at)
	if from.Mode.IsDir() {
		from = from.without(at.denied)
	}
	switch {
	case err != nil:
	case live != nil && InSnapshot(live.Inode):
		err = dfserr.Errorf(dfserr.ErrReadOnly, "the destination is in a snapshot")
	case live != nil && live.Mode.IsDir() && from.Mode.IsDir():
		return r.merge(ctx, from, live, at.path)
	case live != nil && !r.o.Replace && top:
		err = dfserr.ErrExist
	case live != nil && !r.o.Replace:
		r.keep(at.path)
	case live != nil && live.Mode.IsDir():
		err = dfserr.ErrIsDir
	case from.Mode.IsDir():
		if live, err = r.mkdir(ctx, from, at, live != nil); err == nil {
			return r.fill(ctx, from, live, at.path, r.modeAndTimes)
		}
	default:
		err = r.nonDir(ctx, from, live, at)
	}
	return restoreErr(at.path, err)
}

// existing returns what is at a place, or nil.
func (r *restore) existing(ctx context.Context, at place) (*Attr, error) {
	a, err := r.c.getAttr(ctx, &dfsv1.Ref{Inode: at.dir.GetInode(), Permit: at.dir.GetPermit(), Path: at.name, NoFollow: true})
	if errors.Is(err, ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &infoOf(at.path, a).Attr, nil
}

func (r *restore) skips(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.o.Skip != nil && r.o.Skip(name)
}

func (r *restore) keep(name string) {
	r.count(func(t *RestoreTotals) {
		if t.Kept++; r.o.Kept != nil {
			r.o.Kept(name)
		}
	})
}

// fill restores the entries of a directory, and then those of its attributes that finish sets.
func (r *restore) fill(ctx context.Context, from, live *Attr, name string, finish func(ctx context.Context, from, live *Attr) (*Attr, error)) error {
	if err := r.entries(ctx, from, live, name); err != nil {
		return err
	}
	r.flagLater(from, live, name)
	_, err := finish(ctx, from, live)
	return pathErr("restore", name, err)
}

// entries restores what is in a directory, concurrently as far as there are free slots.
func (r *restore) entries(ctx context.Context, from, live *Attr, name string) error {
	dir, denied := live.ref(), r.deniedBelow(from, live, name)
	g, ctx := errgroup.WithContext(ctx)
	var failed error
	listed := r.c.ReadDirFunc(Below(ctx, "/", Dir{from.Inode, from.permit}), "/", "", func(e *FileInfo) error {
		if e.Attr.Nlink == 0 { // without search permission, a listing has only names
			return ErrPermission
		}
		one := func() error {
			at := place{dir, []byte(e.name), path.Join(name, e.name), denied}
			if r.skips(at.path) {
				return nil
			}
			return r.tolerate(ctx, r.postpone(refusedEntry{&e.Attr, from, at, r.entry(ctx, &e.Attr, at, false)}))
		}
		if failed = r.slots.Run(g.Go, one); failed != nil {
			return fs.SkipAll
		}
		return nil
	})
	return cmp.Or(g.Wait(), failed, pathErr("restore", name, stripPath(listed)))
}

// stopped wraps an error by which RestoreOptions.Failed has ended the restore, so that the
// directories above do not report it again.
type stopped struct{ error }

func (s stopped) Unwrap() error { return s.error }

// tolerate lets RestoreOptions.Failed decide whether the restore continues after an entry's error.
func (r *restore) tolerate(ctx context.Context, err error) error {
	if _, decided := errors.AsType[stopped](err); err == nil || decided || r.o.Failed == nil || ctx.Err() != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed = true
	if err = r.o.Failed(err); err != nil {
		return stopped{err}
	}
	return nil
}

// nonDir restores one name of anything but a directory. live is what it replaces, or nil.
func (r *restore) nonDir(ctx context.Context, from, live *Attr, at place) (err error) {
	shown := from
	from, err = r.c.recorded(ctx, shown)
	if errors.Is(err, ErrPermission) && live != nil && r.looksUnchanged(shown, live) {
		r.count(func(t *RestoreTotals) { t.Unchanged++ }) // It is another user's, and needs no restore.
		return nil
	}
	if err != nil {
		return err
	}
	from = from.without(at.denied)
	file := &linkedFile{}
	if from.Nlink > 1 {
		file = r.linkedFile(from.Inode)
		file.busy <- struct{}{}
		defer func() { <-file.busy }()
	}
	if live != nil && (file.ref == nil || file.ref.GetInode() == uint64(live.Inode)) && r.unchanged(ctx, from, live) {
		r.count(func(t *RestoreTotals) { t.Unchanged++ })
		file.ref = cmp.Or(file.ref, live.ref())
		return nil
	}
	var made *Attr
	switch {
	case file.ref != nil:
		err = r.link(ctx, file.ref, at, live != nil)
	case from.Mode.IsRegular():
		made, err = r.regular(ctx, from, at, live != nil)
	default:
		made, err = r.special(ctx, from, at, live != nil)
	}
	if err != nil {
		return err
	}
	if made != nil {
		file.ref = made.ref()
		r.flagLater(from, made, at.path)
	}
	if live != nil {
		r.checkReopened(live, cmp.Or(made, from), at.path)
	}
	r.count(func(t *RestoreTotals) {
		t.Files++
		if live != nil {
			r.countReplacedLocked(live)
		}
	})
	return nil
}

// countReplacedLocked records that a live file has lost a name to the restore.
func (r *restore) countReplacedLocked(live *Attr) {
	left, known := r.namesLeft[live.Inode]
	if !known && live.Nlink > 1 {
		r.namesLeft[live.Inode] = int64(live.Nlink) - 1
		r.totals.LeftLinks += int64(live.Nlink) - 1
	} else if left > 0 {
		r.namesLeft[live.Inode]--
		r.totals.LeftLinks--
	}
}

func (r *restore) linkedFile(inode dfs.InodeID) *linkedFile {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.linked[inode] == nil {
		r.linked[inode] = &linkedFile{busy: make(chan struct{}, 1)}
	}
	return r.linked[inode]
}

func (r *restore) flagLater(from, live *Attr, name string) {
	if from.Flags != live.Flags {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.flagged = append(r.flagged, flagged{name, live.ref(), from.Flags})
	}
}
