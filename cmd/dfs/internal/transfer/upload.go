package transfer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// FilesInFlight is the number of files that a copy handles concurrently, unless -t overrides it. An
// upload allows smallFactor times as many while most of them are small: a small file takes one
// request, and the master batches many such requests.
const (
	FilesInFlight = 16
	smallFactor   = 4
)

// CleanupContext returns the context for one step of cleaning up, which outlasts an interrupt.
func CleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
}

// Job is one put, get, cp or sync. The goroutines of group copy the files, and the goroutine
// that walks the source creates the directories.
type Job struct {
	sh            *shell.Shell
	source        *shell.Shell // sh, unless the sources are in a second cluster
	group         *errgroup.Group
	Progress      Progress
	stallReporter sync.WaitGroup // the goroutine of reportStalls
	Force         bool
	Keep          Preserved
	tree          bool // a directory is being downloaded
	disks         *localDisks
	lockedOut     sync.Once     // the warning of filePerm
	large         chan struct{} // semaphore that limits concurrent uploads of large files
	smallFiles    *commitGroups
	Guard         *deletecheck.Guard
	SourceGuard   *deletecheck.Guard // for source
	claim         *claim             // nil unless Claim has succeeded
	lastAncestors struct {           // caches the last lookup of isInside
		path   string
		inodes map[uint64]bool
	}
	// targetDirs holds the inodes of destination directories, other than the subdirectories that an
	// upload creates. The walk may meet them as sources.
	targetDirs map[uint64]bool
	Durable    bool       // an upload is on stable storage before it gets its name
	moves      bool       // the local sources are removed after they are stored
	mu         sync.Mutex // guards finalizers, targetDirs and stored
	finalizers []func(context.Context) error
	stored     []localSource // if moves
}

// Start prepares a copy with the verb's options. The copy must run under the returned
// context, which ends on a fatal error or in wait. upload means that the destination is the
// cluster.
func Start(ctx context.Context, sh *shell.Shell, keep Preserved, upload bool) (*Job, context.Context, error) {
	workers := sh.Env.FilesAtOnce(FilesInFlight)
	if text, ok := sh.Opts["t"]; ok {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > 256 {
			return nil, nil, cli.Usagef("Option -t needs a number from 1 to 256, not %q", text)
		}
		workers = n
	}
	if _, err := sh.Properties.Layout(); err != nil && upload { // fail once, not for each file
		return nil, nil, err
	}
	if sh.At.Limit != nil {
		workers = min(workers, sh.At.Limit.Threads())
	}
	g, work := errgroup.WithContext(ctx)
	g.SetLimit(workers)
	if upload {
		g.SetLimit(smallFactor * workers)
	}
	j := &Job{
		sh: sh, group: g, Force: sh.Opts.On("f"), Keep: keep, large: make(chan struct{}, workers), smallFiles: newCommitGroups(sh.FS.Commit),
		targetDirs: map[uint64]bool{}, Guard: deletecheck.New(sh), disks: newLocalDisks(sh, keep.Owner),
	}
	j.source, j.SourceGuard = sh, j.Guard
	sh.Stored = j.Progress.Stored
	if upload {
		j.stallReporter.Go(func() { j.reportStalls(work) })
	}
	return j, work, nil
}

// Spawn copies one file in the group. It reports a failure of that file and lets the others
// continue. A fatal error ends the whole copy.
func (j *Job) Spawn(one func() error) {
	j.group.Go(func() error {
		err := one()
		if err != nil && Fatal(err) {
			return err
		}
		j.sh.Fail(err)
		return nil
	})
}

// Close ends a job with a local destination, after Wait and Flush.
func (j *Job) Close() { j.disks.close() }

// Threads returns how many large files the job copies at a time.
func (j *Job) Threads() int { return cap(j.large) }

// Fatal reports whether err makes it pointless to continue with other files. A full quota does not,
// because the other files may be smaller, or below another one.
func Fatal(err error) bool {
	if errors.Is(err, dfserr.ErrQuota) || errors.Is(err, dfserr.ErrReadOnly) && namesSnapshots(err) {
		return false
	}
	for _, s := range []error{dfserr.ErrUnavailable, dfserr.ErrTooFewReplicas, dfserr.ErrUnknownSession, dfserr.ErrNoSpace, dfserr.ErrReadOnly} {
		if errors.Is(err, s) {
			return true
		}
	}
	return errors.Is(err, context.Canceled)
}

