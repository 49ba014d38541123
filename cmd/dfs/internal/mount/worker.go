package mount

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/mountguard"
	"dfs/internal/statefile"
)

// work is the process that serves a mount under a guard. It returns after an external unmount, or
// unmounts and returns when ctx ends.
func work(ctx context.Context, env *cli.Env, w *mountguard.Worker) (err error) {
	daemon.TuneMountRuntime(ctx, env)
	s, m, err := decodeSettings(w.Settings)
	if err != nil {
		return err
	}
	logTo := env.Err
	if m.Background {
		signal.Ignore(unix.SIGHUP)
		if logTo, err = backgroundLog(m.logFile); err != nil && w.Role == mountguard.Recovery {
			logTo = env.Err
		} else if err != nil {
			return err
		}
	}
	log, err := m.logger(logTo)
	if err != nil {
		return err
	}
	var flushLog func()
	m.Opts.Logger, flushLog = countRepetitions(log)
	defer flushLog()
	defer daemon.WatchDescriptors(ctx, m.Opts.Logger)()
	m.Opts.Worker, m.version = w, env.Version
	if w.Role == mountguard.Standby {
		if err := checkOutside(m.Dir, logTo); err != nil {
			return err
		}
	}
	endpoint := &metricsEndpoint{args: m}
	defer endpoint.stop()
	if w.Role == mountguard.First { // before mounting, so that nothing gets mounted if the port is taken
		if err := endpoint.start(ctx); err != nil {
			return err
		}
	}
	a, err := m.Attach(ctx, env.TargetAt(s.Masters, s.Source))
	if err != nil {
		return err
	}
	endpoint.watched.mount.Store(a.mount)
	if w.Role == mountguard.Recovery { // It may wait for the masters for long, which the metrics should show.
		endpoint.keepStarting(ctx)
	}
	serving, err := a.awaitBegin(ctx, w)
	if err != nil {
		return err // The mount goes on with another worker.
	}
	if serving {
		notice := ""
		if w.Role == mountguard.Standby {
			notice = endpoint.keepStarting(ctx)
		}
		if a.dialErr != nil {
			notice = fmt.Sprintf("%v; programs that use %s will block until the cluster is reachable\n", a.dialErr, m.Dir)
		}
		w.Serving(env.Version, notice)
		select {
		case <-a.mount.Done():
		case <-ctx.Done():
		case <-a.fenced: // Only a new mount can serve the other directories again.
			return errors.Join(errFenced, a.Detach(context.WithoutCancel(ctx)))
		}
	}
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, cli.ErrInterrupted):
		m.Opts.Logger.Warn("the worker has received a signal, and unmounts; only SIGKILL makes the guard replace it", "dir", m.Dir)
	case errors.Is(cause, mountguard.ErrOrphaned):
		m.Opts.Logger.Error("the mount's guard process has died, so the mount ends once it has sent its changes; mount it again", "dir", m.Dir)
	}
	return a.Detach(context.WithoutCancel(ctx))
}

var errFenced = errors.New("the mount has ended, because another machine took over a volume that it had reserved while it could not reach the masters; mount it again")

// checkOutside fails if this process needs the mount on dir for its binary or its log. After a
// crash, the guard and the next worker would then wait for themselves.
func checkOutside(dir string, logTo io.Writer) error {
	// These calls send no request, which would block for good if the old worker died meanwhile.
	var mount unix.Statx_t
	if _, fstype, _ := fusefs.MountedOn(dir); fstype != "fuse.dfs" || unix.Statx(unix.AT_FDCWD, dir, unix.AT_STATX_DONT_SYNC, 0, &mount) != nil {
		return nil
	}
	var binary, log unix.Stat_t
	device := unix.Mkdev(mount.Dev_major, mount.Dev_minor)
	if unix.Stat("/proc/self/exe", &binary) == nil && binary.Dev == device {
		return errors.New("the binary is on the mount itself; copy it to another file system")
	}
	if file, ok := logTo.(interface{ Fd() uintptr }); ok && unix.Fstat(int(file.Fd()), &log) == nil && log.Dev == device {
		return errors.New("the log is on the mount itself; write it to another file system")
	}
	return nil
}

// awaitBegin waits until a successor has taken its mount over. serving is false if the mount is
// ending instead. After an error the worker must exit without touching the mount.
func (a *ActiveMount) awaitBegin(ctx context.Context, w *mountguard.Worker) (serving bool, err error) {
	if w.Role == mountguard.First || a.dialErr != nil {
		return true, nil
	}
	select {
	case err := <-a.begun:
		return err == nil, err
	case <-a.mount.Done():
	case <-ctx.Done():
		if w.Role == mountguard.Standby {
			return false, context.Cause(ctx)
		}
	}
	return false, nil
}

// plainError returns an error whose text is the one for the user.
func plainError(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(cli.Sentence(err))
}

// The record of the state file that says what is mounted (docs/format/mount-state.md). Its key is
// the root's inode, and its values are the cluster's id and a hash of the member's name.
func originTable(w *mountguard.Worker) *statefile.Table {
	if w == nil {
		return nil
	}
	return w.State.Table(statefile.Origin)
}

// savedRoot returns the directory that earlier workers have served, or 0. It fails if they had
// another cluster or login than c, whose inodes and permits would mean something else.
func savedRoot(w *mountguard.Worker, c *client.Client) (dfs.InodeID, error) {
	records := originTable(w).Records()
	if len(records) == 0 {
		return 0, nil
	}
	r := records[0]
	switch cluster := dfs.ClusterID(r.Get(0)); {
	case cluster != c.ClusterID():
		return 0, dfserr.Errorf(dfserr.ErrNoAccess, "the masters belong to cluster %s, but the mount is of cluster %s", c.ClusterID(), cluster)
	case r.Get(1) != xxh3.HashString(c.Member()):
		return 0, dfserr.Errorf(dfserr.ErrNoAccess, "this machine is now logged in as %s, but the mount was made with another login; unmount and mount again", c.Member())
	}
	return dfs.InodeID(r.Key()), nil
}

// saveRoot writes the record that savedRoot reads, unless it exists.
func saveRoot(w *mountguard.Worker, c *client.Client, root dfs.InodeID) {
	if t := originTable(w); len(t.Records()) == 0 {
		t.Add(uint64(root), uint64(c.ClusterID()), xxh3.HashString(c.Member()))
	}
}
