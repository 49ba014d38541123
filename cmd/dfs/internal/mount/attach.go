package mount

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/mountguard"
	"dfs/internal/rpc"
)

// ActiveMount is a running mount with its own connection to the cluster.
type ActiveMount struct {
	mount   *fusefs.Mount
	held    atomic.Pointer[fusefs.Mount]  // the same, for requests that arrive before Attach has it
	dialErr error                         // the error of the first attempt to connect; nil if it succeeded
	c       atomic.Pointer[client.Client] // nil until connected
	close   func()                        // stops issuing certificates to local users; set with c

	trouble      atomic.Pointer[string] // why the last attempt to begin has failed
	begun        chan error             // receives nil once the mount has its client, or why a Standby worker gives up
	fenced       chan struct{}          // closed once the client is fenced
	stopRetrying context.CancelFunc
	retrying     sync.WaitGroup
}

// Attach mounts the cluster. When it fails, nothing is left mounted. In a worker that succeeds
// another, it takes the running mount over instead.
func (m *Args) Attach(ctx context.Context, where cli.Target) (*ActiveMount, error) {
	if err := m.check(); err != nil {
		return nil, err
	}
	var c *client.Client
	var root dfs.InodeID
	var err error
	switch role := m.role(); {
	case role == mountguard.Recovery: // Programs are waiting, so the kernel comes first.
	case role == mountguard.First && m.retryInBackground:
		if c, root, err = m.connect(ctx, where, bgDialTimeout); err != nil && dfserr.ClassOf(err) != dfserr.Backoff {
			return nil, err
		}
	case m.spare:
		// The old guard must be able to stop, because its replacement may bring new addresses or a
		// login.
		if c, root, err = m.connect(ctx, where, MountDialTimeout); err != nil && dfserr.ClassOf(err) != dfserr.Backoff && !errors.Is(err, dfserr.ErrNoAccess) {
			return nil, err
		}
	default:
		if c, root, err = m.connect(ctx, where, MountDialTimeout); err != nil {
			return nil, err
		}
	}
	m.Opts.ReadOnly = m.Opts.ReadOnly || c != nil && c.ReadOnly() // otherwise the master would refuse each change
	m.restrictPrivileges(c, where)
	m.Opts.DirSync = m.syncNames || m.Opts.Sync || m.Opts.Export
	m.Opts.Sync = m.Opts.Sync || m.Opts.Export // an NFS client would not repeat a write that dies with a worker
	a := &ActiveMount{dialErr: err, close: func() {}, begun: make(chan error, 1), fenced: make(chan struct{})}
	m.Opts.Origin, m.Opts.Status = MountSource(where.Masters, m.Subdir), func() []byte { return a.status(m) }
	m.Opts.Source = cmp.Or(m.spelled, m.Opts.Origin)
	if a.mount, err = fusefs.Hold(ctx, m.Dir, m.Opts); err != nil {
		if c != nil {
			err = errors.Join(err, c.Close())
		}
		return nil, err
	}
	a.held.Store(a.mount)
	ctx, a.stopRetrying = context.WithCancel(context.WithoutCancel(ctx))
	if c != nil && m.role() == mountguard.First {
		m.begin(ctx, a, c, root, where)
		return a, nil
	}
	a.retrying.Go(func() {
		if c == nil {
			c, root = m.retryConnect(ctx, where, a)
		}
		if c != nil {
			m.begin(ctx, a, c, root, where)
		}
	})
	return a, nil
}

// role returns the role of this process. One without a guard is like a first worker.
func (m *Args) role() mountguard.Role {
	if m.Opts.Worker == nil {
		return mountguard.First
	}
	return m.Opts.Worker.Role
}

// restrictPrivileges makes a new mount without TLS nosuid and nodev. Whoever runs the servers, or
// takes their port, could otherwise become root. A later worker reports what the kernel has.
func (m *Args) restrictPrivileges(c *client.Client, where cli.Target) {
	if m.role() == mountguard.First {
		if !isEncrypted(c, where) {
			m.Opts.NoSetuid, m.Opts.NoDevices = true, true
		}
		return
	}
	mounts, _ := cli.MountTable() // Without it, the options stay as given.
	for _, one := range mounts {
		if one.Dir == m.Dir && one.IsCluster() {
			flags := strings.Split(one.Options, ",")
			m.Opts.NoSetuid, m.Opts.NoDevices = slices.Contains(flags, "nosuid"), slices.Contains(flags, "nodev")
		}
	}
}

// isEncrypted reports whether the mount uses TLS. c is nil while the cluster is unreachable, and a
// login for its addresses then decides.
func isEncrypted(c *client.Client, where cli.Target) bool {
	if c != nil {
		return c.Member() != ""
	}
	logins, _ := join.Kept(join.DefaultDir(), where.Masters) // A damaged login is none.
	return len(logins) > 0 && !join.IsMarkedUnencrypted(join.DefaultDir(), where.Masters)
}

