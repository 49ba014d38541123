package transfer

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file turns the command line of `dfs sync` into a syncJob, and checks the two operands.

const localScheme = "file://"

// syncJob is one run of sync.
type syncJob struct {
	*copyJob
	plan, verbose bool
	deletes       bool
	byChecksum    bool
	window        time.Duration // modification times that differ by no more than this are equal
	excluded      exclusions
	bareSource    bool // SRC was written without a trailing slash
	incremental   bool // --since or --incremental

	// These describe a source that is a snapshot. They do not change during the walk.
	goal     record  // of a complete copy; zero for any other source
	recorded record  // what the destination has
	mirrors  bool    // an incremental run has found that the destination is a copy of the same directory
	trusted  bool    // by the record, files with equal size and time are the same
	changes  *change // of the root; nil unless the run follows a diff
	renames  []*move
	root     destEntry
	lot      destDir          // holds the parked entries; nil if there are none
	hidden   map[entryID]bool // the names that listings of the destination omit

	// Each side's root and the directories above it. A mount can lead the walk of one side there.
	aroundSrc, aroundDst map[fileID]bool

	walkers   async.Slots             // for the goroutines that walk subdirectories; nil in a plan
	abort     context.CancelCauseFunc // ends the run after a fatal error
	firstCopy func()                  // starts the survey for the progress bar
	totals    syncTotals
}

func runSync(ctx context.Context, sh *shell.Shell, args []string) error {
	s, err := parseSync(sh.Opts, args)
	if err != nil {
		return err
	}
	if err := checkOneCluster(sh, args); err != nil {
		return err
	}
	all, toCluster := sh.Opts.On("p"), !strings.HasPrefix(args[1], localScheme)
	c, work, err := startCopying(ctx, sh, preserved{times: true, mode: true, owner: all, xattrs: all, acl: all, basic: !all}, toCluster)
	if err != nil {
		return err
	}
	c.force = true // -f means something else here
	if s.copyJob = c; !s.plan {
		s.walkers = make(async.Slots, 2*cap(c.large))
	}
	work, s.abort = context.WithCancelCause(work)
	defer s.abort(nil)
	src, dst, closeDst, err := s.operands(work, args[0], args[1])
	if err != nil {
		return cmp.Or(c.wait(ctx), err)
	}
	defer closeDst()
	if err := s.prepare(work, src, dst); err != nil {
		return cmp.Or(c.wait(ctx), err)
	}

	stop := s.showSyncProgress(work, src)
	if src.Info().mode.IsDir() {
		s.fail(work, s.syncTree(work, src, dst))
	} else {
		s.fail(work, s.syncFile(work, nil, src, dst))
	}
	aborted := context.Cause(work)
	stop()
	if err := cmp.Or(c.wait(ctx), ctx.Err()); err != nil {
		return err
	}
	sh.Fail(aborted)
	if !toCluster && !s.plan && s.totals.changed.Load() {
		sh.Fail(syncLocalDestination(cli.LocalPath(args[1])))
	}
	if !sh.Failed {
		sh.Fail(s.closeRecord(ctx, dst))
	}
	s.printTotals()
	return nil
}

func parseSync(opts cli.Options, args []string) (*syncJob, error) {
	for _, arg := range args {
		if arg == "" || arg == localScheme { // probably a variable that is not set
			return nil, cli.Usagef("The path %q is empty", arg)
		}
	}
	excluded, err := parseExclusions(opts.All("exclude"))
	if err != nil {
		return nil, err
	}
	s := &syncJob{
		plan: opts.On("plan") || opts.On("n"), verbose: opts.On("v"), deletes: opts.On("delete"), byChecksum: opts.On("c"),
		excluded: excluded, bareSource: !strings.HasSuffix(args[0], "/"),
		incremental: opts.On("since") || opts.On("incremental"), hidden: map[entryID]bool{},
	}
	if name, ok := opts["since"]; ok && dfs.CheckName([]byte(name)) != nil {
		return nil, cli.Usagef("Option --since needs the name of a snapshot, not %q", name)
	}
	if text, ok := opts["modify-window"]; ok {
		seconds, err := strconv.ParseFloat(text, 64)
		if err != nil || !(seconds >= 0 && seconds <= math.MaxInt32) {
			return nil, cli.Usagef("Option --modify-window needs a number of seconds, not %q", text)
		}
		s.window = time.Duration(seconds * float64(time.Second))
	}
	return s, nil
}

