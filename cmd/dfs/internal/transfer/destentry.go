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
	"dfs/cmd/dfs/internal/guard"
	"dfs/cmd/dfs/internal/shell"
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
	ID() guard.ID
	// StoredTime returns what the entry's file system makes of a modification time.
	StoredTime(t time.Time) time.Time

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
	MakeDir(ctx context.Context, perm fs.FileMode) (DestDir, error)
	// PlannedDir returns the directory that makeDir would create. It supports only within and
	// close.
	PlannedDir() DestDir
}

// DestDir is an open directory in the destination of a sync.
type DestDir interface {
	// Self returns the directory as an entry, which cannot be removed.
	Self() DestEntry
	Mount() guard.MountID
	// Entries returns the entries in byte order. Those that skip selects may be unexamined. It
	// passes an entry that it cannot examine to failed, and omits it.
	Entries(ctx context.Context, skip skipFunc, failed func(name string, err error)) ([]DestEntry, error)
	// Within returns the entry for a name that does not exist.
	Within(name string) DestEntry
	Close()
}

// RemoteDest is a DestEntry in the cluster. A directory is its own DestDir.
type RemoteDest struct {
	RemoteSource
	Job *Job
}

func (d RemoteDest) with(o shell.Operand) RemoteDest {
	return RemoteDest{RemoteSource{d.Shell, o}, d.Job}
}

func (d RemoteDest) Exists() bool { return d.Operand.Exists() }
func (d RemoteDest) ID() guard.ID { return guard.ClusterInode(d.Operand.Info.Inode) }

func (d RemoteDest) StoredTime(t time.Time) time.Time { return time.Unix(0, dfs.UnixNano(t)) }

func (d RemoteDest) Store(ctx context.Context, src Source) error {
	if src.Info().Mode.IsRegular() {
		return d.Job.uploadFile(ctx, src, d.Operand, true) // the listing has shown that nothing is in the way
	}
	return d.Job.uploadLink(ctx, src, d.Operand)
}

func (d RemoteDest) Update(ctx context.Context, src Source) error {
	return d.Job.preserveAttributes(ctx, src, d.Operand, d.Operand.Path)
}

func (d RemoteDest) Chmod(ctx context.Context, mode fs.FileMode) error {
	return d.Shell.FS.Chmod(d.Shell.PinnedContext(ctx, d.Operand), d.Operand.Path, mode)
}

func (d RemoteDest) SetXattr(ctx context.Context, name string, value []byte) error {
	return d.Shell.FS.Setxattr(d.Shell.PinnedContext(ctx, d.Operand), d.Operand.Path, name, value, client.XattrSet)
}

func (d RemoteDest) RemoveXattr(ctx context.Context, name string) error {
	return d.Shell.FS.Removexattr(d.Shell.PinnedContext(ctx, d.Operand), d.Operand.Path, name)
}

func (d RemoteDest) Remove(ctx context.Context) error {
	return d.Shell.FS.Remove(d.Shell.PinnedContext(ctx, d.Operand), d.Operand.Path)
}

func (d RemoteDest) Removed() DestEntry {
	d.Operand.Info = nil
	return d
}

func (d RemoteDest) Refreshed(ctx context.Context) (DestEntry, error) {
	if !d.Operand.IsDir() { // a directory stays pinned
		d.Operand.Info = nil
	}
	err := d.Shell.Fill(ctx, &d.Operand, false)
	return d, err
}

func (d RemoteDest) MoveTo(ctx context.Context, to DestEntry) error {
	d.Operand.Info = nil // only the two parents are pinned
	target := to.(RemoteDest).Operand
	return d.Shell.FS.Rename(d.Shell.PinnedContext(d.Shell.PinnedContext(ctx, d.Operand), target), d.Operand.Path, target.Path, false)
}

func (d RemoteDest) ShownAs(path string) DestEntry {
	d.Operand.Shown = path
	return d
}

func (d RemoteDest) OpenDir() (DestDir, error) { return d, nil }
func (d RemoteDest) PlannedDir() DestDir       { return d }

func (d RemoteDest) MakeDir(ctx context.Context, perm fs.FileMode) (DestDir, error) {
	info, err := d.Shell.FS.Mkdir(d.Shell.PinnedContext(ctx, d.Operand), d.Operand.Path, perm)
	d.Operand.Info = &info
	return d, err
}

func (d RemoteDest) Self() DestEntry              { return d }
func (d RemoteDest) Within(name string) DestEntry { return d.with(d.Operand.Within(name)) }
func (d RemoteDest) Close()                       {}

func (d RemoteDest) Mount() guard.MountID { return guard.ClusterMount }