// namesSnapshots reports whether err is about an entry called .snapshot. That name is read-only in
// a directory with snapshots, although the cluster is not.
func namesSnapshots(err error) bool {
	if e, ok := errors.AsType[*cli.OperandError](err); ok {
		return path.Base(e.Path) == client.SnapshotDirName
	}
	e, ok := errors.AsType[*fs.PathError](err)
	return ok && path.Base(e.Path) == client.SnapshotDirName
}

// Wait joins the file copies, and then runs the finalizers, which set the attributes of
// directories, in reverse order.
func (j *Job) Wait(ctx context.Context) error {
	err := j.group.Wait() // this also cancels the copy's context
	j.stallReporter.Wait()
	j.claim.release(ctx)
	if err != nil {
		return err
	}
	for _, finish := range slices.Backward(j.finalizers) {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		j.sh.Fail(finish(ctx))
	}
	return nil
}

// addFinalizer registers a function that wait runs after all files are copied.
func (j *Job) addFinalizer(f func(context.Context) error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.finalizers = append(j.finalizers, f)
}

// InodeOf returns a source's inode number in the cluster, or 0 if it is not in the cluster.
func (j *Job) InodeOf(src Source) uint64 {
	switch s := src.(type) {
	case remoteSource:
		return uint64(s.o.Info.Inode)
	case localSource:
		return j.Guard.LocalID(s.info).Inode()
	}
	return 0
}

// recordTargetDir records a destination directory. Inode 0 means that it is not in the cluster.
func (j *Job) recordTargetDir(inode uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if inode != 0 {
		j.targetDirs[inode] = true
	}
}

// checkNotTargetDir returns an error for a source directory that is also a destination, because
// copying it would never end.
func (j *Job) checkNotTargetDir(src Source) error {
	inode := j.InodeOf(src)
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.targetDirs[inode] {
		return cli.Failuref(src.Shown(), "skipped because it is the destination of the copy")
	}
	return nil
}

// recordStored records a local source that is now in the cluster, so that a move can remove it.
func (j *Job) recordStored(src Source) {
	s, ok := src.(localSource)
	if !ok || !j.moves || s.throughLink() {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.stored = append(j.stored, s)
}

// upload copies src recursively to target in the cluster. fresh means that this copy created the
// parent directory, so target cannot exist yet.
func (j *Job) upload(ctx context.Context, src Source, target shell.Operand, fresh bool) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	info := src.Info()
	switch {
	case info.Mode.IsDir():
		return j.uploadDir(ctx, src, target, fresh)
	case info.Mode&fs.ModeSymlink != 0:
		j.Spawn(func() error { return j.uploadLink(ctx, src, target) })
	case info.Mode.IsRegular():
		j.Spawn(func() error { return j.uploadFile(ctx, src, target, fresh) })
	default:
		return KindError(src)
	}
	return nil
}

// uploadDir copies a directory.
func (j *Job) uploadDir(ctx context.Context, src Source, target shell.Operand, fresh bool) error {
	d := j.makeDir(ctx, src, target, fresh)
	if d.err != nil {
		return d.err
	}
	j.recordTargetDir(uint64(d.Info.Inode))
	return j.fillDir(ctx, src, d)
}

// madeDir is a directory of the cluster that a copy fills.
type madeDir struct {
	shell.Operand
	made bool // the copy created it
	err  error
}

// makeDir creates a directory or finds the existing one. It does not follow a symbolic link with
// that name.
func (j *Job) makeDir(ctx context.Context, src Source, target shell.Operand, fresh bool) madeDir {
	// The owner must be able to write into the directory until the copy is complete, whatever its
	// final mode.
	perm := src.Info().limit(0o777, newInCluster(ctx, j.sh, target))
	ctx = j.sh.PinnedContext(ctx, target)
	info, err := j.sh.FS.Mkdir(ctx, target.Path, perm)
	made := err == nil
	if errors.Is(err, fs.ErrExist) && !fresh {
		info, err = j.sh.FS.Lstat(ctx, target.Path)
		switch {
		case err != nil:
		case info.Mode.IsDir():
			j.recordTargetDir(uint64(info.Inode))
		case info.Mode&fs.ModeSymlink == 0:
			err = dfserr.ErrNotDir
		case !j.Force:
			err = linkInTheWay(target.Shown)
		default:
			if err = j.sh.FS.Remove(ctx, target.Path); err == nil {
				info, err = j.sh.FS.Mkdir(ctx, target.Path, perm)
				made = err == nil
			}
		}
	}
	target.Info = &info
	return madeDir{target, made, cli.WithPath(target.Shown, err)}
}

// linkInTheWay returns the error for a symbolic link at a destination below the path from the
// command line.
func linkInTheWay(shown string) error {
	return cli.Failuref(shown, "is a symbolic link, which is not followed; use -f to replace it")
}