// connect dials the cluster and resolves the directory to mount.
func (m *Args) connect(ctx context.Context, where cli.Target, timeout time.Duration) (*client.Client, dfs.InodeID, error) {
	var state *client.StateFile
	if w := m.Opts.Worker; w != nil {
		state = w.State
	}
	c, err := client.Dial(ctx, client.Config{
		CacheNames: true, State: state, MountPoint: m.Dir, Network: where.Network(),
		Masters: where.Masters, Logger: m.Opts.Logger, Caller: &client.Caller{}, DialTimeout: timeout, OpTimeout: mountOpTimeout,
		AckTimeout: mountAckTimeout, NoLocalReads: m.allSockets, Rack: m.rack, SyncNames: m.syncNames || m.Opts.Sync || m.Opts.Export,
		AsyncClose: m.Opts.AsyncClose, Readahead: int64(m.Opts.MaxReadahead),
	})
	if err != nil {
		return nil, 0, where.DialError(err)
	}
	if m.Opts.Mapped && c.CountsAs(client.Caller{}).UID != 0 {
		return nil, 0, errors.Join(errors.New("idmap: this machine has no root access to the cluster; log in with a token that was created with --root"), c.Close())
	}
	if m.Opts.Export && !c.Inodes().ReachesAll() {
		err := fmt.Errorf("export: file handles do not work with a limited login (%w by inode number); log in with a token that was created with --root and no other limits", dfserr.ErrNoAccess)
		return nil, 0, errors.Join(err, c.Close())
	}
	if root, err := savedRoot(m.Opts.Worker, c); err != nil {
		return nil, 0, errors.Join(err, c.Close())
	} else if root != 0 { // The directory may have been renamed since.
		return c, root, nil
	}
	if m.Subdir == "" {
		return c, dfs.RootInode, nil
	}
	info, err := c.Stat(ctx, "/"+strings.Trim(m.Subdir, "/"))
	if err == nil && !info.IsDir() {
		err = fmt.Errorf("%s is not a directory", m.Subdir)
	}
	if err != nil {
		return nil, 0, errors.Join(fmt.Errorf("subdir: %w", err), c.Close())
	}
	return c, info.Attr.Inode, nil
}

// retryConnect retries until it connects, or returns a nil client when ctx ends.
func (m *Args) retryConnect(ctx context.Context, where cli.Target, a *ActiveMount) (c *client.Client, root dfs.InodeID) {
	m.retry(ctx, a, a.dialErr, func() (err error) {
		c, root, err = m.connect(ctx, where, MountDialTimeout)
		return err
	})
	return c, root
}

// retry repeats a step until it succeeds or ctx ends, and reports whether it has succeeded. why is
// the error of an earlier attempt, or nil. Meanwhile programs that use the mount block. They get an
// error instead while a master denies this machine access, as another cluster at the same address
// does.
func (m *Args) retry(ctx context.Context, a *ActiveMount, why error, step func() error) bool {
	if why == nil {
		why = step()
	}
	pause := rpc.Backoff{First: time.Second, Last: 10 * time.Second}
	for told := error(nil); why != nil && ctx.Err() == nil; why = step() {
		a.trouble.Store(new(cli.Sentence(why)))
		if kind := dfserr.Sentinel(why); told == nil || kind != told {
			told = kind
			if errors.Is(why, dfserr.ErrNoAccess) {
				a.mount.Refuse(why)
				m.Opts.Logger.Warn("access to the cluster denied; requests on the mount fail", "dir", m.Dir, "error", why)
			} else {
				a.mount.Refuse(nil)
				m.Opts.Logger.Warn("cluster unreachable; requests on the mount block", "dir", m.Dir, "error", why)
			}
		}
		if pause.Wait(ctx) != nil {
			break
		}
	}
	a.trouble.Store(nil)
	return why == nil
}

// begin starts serving the mount with a connected client, and reports the result on a.begun.
func (m *Args) begin(ctx context.Context, a *ActiveMount, c *client.Client, root dfs.InodeID, where cli.Target) {
	a.c.Store(c)
	resume := func() error { return a.mount.Resume(ctx, c, root) }
	saveRoot(m.Opts.Worker, c, root)
	switch {
	case m.Opts.Worker == nil:
		a.mount.Begin(ctx, fusefs.SDK(c), root)
	case m.role() == mountguard.Standby && a.dialErr == nil:
		if err := resume(); err != nil {
			a.begun <- err
			return
		}
	case !m.retry(ctx, a, nil, resume):
		return
	}
	a.begun <- nil
	a.retrying.Go(func() {
		select {
		case <-c.Inodes().Fenced():
			close(a.fenced)
		case <-ctx.Done():
		}
	})
	if os.Geteuid() != 0 {
		return
	}
	// Other users share root's mount, so issue certificates to them.
	failed := func(err error) { m.Opts.Logger.Warn("cannot issue a certificate to a local user", "error", err) }
	var err error
	if a.close, err = join.ServeLogins(ctx, nil, where.RunDir, filepath.Join(join.ConfigDir(), "login"), where.Masters, failed); err != nil {
		m.Opts.Logger.Warn("cannot issue certificates to local users; they must run 'dfs login' to use the shell", "error", err)
	}
}

// MountSource returns the source that the mount table shows for a directory of a cluster, unless
// mount(8) has given another spelling.
func MountSource(masters []string, subdir string) string {
	return strings.Join(masters, ",") + ":/" + strings.Trim(subdir, "/")
}

// Detach unmounts, unless another process already has. It closes the client once the cluster has
// all write-back, or when the mount's timeout expires.
func (a *ActiveMount) Detach(ctx context.Context) error {
	a.stopRetrying()
	a.retrying.Wait()
	a.close()
	var err error
	select {
	case <-a.mount.Done():
		err = a.mount.Err()
	default:
		err = a.mount.Shutdown(ctx)
	}
	if c := a.c.Load(); c != nil {
		err = errors.Join(err, c.Shutdown(ctx))
	}
	return err
}

// A mount waits longer for an unavailable cluster than a command does, because programs on it do
// not retry. Mounting itself fails fast: the user learns within five seconds that no master
// answers.
const (
	MountDialTimeout = 4 * time.Second
	bgDialTimeout    = time.Second // after this, bg retries in the background
	mountOpTimeout   = 10 * time.Minute
	mountAckTimeout  = 5 * time.Second
)
