package transfer

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/copymode"
	"dfs/internal/dfs"
	"dfs/internal/digest"
	"dfs/internal/vfs"
)

// DestEntry is a name in the destination of a sync, which is in the cluster or on this machine. It
// describes what had that name when its directory was listed. Below the path from the command line,
// no method follows a symbolic link.
type DestEntry interface {
	Inspected // only if it exists
	Base() string
	Exists() bool
	ID() deletecheck.ID
	// StoredTime returns what the entry's file system makes of a modification time.
	StoredTime(t time.Time) time.Time

	access() copymode.Access

	// Store copies a file or a symbolic link to the name. It replaces a file or a link atomically.
	Store(ctx context.Context, src Source) error
	// Update copies the attributes of src.
	Update(ctx context.Context, src Source) error
	Chmod(ctx context.Context, mode fs.FileMode) error
	SetXattr(ctx context.Context, name string, value []byte) error
	RemoveXattr(ctx context.Context, name string) error
	// Remove removes anything but a directory that has entries.
	Remove(ctx context.Context) error
	// Removed returns the entry as it is after remove.
	Removed() DestEntry
	// Refreshed returns the entry as it is now. After an error, only its name is valid.
	Refreshed(ctx context.Context) (DestEntry, error)
	// MoveTo renames the entry to a free name in the same destination.
	MoveTo(ctx context.Context, to DestEntry) error
	// ShownAs returns the same entry with another path for messages.
	ShownAs(path string) DestEntry

	OpenDir() (DestDir, error)
	// MakeDir creates a directory that its owner may change, and that lets in nobody whom like
	// keeps out.
	MakeDir(ctx context.Context, like SourceInfo) (DestDir, error)
	// PlannedDir returns the directory that makeDir would create. It supports only within and
	// close.
	PlannedDir() DestDir
}

// DestDir is an open directory in the destination of a sync.
type DestDir interface {
	// Self returns the directory as an entry, which cannot be removed.
	Self() DestEntry
	Mount() deletecheck.MountID
	// Entries returns the entries in byte order. Those that skip selects may be unexamined. It
	// passes an entry that it cannot examine to failed, and omits it.
	Entries(ctx context.Context, skip skipFunc, failed func(name string, err error)) ([]DestEntry, error)
	// Within returns the entry for a name that does not exist.
	Within(name string) DestEntry
	Close()
}

// remoteDest is a DestEntry in the cluster. A directory is its own DestDir.
type remoteDest struct {
	remoteSource
	job *Job
}

func (d remoteDest) with(o shell.Operand) remoteDest {
	return remoteDest{remoteSource{sh: d.sh, o: o}, d.job}
}

func (d remoteDest) Exists() bool       { return d.o.Exists() }
func (d remoteDest) ID() deletecheck.ID { return deletecheck.ClusterInode(d.o.Info.Inode) }

func (d remoteDest) access() copymode.Access { return d.Info().access() }

func (d remoteDest) StoredTime(t time.Time) time.Time { return time.Unix(0, dfs.UnixNano(t)) }

func (d remoteDest) Store(ctx context.Context, src Source) error {
	if src.Info().Mode.IsRegular() {
		return d.job.uploadFile(ctx, src, d.o, true) // the listing has shown that nothing is in the way
	}
	return d.job.uploadLink(ctx, src, d.o)
}

func (d remoteDest) Update(ctx context.Context, src Source) error {
	return d.job.preserveAttributes(ctx, src, d.o, d.o.Path)
}

func (d remoteDest) Chmod(ctx context.Context, mode fs.FileMode) error {
	return d.sh.FS.Chmod(d.sh.PinnedContext(ctx, d.o), d.o.Path, mode)
}

func (d remoteDest) SetXattr(ctx context.Context, name string, value []byte) error {
	return d.sh.FS.Setxattr(d.sh.PinnedContext(ctx, d.o), d.o.Path, name, value, client.XattrSet)
}

func (d remoteDest) RemoveXattr(ctx context.Context, name string) error {
	return d.sh.FS.Removexattr(d.sh.PinnedContext(ctx, d.o), d.o.Path, name)
}

