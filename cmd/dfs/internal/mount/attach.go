package mount

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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
	"dfs/internal/rpc"
)

// ActiveMount is a running mount with its own connection to the cluster.
type ActiveMount struct {
	mount   *fusefs.Mount
	dialErr error                         // the error of the first attempt to connect; nil if it succeeded
	c       atomic.Pointer[client.Client] // nil until connected
	close   func()                        // stops issuing certificates to local users; set with c

	stopRetrying context.CancelFunc
	retrying     sync.WaitGroup
}

// Attach mounts the cluster. When it fails, nothing is left mounted.
func (m *Args) Attach(ctx context.Context, where cli.Target) (*ActiveMount, error) {
	if show := m.Opts.Show; m.Opts.Mapped && (os.Geteuid() != 0 || m.retryInBackground || show.UID != nil || show.GID != nil || show.Umask != 0) {
		return nil, &cli.UsageError{Text: "mount: -o idmap requires root, and cannot be combined with bg, uid, gid or umask, because the kernel needs the real owners and permissions"}
	}
	if err := m.checkExport(); err != nil {
		return nil, err
	}
	timeout := MountDialTimeout
	if m.retryInBackground {
		timeout = bgDialTimeout
	}
	c, root, err := m.connect(ctx, where, timeout)
	if err != nil && !(m.retryInBackground && dfserr.ClassOf(err) == dfserr.Backoff) {
		return nil, err
	}
	m.Opts.ReadOnly = m.Opts.ReadOnly || c != nil && c.ReadOnly() // otherwise the master would refuse each change
	a := &ActiveMount{dialErr: err, close: func() {}}
	m.Opts.Source, m.Opts.Status = MountSource(where.Masters, m.Subdir), a.status
	if a.mount, err = fusefs.Hold(ctx, m.Dir, m.Opts); err != nil {
		if c != nil {
			err = errors.Join(err, c.Close())
		}
		return nil, err
	}
	if c != nil {
		m.begin(ctx, a, c, root, where)
	}
	ctx, a.stopRetrying = context.WithCancel(context.WithoutCancel(ctx))
	if c == nil {
		a.retrying.Go(func() {
			if c, root := m.retryConnect(ctx, where, a); c != nil {
				m.begin(ctx, a, c, root, where)
			}
		})
	}
	return a, nil
}

// connect dials the cluster and resolves the directory to mount.
func (m *Args) connect(ctx context.Context, where cli.Target, timeout time.Duration) (*client.Client, dfs.InodeID, error) {
	c, err := client.Dial(ctx, client.Config{
		CacheNames: true,
		Masters:    where.Masters, Logger: m.Opts.Logger, Caller: &client.Caller{}, DialTimeout: timeout, OpTimeout: mountOpTimeout,
		AckTimeout: mountAckTimeout, NoLocalReads: m.allSockets, Rack: m.rack, SyncNames: m.syncNames || m.Opts.Sync || m.Opts.Export,
		AsyncClose: m.Opts.AsyncClose,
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

// retryConnect retries until it connects, or returns a nil client when ctx ends. Meanwhile programs
// that use the mount block. They get an error instead while a master denies this machine access, as
// another cluster at the same address does.
func (m *Args) retryConnect(ctx context.Context, where cli.Target, a *ActiveMount) (*client.Client, dfs.InodeID) {
	pause, why := rpc.Backoff{First: time.Second, Last: 10 * time.Second}, a.dialErr
	for told := error(nil); ctx.Err() == nil; {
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
		c, root, err := m.connect(ctx, where, MountDialTimeout)
		if err == nil {
			return c, root
		}
		why = err
	}
	return nil, 0
}

// begin starts serving the mount with a connected client.
func (m *Args) begin(ctx context.Context, a *ActiveMount, c *client.Client, root dfs.InodeID, where cli.Target) {
	a.c.Store(c)
	a.mount.Begin(ctx, fusefs.SDK(c), root)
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

// MountSource returns the source that the mount table shows for a directory of a cluster.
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