func (d RemoteDest) Entries(ctx context.Context, _ skipFunc, _ func(string, error)) ([]DestEntry, error) {
	items, err := d.Shell.List(ctx, d.Operand)
	entries := make([]DestEntry, len(items))
	for i, o := range items {
		entries[i] = d.with(o)
	}
	return entries, err
}

// LocalDest is a DestEntry on this machine.
type LocalDest struct {
	Entry localEntry
	Stat  fs.FileInfo // nil: it does not exist
	Job   *Job
}

func (d LocalDest) Shown() string           { return d.Entry.shown }
func (d LocalDest) Base() string            { return d.Entry.name }
func (d LocalDest) Info() SourceInfo        { return LocalSource{Stat: d.Stat}.Info() }
func (d LocalDest) Target() (string, error) { return d.Entry.readlink() }
func (d LocalDest) Exists() bool            { return d.Stat != nil }
func (d LocalDest) ID() guard.ID            { return d.Job.Guard.LocalID(d.Stat) }

func (d LocalDest) StoredTime(t time.Time) time.Time {
	st, ok := d.Stat.Sys().(*syscall.Stat_t)
	if !ok {
		return t
	}
	return t.Truncate(precisionOf(d.Stat.ModTime(), time.Unix(st.Ctim.Unix())))
}

func (d LocalDest) Digest(ctx context.Context) (digest.Sum, error) {
	f, err := d.Entry.open(os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0) // it may have become a fifo
	if err != nil {
		return digest.Sum{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return digest.Sum{}, err
	}
	return digestByReading(ctx, newLocalFile(f, d.Entry.shown, info), d.Entry.shown)
}

func (d LocalDest) Xattrs(_ context.Context, keeps func(string) bool) (map[string]string, error) {
	return localXattrs(d.Entry.pinnedPath(), keeps)
}

func (d LocalDest) Store(ctx context.Context, src Source) error {
	if src.Info().Mode.IsRegular() {
		return d.Job.downloadFile(ctx, src, d.Entry, localTarget{perm: 0o600, replace: true, syncsLater: true})
	}
	return d.Job.downloadLink(ctx, src, d.Entry)
}

func (d LocalDest) Update(ctx context.Context, src Source) error {
	return d.Job.preserveLocal(ctx, src, d.Entry, d.Entry.chmod)
}

func (d LocalDest) Chmod(_ context.Context, mode fs.FileMode) error { return d.Entry.chmod(mode) }

func (d LocalDest) SetXattr(_ context.Context, name string, value []byte) error {
	return unix.Lsetxattr(d.Entry.pinnedPath(), name, value, 0)
}

func (d LocalDest) RemoveXattr(_ context.Context, name string) error {
	return unix.Lremovexattr(d.Entry.pinnedPath(), name)
}

func (d LocalDest) Remove(context.Context) error {
	if !d.Stat.IsDir() {
		return d.Entry.remove()
	}
	return vfs.RetryInterrupted(func() error { return unix.Unlinkat(d.Entry.at(), d.Entry.name, unix.AT_REMOVEDIR) })
}

func (d LocalDest) Removed() DestEntry { return LocalDest{Entry: d.Entry, Job: d.Job} }

func (d LocalDest) Refreshed(context.Context) (_ DestEntry, err error) {
	if d.Stat, err = d.Entry.stat(); errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return d, err
}

func (d LocalDest) MoveTo(_ context.Context, to DestEntry) error {
	return d.Entry.rename(to.(LocalDest).Entry, false)
}

func (d LocalDest) ShownAs(path string) DestEntry {
	d.Entry.shown = path
	return d
}

func (d LocalDest) OpenDir() (DestDir, error) { return d.opened(d.Entry.openDir()) }

func (d LocalDest) MakeDir(_ context.Context, perm fs.FileMode) (DestDir, error) {
	return d.opened(d.Entry.makeDir(perm, false))
}

func (d LocalDest) PlannedDir() DestDir {
	return localDestDir{dir: &localDir{shown: d.Entry.shown}, c: d.Job}
}

func (d LocalDest) opened(dir *localDir, err error) (DestDir, error) {
	if err != nil {
		return nil, err
	}
	opened := localDestDir{dir: dir, c: d.Job}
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
	c    *Job
}

func (d localDestDir) Self() DestEntry { return LocalDest{d.dir.within("."), d.info, d.c} }

func (d localDestDir) Within(name string) DestEntry {
	return LocalDest{Entry: d.dir.within(name), Job: d.c}
}
func (d localDestDir) Close() { _ = d.dir.done() } // without an end function, done cannot fail

func (d localDestDir) Mount() guard.MountID { return guard.MountOf(d.dir.file) }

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
			entries = append(entries, LocalDest{at, unexamined{e}, d.c})
			continue
		}
		switch info, err := at.lstat(); {
		case err == nil:
			entries = append(entries, LocalDest{at, info, d.c})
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