func (d remoteDest) Remove(ctx context.Context) error {
	return d.sh.FS.Remove(d.sh.PinnedContext(ctx, d.o), d.o.Path)
}

func (d remoteDest) Removed() DestEntry {
	d.o.Info = nil
	return d
}

func (d remoteDest) Refreshed(ctx context.Context) (DestEntry, error) {
	if !d.o.IsDir() { // a directory stays pinned
		d.o.Info = nil
	}
	err := d.sh.Fill(ctx, &d.o, false)
	return d, err
}

func (d remoteDest) MoveTo(ctx context.Context, to DestEntry) error {
	d.o.Info = nil // only the two parents are pinned
	target := to.(remoteDest).o
	return d.sh.FS.Rename(d.sh.PinnedContext(d.sh.PinnedContext(ctx, d.o), target), d.o.Path, target.Path, false)
}

func (d remoteDest) ShownAs(path string) DestEntry {
	d.o.Shown = path
	return d
}

func (d remoteDest) OpenDir() (DestDir, error) { return d, nil }
func (d remoteDest) PlannedDir() DestDir       { return d }

func (d remoteDest) MakeDir(ctx context.Context, like SourceInfo) (DestDir, error) {
	perm := like.limit(like.Mode.Perm()|0o700, newInCluster(ctx, d.sh, d.o))
	info, err := d.sh.FS.Mkdir(d.sh.PinnedContext(ctx, d.o), d.o.Path, perm)
	d.o.Info = &info
	return d, err
}

func (d remoteDest) Self() DestEntry              { return d }
func (d remoteDest) Within(name string) DestEntry { return d.with(d.o.Within(name)) }
func (d remoteDest) Close()                       {}

func (d remoteDest) Mount() deletecheck.MountID { return deletecheck.ClusterMount }

func (d remoteDest) Entries(ctx context.Context, _ skipFunc, _ func(string, error)) ([]DestEntry, error) {
	items, err := d.sh.List(ctx, d.o)
	entries := make([]DestEntry, len(items))
	for i, o := range items {
		entries[i] = d.with(o)
	}
	return entries, err
}

// localDest is a DestEntry on this machine.
type localDest struct {
	at   localEntry
	info fs.FileInfo // nil: it does not exist
	job  *Job
}

func (d localDest) Shown() string           { return d.at.shown }
func (d localDest) Base() string            { return d.at.name }
func (d localDest) Info() SourceInfo        { return localSource{info: d.info}.Info() }
func (d localDest) Target() (string, error) { return d.at.readlink() }
func (d localDest) Exists() bool            { return d.info != nil }
func (d localDest) ID() deletecheck.ID      { return d.job.Guard.LocalID(d.info) }

func (d localDest) access() copymode.Access { return d.at.access() }

func (d localDest) StoredTime(t time.Time) time.Time {
	st, ok := d.info.Sys().(*syscall.Stat_t)
	if !ok {
		return t
	}
	return t.Truncate(precisionOf(d.info.ModTime(), time.Unix(st.Ctim.Unix())))
}