// makeDirs concurrently creates a directory in target for each directory among items.
func (j *Job) makeDirs(ctx context.Context, items []Source, target shell.Operand, fresh bool) []madeDir {
	out := make([]madeDir, len(items))
	var g errgroup.Group
	g.SetLimit(cap(j.large))
	for i, item := range items {
		if item.Info().Mode.IsDir() {
			if out[i].err = j.checkNotTargetDir(item); out[i].err != nil {
				continue
			}
			g.Go(func() error {
				out[i] = j.makeDir(ctx, item, target.Within(item.Base()), fresh)
				return nil
			})
		}
	}
	_ = g.Wait() // its functions return no errors
	return out
}

// fillDir copies the entries of a directory into target.
func (j *Job) fillDir(ctx context.Context, src Source, target madeDir) error {
	if err := j.checkNotTargetDir(src); err != nil {
		return err
	}
	items, err := src.List(ctx, j.sh.Fail)
	if err != nil {
		return cli.WithPath(src.Shown(), err)
	}
	if !target.made {
		j.Cover(ctx, src, j.ClusterDest(target.Operand), items)
	}
	dirs := j.makeDirs(ctx, items, target.Operand, target.made)
	for i, item := range items {
		var err error
		switch {
		case !item.Info().Mode.IsDir():
			err = j.upload(ctx, item, target.Within(item.Base()), target.made)
		case ctx.Err() != nil:
			err = ctx.Err()
		case dirs[i].err != nil:
			err = dirs[i].err
		default:
			err = j.fillDir(ctx, item, dirs[i])
		}
		if err != nil && (Fatal(err) || ctx.Err() != nil) {
			return err
		}
		j.sh.Fail(err)
	}
	j.recordStored(src)
	if j.Keep != (Preserved{}) {
		j.addFinalizer(func(ctx context.Context) error { return j.preserveAttributes(ctx, src, target.Operand, target.Path) })
	}
	return nil
}

func (j *Job) uploadLink(ctx context.Context, src Source, target shell.Operand) error {
	to, err := src.Target()
	if err != nil {
		return cli.WithPath(src.Shown(), err)
	}
	into := j.sh.PinnedContext(ctx, target)
	err = j.sh.FS.Symlink(into, to, target.Path)
	if errors.Is(err, fs.ErrExist) && j.Force {
		// Create the link under a temporary name and rename it, so that the name always exists.
		temp := j.tempSibling(target)
		if err = j.sh.FS.Symlink(into, to, temp); err == nil {
			if err = j.sh.FS.Rename(into, temp, target.Path, true); err != nil {
				j.discard(into, temp)
			}
		}
	}
	if err != nil {
		return cli.WithPath(target.Shown, err)
	}
	if local, ok := src.(localSource); ok && local.foreign {
		j.sh.Notify("%s: `%s': stored as a symbolic link, because only your own links and root's are followed", j.sh.As, src.Shown())
	}
	j.Progress.finished()
	j.recordStored(src)
	return j.preserveAttributes(ctx, src, target, target.Path)
}

// uploadFile copies one regular file. A small one under a new name appears in one atomic operation;
// any other is written under a temporary name and renamed when it is complete and the source is
// known not to have changed.
func (j *Job) uploadFile(ctx context.Context, src Source, target shell.Operand, fresh bool) error {
	f, err := src.Open(ctx)
	if err != nil {
		return cli.WithPath(src.Shown(), err)
	}
	defer f.Close()
	var begin []byte
	ended := false
	if src.Info().Size <= dfs.InlineMax {
		// A file that was small may have grown, and a stream's size is unknown until its end.
		begin = make([]byte, dfs.InlineMax+1)
		n, err := io.ReadFull(f, begin)
		begin, ended = begin[:n], errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		if err != nil && !ended {
			return cli.WithPath(src.Shown(), err)
		}
	}
	if ended {
		err = j.uploadSmall(ctx, src, f, begin, target)
	}
	if !ended || j.Force && errors.Is(err, fs.ErrExist) { // replacing always uses a temporary name and a rename, whatever the size
		err = j.uploadLarge(ctx, src, f, begin, target, fresh)
	}
	if err != nil {
		return err
	}
	j.Progress.finished()
	if opened, ok := f.(*localFile); ok {
		s := src.(localSource)
		s.info = opened.was
		j.recordStored(s)
	}
	return nil
}