// checkOneCluster refuses a path without an address if the other path names a cluster other than
// the current one. Both would be looked up there, although the user expects a copy between the two.
func checkOneCluster(sh *shell.Shell, args []string) error {
	current, err := sh.Properties.FindCluster(sh.Env, sh.Opts, nil)
	if hasCurrent := err == nil; !hasCurrent || slices.Equal(current.Masters, sh.At.Masters) {
		return nil
	}
	for _, arg := range args {
		if authority, _, _ := cli.SplitURI(arg); authority == "" && !strings.HasPrefix(arg, localScheme) {
			return cli.Failuref(arg, "would be looked up in the cluster %s%s too; give both paths that address, or reach one of two clusters through its mount",
				cli.Scheme, strings.Join(sh.At.Masters, ","))
		}
	}
	return nil
}

// syncLocalDestination puts a local destination on stable storage.
func syncLocalDestination(path string) error {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		path = filepath.Dir(path)
	}
	return cli.WithPath(path, syncFileSystem(path))
}

// operands looks up SRC and DST. It follows symbolic links in both. The caller must call closeDst
// when it no longer needs dst.
func (s *syncJob) operands(ctx context.Context, from, to string) (src source, dst destEntry, closeDst func(), err error) {
	if src, s.aroundSrc, err = s.findSource(ctx, from); err != nil {
		return nil, nil, nil, err
	}
	if dst, s.aroundDst, err = s.findDest(ctx, to); err != nil {
		return nil, nil, nil, err
	}
	closeDst = func() {}
	switch mode := src.Info().mode; {
	case mode.IsDir() && dst.exists() && !isDir(dst):
		err = cli.Failure(dst.Shown(), dfserr.ErrNotDir)
	case mode.IsDir():
	case !mode.IsRegular():
		err = kindError(src)
	case isDir(dst):
		dst, closeDst, err = s.entryIn(ctx, dst, src.Base())
	case strings.HasSuffix(to, "/"):
		err = cli.Failure(dst.Shown(), dfserr.ErrNotDir)
	case dst.exists() && isSpecial(dst.Info().mode):
		err = cli.Failuref(dst.Shown(), "is a %s, and cannot be overwritten", cli.TypeText(dst.Info().mode))
	}
	if err != nil {
		return nil, nil, nil, err
	}
	if err := s.checkOverlap(src, dst); err != nil {
		closeDst()
		return nil, nil, nil, err
	}
	return src, dst, closeDst, nil
}

// checkOverlap returns an error if one operand contains the other.
func (s *syncJob) checkOverlap(src source, dst destEntry) error {
	text := ""
	switch {
	case dst.exists() && dst.id() == s.idOf(src):
		text = "are identical"
	case s.aroundDst[s.idOf(src)]:
		text = "the source contains the destination"
	case dst.exists() && s.aroundSrc[dst.id()]:
		text = "the destination contains the source"
	default:
		return nil
	}
	return &cli.OperandError{Path: src.Shown(), To: dst.Shown(), Text: text, Err: dfserr.ErrInvalid}
}

func (s *syncJob) idOf(src source) fileID {
	if local, ok := src.(localSource); ok {
		return s.mounts.id(local.info)
	}
	return fileID{inode: s.inodeOf(src)}
}

// findSource returns SRC, and the directories at and above it.
func (s *syncJob) findSource(ctx context.Context, arg string) (source, map[fileID]bool, error) {
	if strings.HasPrefix(arg, localScheme) {
		path := cli.LocalPath(arg)
		if strings.Contains(path, "..") { // listing joins paths lexically, which is wrong for link/..
			if real, err := filepath.EvalSymlinks(path); err == nil {
				path = real
			}
		}
		src, err := openLocal(path, true)
		if err != nil {
			return nil, nil, err
		}
		src.keepLinks = src.info.IsDir()
		return src, s.localLineage(path), nil
	}
	o, err := s.findInCluster(ctx, arg)
	if err != nil {
		return nil, nil, err
	}
	if !o.Exists() {
		return nil, nil, missingInCluster(o.Shown, arg)
	}
	lineage := s.clusterLineage
	if client.InSnapshot(o.Info.Inode) {
		lineage = s.snapshotLineage
	}
	around, err := lineage(ctx, o)
	return remoteSource{s.sh, o}, around, err
}