func (d localDest) Digest(ctx context.Context) (digest.Sum, error) {
	f, err := d.at.open(os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0) // it may have become a fifo
	if err != nil {
		return digest.Sum{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return digest.Sum{}, err
	}
	return digestByReading(ctx, newLocalFile(f, d.at.shown, info), d.at.shown)
}

func (d localDest) Xattrs(_ context.Context, keeps func(string) bool) (map[string]string, error) {
	return localXattrs(d.at.pinnedPath(), keeps)
}

func (d localDest) Store(ctx context.Context, src Source) error {
	if src.Info().Mode.IsRegular() {
		return d.job.downloadFile(ctx, src, d.at, localTarget{replace: true, tag: d.job.claim.tag(), syncsLater: true})
	}
	return d.job.downloadLink(ctx, src, d.at)
}

func (d localDest) Update(ctx context.Context, src Source) error {
	err := d.job.preserveLocal(ctx, src, d.at, d.at.chmod)
	if !d.info.Mode().IsRegular() {
		return err
	}
	return worst(err, d.at.syncUnlessFlushed())
}

func (d localDest) Chmod(_ context.Context, mode fs.FileMode) error {
	return d.at.setMode(mode, d.at.chmod)
}

func (d localDest) SetXattr(_ context.Context, name string, value []byte) error {
	return unix.Lsetxattr(d.at.pinnedPath(), name, value, 0)
}

func (d localDest) RemoveXattr(_ context.Context, name string) error {
	return unix.Lremovexattr(d.at.pinnedPath(), name)
}

func (d localDest) Remove(context.Context) error {
	if !d.info.IsDir() {
		return d.at.remove()
	}
	return vfs.RetryInterrupted(func() error { return unix.Unlinkat(d.at.at(), d.at.name, unix.AT_REMOVEDIR) })
}

func (d localDest) Removed() DestEntry { return localDest{at: d.at, job: d.job} }

func (d localDest) Refreshed(context.Context) (_ DestEntry, err error) {
	if d.info, err = d.at.stat(); errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return d, err
}

func (d localDest) MoveTo(_ context.Context, to DestEntry) error {
	return d.at.rename(to.(localDest).at, false)
}

func (d localDest) ShownAs(path string) DestEntry {
	d.at.shown = path
	return d
}

func (d localDest) OpenDir() (DestDir, error) { return d.opened(d.at.openDir()) }

func (d localDest) MakeDir(_ context.Context, like SourceInfo) (DestDir, error) {
	return d.opened(d.at.makeDir(like.limit(like.Mode.Perm()|0o700, d.at.newAccess), false))
}

func (d localDest) PlannedDir() DestDir {
	return localDestDir{dir: &localDir{shown: d.at.shown}, job: d.job}
}

func (d localDest) opened(dir *localDir, err error) (DestDir, error) {
	if err != nil {
		return nil, err
	}
	opened := localDestDir{dir: dir, job: d.job}
	if opened.info, err = dir.file.Stat(); err != nil {
		opened.Close()
		return nil, err
	}
	return opened, nil
}

// localDestDir is a DestDir on this machine.
type localDestDir struct {
	dir  *localDir
	info fs.FileInfo
	job  *Job
}

func (d localDestDir) Self() DestEntry { return localDest{d.dir.within("."), d.info, d.job} }

func (d localDestDir) Within(name string) DestEntry {
	return localDest{at: d.dir.within(name), job: d.job}
}
func (d localDestDir) Close() { d.job.sh.Fail(d.dir.done()) }

func (d localDestDir) Mount() deletecheck.MountID { return deletecheck.MountOf(d.dir.file) }

func (d localDestDir) Entries(ctx context.Context, skip skipFunc, failed func(string, error)) ([]DestEntry, error) {
	f, err := d.dir.within(".").open(os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	listed, err := f.ReadDir(0)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(listed, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	entries := make([]DestEntry, 0, len(listed))
	for _, e := range listed {
		at := d.dir.within(e.Name())
		if skip(e.Name(), e.IsDir()) {
			entries = append(entries, localDest{at, unexamined{e}, d.job})
			continue
		}
		switch info, err := at.lstat(); {
		case err == nil:
			entries = append(entries, localDest{at, info, d.job})
		case !errors.Is(err, fs.ErrNotExist):
			failed(e.Name(), cli.WithPath(at.shown, err))
		}
	}
	return entries, ctx.Err()
}

// precisionOf returns the precision of the file system that stored these times: that of ext3 or
// sshfs, exFAT, some network file systems, or NTFS. A program can set a round modification time, so
// the times must include the change time, which only the file system sets.
func precisionOf(mtime, ctime time.Time) time.Duration {
	for _, p := range []time.Duration{time.Second, 10 * time.Millisecond, time.Millisecond, time.Microsecond, 100 * time.Nanosecond} {
		if mtime.Nanosecond()%int(p) == 0 && ctime.Nanosecond()%int(p) == 0 {
			return p
		}
	}
	return time.Nanosecond
}