func (j *Job) uploadSmall(ctx context.Context, src Source, f sourceFile, data []byte, target shell.Operand) error {
	if err := f.Unchanged(int64(len(data))); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	complete, err := j.writeWithAttributes(ctx, src, data, target)
	if !complete && err == nil {
		err = j.sh.FS.WriteSmall(j.sh.PinnedContext(ctx, target), target.Path, data, j.filePerm(ctx, src, target))
	}
	if err != nil {
		if ctx.Err() != nil {
			j.Progress.Uncertain.Add(1) // the master may have received the request
		}
		return cli.WithPath(target.Shown, err)
	}
	j.Progress.moved(int64(len(data)))
	if complete {
		return nil
	}
	return j.preserveAttributes(ctx, src, target, target.Path)
}

// uploadLarge uploads a file of any size under a temporary name. begin holds the bytes that the
// caller has already read from f.
func (j *Job) uploadLarge(ctx context.Context, src Source, f sourceFile, begin []byte, target shell.Operand, fresh bool) (err error) {
	select {
	case j.large <- struct{}{}:
		defer func() { <-j.large }()
	case <-ctx.Done():
		return ctx.Err()
	}
	into, replaced := j.sh.PinnedContext(ctx, target), target
	if !fresh { // fail before the transfer if possible; the final rename is the real check
		now := shell.Operand{Shown: target.Shown, Path: target.Path, In: target.In}
		if err := j.sh.Fill(ctx, &now, false); err != nil {
			return err
		}
		if now.Exists() && now.Info.Mode&(fs.ModeNamedPipe|fs.ModeSocket|fs.ModeDevice) != 0 && j.Force {
			return cli.Failuref(target.Shown, "is a fifo, socket or device, and cannot be overwritten")
		}
		if now.IsDir() && j.Force {
			return cli.Failure(target.Shown, dfserr.ErrIsDir)
		}
		if now.Exists() && !j.Force {
			return cli.Failure(target.Shown, fs.ErrExist)
		}
		replaced = now
	}
	if err := j.checkQuota(into, src.Info().Size, target); err != nil {
		return err
	}
	temp := j.tempSibling(target)
	w, err := j.sh.FS.Create(into, temp, j.filePerm(ctx, src, replaced), !src.Info().sparse)
	if err != nil {
		if !errors.Is(err, dfserr.ErrReadOnly) { // the removal would be refused too
			j.discard(into, temp)
		}
		return cli.WithPath(target.Shown, err)
	}
	renaming := false // the final rename has started
	defer func() {
		if err != nil && !IsNotKept(err) {
			w.Abandon()
			if there := j.discard(into, temp); !there && renaming && ctx.Err() != nil {
				j.Progress.finished() // the rename succeeded, and only its reply was missed
			}
		}
	}()
	out := progressWriter{ctx, w, &j.Progress}
	var total int64
	if len(begin) > 0 {
		total, err = j.copier(src, w)(ctx, out, &namedReader{r: io.MultiReader(bytes.NewReader(begin), f), shown: src.Shown()})
	} else {
		total, err = j.copier(src, w).transfer(ctx, out, f, src.Shown())
	}
	if err != nil {
		return cli.WithPath(target.Shown, err)
	}
	if err := f.Unchanged(total); err != nil {
		return err
	}
	if j.moves || j.Durable { // the source is about to be removed, or the command promises durability
		if err := w.Sync(); err != nil {
			return cli.WithPath(target.Shown, err)
		}
	}
	if j.Keep == (Preserved{}) || j.closesWithAttributes(w, src, target) {
		renaming = true
		return cli.WithPath(target.Shown, w.CloseAs(target.Path, j.Force))
	}
	if err := w.Close(); err != nil {
		return cli.WithPath(target.Shown, err)
	}
	attributeErr := j.preserveAttributes(ctx, src, target, temp)
	if attributeErr != nil && !IsNotKept(attributeErr) {
		return attributeErr
	}
	renaming = true
	return cmp.Or(cli.WithPath(target.Shown, j.sh.FS.Rename(into, temp, target.Path, j.Force)), attributeErr)
}

// discard removes a temporary file, even after an interrupt. It returns false if the file was
// already gone.
func (j *Job) discard(ctx context.Context, temp string) (there bool) {
	ctx, cancel := CleanupContext(ctx)
	defer cancel()
	err := j.sh.FS.Remove(ctx, temp)
	if err != nil && !dfserr.IsGone(err) {
		j.sh.Notify("%s: `%s': cannot remove this incomplete copy (%s); delete it manually", j.sh.As, temp, cli.Describe(err))
	}
	return !dfserr.IsGone(err)
}

// tempSibling returns a temporary path in o's directory.
func (j *Job) tempSibling(o shell.Operand) string {
	return strings.TrimRight(shell.ParentOf(o.Path), "/") + "/" + temporaryName(o.Base(), j.claim.tag())
}