// findDest returns DST, and the directories at and above it. Only its last name may be missing.
func (s *syncJob) findDest(ctx context.Context, arg string) (destEntry, map[fileID]bool, error) {
	if strings.HasPrefix(arg, localScheme) {
		dst, err := s.findLocalDest(cli.LocalPath(arg))
		return dst, s.localLineage(dst.Shown()), cli.WithPath(dst.Shown(), err)
	}
	o, err := s.findInCluster(ctx, arg)
	if err == nil && !o.IsDir() { // a symbolic link is followed only to a directory
		o.Info = nil
		err = s.sh.Fill(ctx, &o, false)
	}
	if err != nil {
		return nil, nil, err
	}
	around, err := s.clusterLineage(ctx, o)
	if errors.Is(err, fs.ErrNotExist) {
		err = missingInCluster(shell.ParentOf(o.Path), filepath.Dir(arg))
	}
	return remoteDest{remoteSource{s.sh, o}, s.copyJob}, around, err
}

func (s *syncJob) findLocalDest(path string) (dst localDest, err error) {
	dst = localDest{at: entryForPath(path), c: s.copyJob}
	if dst.info, err = os.Stat(path); err == nil && !dst.info.Mode().IsRegular() {
		return dst, nil
	}
	if dst.info, err = os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(filepath.Dir(path))
	}
	return dst, err
}

func (s *syncJob) findInCluster(ctx context.Context, arg string) (shell.Operand, error) {
	items, err := s.sh.Expand(ctx, arg, true)
	if err != nil {
		return shell.Operand{}, err
	}
	if len(items) > 1 {
		return shell.Operand{}, cli.Failuref(arg, "Too many matches")
	}
	return items[0], nil
}

// missingInCluster returns the error for a path that does not exist in the cluster. It adds a hint
// if local exists on this machine.
func missingInCluster(shown, local string) error {
	if _, err := os.Stat(local); err != nil {
		return cli.Failure(shown, fs.ErrNotExist)
	}
	return cli.Failuref(shown, "No such file or directory in the cluster; to name a local path, put %s before it", localScheme)
}

// entryIn returns the entry of a directory to which a single file is copied.
func (s *syncJob) entryIn(ctx context.Context, parent destEntry, name string) (dst destEntry, closeDir func(), err error) {
	dir, err := parent.openDir()
	if err != nil {
		return nil, nil, cli.WithPath(parent.Shown(), err)
	}
	dst, err = dir.within(name).refreshed(ctx)
	if err == nil && isDir(dst) {
		err = dfserr.ErrIsDir
	}
	if err != nil {
		dir.close()
		return nil, nil, cli.WithPath(dst.Shown(), err)
	}
	return dst, dir.close, nil
}

func (s *syncJob) clusterLineage(ctx context.Context, o shell.Operand) (map[fileID]bool, error) {
	inodes, err := Ancestors(ctx, s.sh, o.Path)
	ids := map[fileID]bool{}
	for inode := range inodes {
		ids[fileID{inode: inode}] = true
	}
	return ids, cli.WithPath(o.Shown, err)
}

// snapshotLineage returns the directories above the live path of a source in a snapshot. It omits
// that path itself, which is the destination of a rollback.
func (s *syncJob) snapshotLineage(ctx context.Context, o shell.Operand) (map[fileID]bool, error) {
	in, ok, err := s.sh.FS.LocateSnapshot(ctx, o.Path)
	if !ok {
		return nil, cli.WithPath(o.Shown, err)
	}
	for above := in.Live(); above != "/"; {
		above = shell.ParentOf(above)
		dir := shell.Operand{Shown: above, Path: above}
		// Below in.Dir, the live directories may be gone or unreadable.
		if s.sh.Fill(ctx, &dir, false) == nil && dir.IsDir() {
			if around, err := s.clusterLineage(ctx, dir); !errors.Is(err, fs.ErrPermission) {
				return around, err
			}
		}
	}
	return nil, nil
}

func (s *syncJob) localLineage(path string) map[fileID]bool {
	ids := map[fileID]bool{}
	for _, info := range localAncestors(path) {
		ids[s.mounts.id(info)] = true
	}
	return ids
}

// showSyncProgress is showProgress for a sync. The survey of the source begins with the first copy,
// so a run that finds no difference lists the source only once.
func (s *syncJob) showSyncProgress(ctx context.Context, src source) (stop func()) {
	copying := make(chan struct{})
	s.firstCopy = sync.OnceFunc(func() { close(copying) })
	if s.plan || s.verbose && s.sh.Env.OutIsTerminal { // the bar would overwrite the actions
		return func() {}
	}
	return s.progress.show(ctx, s.sh, func(ctx context.Context) int64 {
		if s.changes != nil { // a survey would list the whole source
			return 0
		}
		select {
		case <-copying:
			return sizeOf(ctx, src, nil, s.excluded)
		case <-ctx.Done():
			return 0
		}
	})
}
