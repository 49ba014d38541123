package mount

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/syslog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/fusefs"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/wording"
)

// MountOptionHelp lists the options of -o with their help texts.
var MountOptionHelp = []struct{ Name, Usage string }{
	{"ro", "mount read-only"},
	{"allow_other", "let other users access the mount; this is the default when root mounts"},
	{"noallow_other", "restrict access to the user who mounted the file system"},
	{"default_permissions", "ignored: the kernel always checks permissions"},
	{"nonempty", "allow mounting over a directory that is not empty"},
	{"bg", "mount even if no master responds, and keep connecting in the background; programs that use the mount block until the cluster is reachable; recommended for /etc/fstab"},
	{"subdir=PATH", "mount this directory of the cluster instead of its root"},
	{"noatime", "do not update access times on reads; the default is relatime"},
	{"acl, noacl", "with acl, the default, programs can read and set POSIX ACLs, and the kernel enforces them; noacl speeds up access to other users' files and directories, and the masters still enforce ACLs"},
	{"local_locks", "keep file locks in the local kernel, where other mounts do not see them"},
	{"no_local_reads", "disable local (short-circuit) reads, and use sockets even for chunkservers on this machine"},
	{"rack=NAME", "set the rack of a machine that runs no chunkserver; reads and writes prefer chunkservers in that rack"},
	{"sync", "disable write-back of data, so that each write waits for the replicas; implies dirsync; by default, the mount waits at fsync, at close, and when another client accesses the file"},
	{"dirsync", "disable write-back of directory changes, so that each create, rename and remove is committed before it returns; by default, they are committed up to 100 ms later or at fsync"},
	{"close=MODE", "with sync, the default, a closed file survives the loss of this machine; with async, close does not wait for a new file, which speeds up builds and unpacking, but a mount that dies or is disconnected can lose files that were closed and not synced; async has no effect with the options sync and dirsync"},
	{"attr_timeout=TIME", "cache attributes and names for this long without revalidation, which delays changes from other clients by up to the same time; the default is 0"},
	{"max_readahead=SIZE", "set the kernel's maximum readahead, from 4k to 1g; the default is 16m"},
	{"max_inodes=N", "ask the kernel to evict unused inodes when it caches more than N, which limits the mount's memory use; the minimum is 1000 and the default is 500000"},
	{"http_listen=HOST:PORT", "serve Prometheus metrics (/metrics) and the health check (/healthz) on this address, without authentication"},
	{"uid=N, gid=N", "show all files as owned by this user or group id"},
	{"umask=MODE", "clear these octal bits in the permissions that the mount shows"},
	{"idmap", "allow ID-mapped mounts, which container runtimes use for user namespaces; only the kernel checks permissions, and the mount sends all requests as root; requires Linux 6.12 or later, root, and a machine whose token was created with --root"},
	{"noexec, nosuid, nodev", "disallow program execution, setuid and setgid bits, or device files, as in mount(8)"},
	{"masters=A;B", "set the addresses of the masters, separated by semicolons, for an fstab line whose source is \"dfs\""},
	{"log_file=FILE", "write the log of a background mount to this file instead of syslog"},
	{"log_level=LEVEL", "set the log level: off, error, warn, info, debug or trace; the default is warn"},
}

// Args is a parsed command line of `dfs mount`.
type Args struct {
	Masters           string // "" means the current cluster
	Subdir            string
	Dir               string
	Background        bool
	retryInBackground bool // bg
	sloppy            bool // ignore unknown options
	Opts              fusefs.Options
	allSockets        bool // no local reads
	syncNames         bool // dirsync
	rack              string
	HTTPListen        string
	logLevel          string
	logFile           string
}

// NewArgs returns the defaults of a mount.
func NewArgs() *Args {
	return &Args{logLevel: "warn", Opts: fusefs.Options{AllowOther: os.Geteuid() == 0, ACL: true}}
}

// MakeMountPoint creates dir, unless it exists or has a dead mount, and returns its absolute path.
func MakeMountPoint(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	if os.Geteuid() == 0 { // other users must be able to reach what root mounts
		if err := join.MakePublicDir(filepath.Dir(dir)); err != nil {
			return "", err
		}
	}
	if err := os.MkdirAll(dir, 0o755); err != nil && !fusefs.IsDead(err) && !errors.Is(err, os.ErrExist) {
		return "", err
	}
	return dir, nil
}

// IgnoredMountOptions are the fstab options that have no effect on dfs.
var IgnoredMountOptions = []string{
	"rw", "defaults", "_netdev", "auto", "noauto", "user", "users", "nouser", "owner", "group", "exec", "suid", "dev",
	"atime", "diratime", "nodiratime", "relatime", "norelatime", "strictatime", "nostrictatime", "lazytime", "nolazytime", "nofail",
	"default_permissions", "comment", "big_writes", "intr",
}

// minInodes is the lowest max_inodes.
const minInodes = 1000

// errUnknownOption marks an unknown option, which mount -s ignores.
var errUnknownOption = errors.New("unknown option")

// SetOptions reads the value of one -o.
func (m *Args) SetOptions(list string) error {
	for o := range strings.SplitSeq(list, ",") {
		name, value, hasValue := strings.Cut(o, "=")
		if err := m.setOption(name, value, hasValue); err != nil && !(m.sloppy && errors.Is(err, errUnknownOption)) {
			return &cli.UsageError{Text: fmt.Sprintf("mount: -o %s: %v", o, err)}
		}
	}
	return nil
}

func (m *Args) setOption(name, value string, hasValue bool) (err error) {
	number := func(base int) *uint32 {
		n, perr := strconv.ParseUint(value, base, 32)
		if perr != nil {
			err = fmt.Errorf("%q is not a number", value)
		}
		v := uint32(n)
		return &v
	}
	switch name {
	case "":
	case "remount":
		return errors.New("remounting is not supported; to change a mount, unmount it and mount it again")
	case "ro":
		m.Opts.ReadOnly = true
	case "allow_other":
		m.Opts.AllowOther = true
	case "noallow_other":
		m.Opts.AllowOther = false
	case "bg":
		m.retryInBackground = true
	case "idmap":
		m.Opts.Mapped = true
	case "noatime":
		m.Opts.NoAtime = true
	case "acl", "noacl":
		m.Opts.ACL = name == "acl"
	case "local_locks":
		m.Opts.LocalLocks = true
	case "no_local_reads":
		m.allSockets = true
	case "rack":
		m.rack = value
	case "sync", "async":
		m.Opts.Sync = name == "sync"
	case "dirsync":
		m.syncNames = true
	case "close":
		if value != "sync" && value != "async" {
			return errors.New("expected close=sync or close=async")
		}
		m.Opts.AsyncClose = value == "async"
	case "nonempty":
		m.Opts.NonEmpty = true
	case "noexec":
		m.Opts.NoExec = true
	case "nosuid":
		m.Opts.NoSetuid = true
	case "nodev":
		m.Opts.NoDevices = true
	case "subdir":
		m.Subdir = value
	case "masters":
		m.Masters = strings.ReplaceAll(value, ";", ",")
	case "log_file":
		m.logFile = value
	case "log_level":
		m.logLevel = value
	case "uid":
		m.Opts.Show.UID = number(10)
	case "gid":
		m.Opts.Show.GID = number(10)
	case "umask":
		m.Opts.Show.Umask = *number(8) & 0o777
	case "attr_timeout":
		if m.Opts.AttrTimeout, err = conf.ParseDuration(value); err != nil {
			seconds, perr := strconv.ParseFloat(value, 64)
			if perr != nil || seconds < 0 || seconds > 1e6 {
				return fmt.Errorf("%q is not a duration such as 1s or 200ms", value)
			}
			m.Opts.AttrTimeout, err = time.Duration(seconds*float64(time.Second)), nil
		}
	case "max_readahead":
		var size conf.Size
		if err := size.UnmarshalText([]byte(value)); err != nil {
			return err
		}
		if size < 4*dfs.KiB || size > dfs.GiB {
			return fmt.Errorf("%q: expected 4k to 1g", value)
		}
		m.Opts.MaxReadahead = uint32(size)
	case "max_inodes":
		if m.Opts.MaxInodes, err = strconv.Atoi(value); err != nil || m.Opts.MaxInodes < minInodes {
			return fmt.Errorf("%q: expected a number of at least %d", value, minInodes)
		}
	case "http_listen":
		m.HTTPListen, err = value, config.ListenRule(name, false)(value)
	default:
		if slices.Contains(IgnoredMountOptions, name) || strings.HasPrefix(name, "x-") {
			return nil
		}
		return fmt.Errorf("%w%s", errUnknownOption, nearestMountOption(name))
	}
	if hasValue && value == "" {
		return errors.New("this option needs a value")
	}
	return err
}

// nearestMountOption suggests a correction for an unknown option.
func nearestMountOption(name string) string {
	var known []string
	for _, o := range MountOptionHelp {
		for one := range strings.SplitSeq(o.Name, ", ") {
			one, _, _ = strings.Cut(one, "=")
			known = append(known, one)
		}
	}
	near := cli.Nearest(name, known)
	if len(near) == 0 {
		return " (see dfs mount --help)"
	}
	return "; did you mean " + near[0] + "?"
}

// SetSource reads MASTERS[:/subdir], dfs://MASTERS/subdir, or none (for fstab: "dfs", "none").
func (m *Args) SetSource(s string) {
	if rest, ok := strings.CutPrefix(s, cli.Scheme); ok {
		host, path, found := strings.Cut(rest, "/")
		m.Masters = host
		if found && path != "" {
			m.Subdir = "/" + path
		}
		return
	}
	if masters, path, found := strings.Cut(s, ":/"); found {
		m.Masters = masters
		if path != "" {
			m.Subdir = "/" + path
		}
		return
	}
	if s != "dfs" && s != "none" {
		m.Masters = s
	}
}

// Description is the help of `dfs mount`, without the list of options.
const Description = `Mount the cluster on DIR, through FUSE. MASTERS is a comma-separated list of host:port, and defaults to the current cluster. Append :/DIR to mount only that directory of the cluster.

Examples:
  dfs mount -d /mnt/dfs
  dfs mount -d -o ro 192.0.2.1:7400:/datasets /mnt/datasets`

// Command returns `dfs mount`.
func Command(env *cli.Env) *cobra.Command {
	m := NewArgs()
	var list []string
	long := Description + "\n\nOptions of -o, separated by commas:\n"
	for _, o := range MountOptionHelp {
		long += fmt.Sprintf("  %-22s %s\n", o.Name, o.Usage)
	}
	c := &cobra.Command{
		Use: "mount [-d] [-o OPTIONS] [MASTERS[:/DIR]] DIR", Short: "Mount the cluster as a file system", Long: long, Args: cobra.RangeArgs(1, 2),
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, o := range list {
				if err := m.SetOptions(o); err != nil {
					return err
				}
			}
			if len(args) == 2 {
				m.SetSource(args[0])
			}
			m.Dir = args[len(args)-1]
			return m.run(cmd.Context(), env)
		},
	}
	c.Flags().StringArrayVarP(&list, "options", "o", nil, "mount options, separated by commas")
	c.Flags().BoolVarP(&m.Background, "daemon", "d", false, "run in the background, and return once the mount is ready")
	c.Flags().StringVar(&m.logLevel, "log-level", m.logLevel, "log level: error, warn, info, debug or trace")
	c.Flags().StringVar(&m.logFile, "log-file", "", "file to which a background mount logs instead of syslog")
	return c
}

// UmountCommand returns `dfs umount`.
func UmountCommand(env *cli.Env) *cobra.Command {
	var lazy bool
	c := &cobra.Command{
		Use: "umount [-f] DIR", Aliases: []string{"unmount"}, Short: "Unmount a dfs file system",
		Long: `Write all pending changes to the cluster, and then unmount DIR.

If masters or chunkservers are unreachable, the command waits and prints what is still pending. If you interrupt it, DIR stays mounted. With -f it does not wait, and neither does umount(8): the mount's process then keeps running until it has written all changes.

If a mount with close=async has lost closed files, the command unmounts it, prints their number, and fails.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var last mountStatus
			if !lazy {
				var err error
				if last, err = awaitWriteBack(cmd.Context(), env, args[0]); err != nil {
					return err
				}
			}
			err := fusefs.Unmount(args[0], lazy)
			if fusefs.IsBusy(err) {
				return fmt.Errorf("%w; programs are using the mount (list them with: fuser -vm %s); use -f to detach it anyway", err, wording.Quote(args[0]))
			}
			if fusefs.IsNotMounted(err) {
				return fmt.Errorf("%s: nothing is mounted there", args[0])
			}
			if err == nil && last.LostFiles > 0 {
				return fmt.Errorf("%s is unmounted, but %d of the files that were closed on it are lost or incomplete (the mount's log lists them)", args[0], last.LostFiles)
			}
			return err
		},
	}
	c.Flags().BoolVarP(&lazy, "force", "f", false, "do not wait, and detach the mount even if it is busy; it ends when the last program stops using it")
	return c
}

// mountStatus is the status that a mount reports through fusefs.Status. Mounts and commands of
// different releases exchange it, so fields may only be added.
type mountStatus struct {
	Pending string `json:"pending"` // write-back that the cluster does not have yet; empty if none
	Lost    int    `json:"lost"`    // the number of directories in which write-back changes were lost

	LostFiles int `json:"lost_files,omitempty"` // the number of closed files that were lost, with close=async
}

// status implements fusefs.Options.Status.
func (a *ActiveMount) status() []byte {
	var s mountStatus
	if c := a.c.Load(); c != nil {
		p := c.Inodes().Pending()
		s.Lost, s.LostFiles = p.Lost, p.LostFiles
		if !p.None() {
			s.Pending = p.String()
		}
	}
	b, err := json.Marshal(s)
	if err != nil {
		return nil
	}
	return b
}

const (
	pendingPollInterval   = 20 * time.Millisecond // between two status queries
	pendingReportDelay    = time.Second           // before the first message about the wait
	pendingReportInterval = 10 * time.Second      // between later messages
)

// awaitWriteBack waits until the mount on dir has sent all its write-back to the cluster, and
// returns its last status. It returns at once if the status query fails. Such a mount is dead, is
// not a dfs mount, or is of an earlier release, which waits before it rejects the query.
func awaitWriteBack(ctx context.Context, env *cli.Env, dir string) (last mountStatus, _ error) {
	type answer struct {
		mountStatus
		err error
	}
	ask := func() (a answer, err error) {
		got := make(chan answer, 1)
		go func() { // a mount of an earlier release may block on a master
			var a answer
			b, err := fusefs.Status(dir)
			if a.err = err; err == nil {
				a.err = json.Unmarshal(b, &a.mountStatus)
			}
			got <- a
		}()
		select {
		case a = <-got:
			return a, nil
		case <-ctx.Done():
			return a, fmt.Errorf("%w; %s is still mounted", context.Cause(ctx), dir)
		}
	}
	first, err := ask()
	if err != nil || first.err != nil {
		return last, err
	}
	tick := time.NewTicker(pendingPollInterval)
	defer tick.Stop()
	sayAt := time.Now().Add(pendingReportDelay)
	for now := first; now.err == nil; {
		last = now.mountStatus
		if now.Lost > first.Lost {
			return last, fmt.Errorf("%s: some write-back directory changes failed and are lost (the mount's log lists them); %s is still mounted", dir, dir)
		}
		if now.Pending == "" {
			return last, nil
		}
		if time.Now().After(sayAt) {
			sayAt = time.Now().Add(pendingReportInterval)
			fmt.Fprintf(env.Err, "%s: waiting until the cluster has %s\n", dir, now.Pending)
		}
		select {
		case <-tick.C:
		case <-ctx.Done(): // ask returns the error
		}
		if now, err = ask(); err != nil {
			return last, err
		}
	}
	return last, nil
}

// readyVariable is the environment variable that gives a background mount the descriptor on which
// it reports whether mounting succeeded.
const readyVariable = "DFS_MOUNT_READY"

func (m *Args) run(ctx context.Context, env *cli.Env) error {
	daemon.TuneMountRuntime(ctx, env)
	if env.Getenv(readyVariable) != "" {
		return m.serveDaemon(ctx, env)
	}
	where, err := m.cluster(env)
	if err != nil {
		return err
	}
	env.AnnounceCluster(ctx, where)
	if m.Background {
		return m.spawn(ctx, env)
	}
	return m.serve(ctx, env, env.Err, func(notice string) {
		fmt.Fprintf(env.Err, "%s%s is mounted; press Ctrl-C to unmount it\n", notice, m.Dir)
	})
}

// cluster returns the cluster to mount.
func (m *Args) cluster(env *cli.Env) (cli.Target, error) {
	if m.Masters == "" {
		return cli.FindCluster(env, cli.Options{}, nil)
	}
	if _, err := cli.ParseMasters(m.Masters); err != nil {
		return cli.Target{}, &cli.UsageError{Text: "mount: " + err.Error()}
	}
	where, err := cli.FindCluster(env, cli.Options{"masters": m.Masters}, nil)
	where.Source = "the mount's source" // fstab's term
	return where, err
}

// serve mounts the cluster and calls ready with a notice for the user, which may be empty. It
// returns after an external unmount, or unmounts and returns when ctx ends.
func (m *Args) serve(ctx context.Context, env *cli.Env, logTo io.Writer, ready func(notice string)) (err error) {
	level, err := cli.LogLevel(m.logLevel)
	if err != nil {
		return &cli.UsageError{Text: "mount: " + err.Error()}
	}
	m.Opts.Logger = hclog.New(&hclog.LoggerOptions{Name: "mount", Level: level, Output: logTo})
	where, err := m.cluster(env)
	if err != nil {
		return err
	}
	var watched mountMetrics
	if m.HTTPListen != "" {
		address, stop, err := daemon.MetricsEndpoint(m.HTTPListen, mountPrefix, env.Version, &watched).Start(ctx, m.Opts.Logger)
		if err != nil {
			return err
		}
		defer stop()
		m.Opts.Logger.Info("serving HTTP", "for", "http_listen", "address", address)
	}
	a, err := m.Attach(ctx, where)
	if err != nil {
		return err
	}
	watched.mount.Store(a.mount)
	notice := ""
	if a.dialErr != nil {
		notice = fmt.Sprintf("%v; programs that use %s will block until the cluster is reachable\n", a.dialErr, m.Dir)
	}
	ready(notice)
	select {
	case <-a.mount.Done():
	case <-ctx.Done():
	}
	return a.Detach(context.WithoutCancel(ctx))
}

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
		AckTimeout: mountAckTimeout, NoLocalReads: m.allSockets, Rack: m.rack, SyncNames: m.syncNames || m.Opts.Sync,
		AsyncClose: m.Opts.AsyncClose,
	})
	if err != nil {
		return nil, 0, where.DialError(err)
	}
	if m.Opts.Mapped && c.CountsAs(client.Caller{}).UID != 0 {
		return nil, 0, errors.Join(errors.New("idmap: this machine has no root access to the cluster; log in with a token that was created with --root"), c.Close())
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

// spawn reruns this command line in a background process, and returns when that process reports
// that it serves.
func (m *Args) spawn(ctx context.Context, env *cli.Env) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	cmd := exec.Command(self, os.Args[1:]...) //nolint:noctx // it outlives this command
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), readyVariable+"=3")
	cmd.ExtraFiles = []*os.File{w}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return errors.Join(err, w.Close())
	}
	if err := w.Close(); err != nil {
		return err
	}
	told := make(chan string, 1)
	go func() {
		b, _ := io.ReadAll(r) // a read error only shortens the text
		told <- string(b)
	}()
	select {
	case text := <-told:
		notice, serves := strings.CutPrefix(text, readyText)
		switch {
		case serves:
			cli.PrintWrapped(env.Err, "%s", notice)
			return nil
		case text == "":
			return fmt.Errorf("the background process exited before mounting: %w", cmd.Wait())
		}
		_ = cmd.Wait() // text holds the reason
		return errors.New(text)
	case <-ctx.Done():
		return errors.Join(context.Cause(ctx), cmd.Process.Signal(syscall.SIGTERM))
	}
}

// readyText begins the report of a background mount that serves. The rest is a notice for the user.
const readyText = "ready\n"

// serveDaemon is the background process.
func (m *Args) serveDaemon(ctx context.Context, env *cli.Env) error {
	fd, err := strconv.Atoi(env.Getenv(readyVariable))
	if err != nil {
		return fmt.Errorf("%s: %w", readyVariable, err)
	}
	tell := os.NewFile(uintptr(fd), "ready")
	syscall.CloseOnExec(fd)
	logTo := systemLog()
	if m.logFile != "" {
		f, err := os.OpenFile(m.logFile, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
		if err != nil {
			fmt.Fprint(tell, cli.Sentence(err))
			return err
		}
		defer f.Close()
		logTo = f
	}
	serving := false
	err = m.serve(ctx, env, logTo, func(notice string) {
		serving = true
		fmt.Fprint(tell, readyText, notice)
		tell.Close() // the report is complete
	})
	if !serving && err != nil {
		fmt.Fprint(tell, cli.Sentence(err))
	}
	return err
}

// systemLog returns syslog, where a background mount logs if it has no log file: after umount(8)
// has returned, the mount has no other way to report anything. Without syslog the messages are
// discarded.
func systemLog() io.Writer {
	w, err := syslog.New(syslog.LOG_DAEMON|syslog.LOG_WARNING, "dfs-mount")
	if err != nil {
		return io.Discard
	}
	return w
}

// AsMountHelper checks whether the binary was started as mount(8)'s helper for fstab or as a
// mount's guard, and if so runs that program.
//
// interruptible installs the signal handlers, which only a mount that runs in this process needs.
func AsMountHelper(env *cli.Env, args []string, interruptible func(context.Context) (context.Context, func())) (code int, ok bool) {
	fail := func(err error) (int, bool) {
		if err != nil {
			cli.PrintWrapped(env.Err, "%s: %v\n", filepath.Base(args[0]), err)
			return cli.ExitFailed, true
		}
		return cli.ExitDone, true
	}
	switch filepath.Base(args[0]) {
	case fusefs.GuardName:
		return fail(fusefs.Guard())
	case "mount.dfs", "mount.fuse.dfs":
		m, err := ParseMountHelper(args[1:])
		if err != nil || m == nil {
			return fail(err)
		}
		ctx, stop := interruptible(context.Background())
		defer stop()
		return fail(m.run(ctx, env))
	}
	return 0, false
}

// ParseMountHelper parses the arguments from mount(8): SOURCE DIR [-sfnv] [-N NAMESPACE] [-t TYPE]
// [-o OPTIONS]. With -f (fake) there is nothing to do, and it returns nil.
func ParseMountHelper(args []string) (*Args, error) {
	m := NewArgs()
	m.Background = true
	var operands, lists []string
	fake := false
	for i := 0; i < len(args); i++ {
		switch a := args[i]; {
		case a == "-o" && i+1 < len(args):
			i++
			lists = append(lists, args[i])
		case (a == "-N" || a == "-t") && i+1 < len(args):
			i++
		case strings.HasPrefix(a, "-"):
			fake = fake || strings.Contains(a, "f")
			m.sloppy = m.sloppy || strings.Contains(a, "s")
		default:
			operands = append(operands, a)
		}
	}
	for _, list := range lists {
		if err := m.SetOptions(list); err != nil {
			return nil, err
		}
	}
	if len(operands) != 2 {
		return nil, fmt.Errorf("expected SOURCE and DIR, got %q", operands)
	}
	if fake {
		return nil, nil
	}
	m.SetSource(operands[0])
	m.Dir = operands[1]
	return m, nil
}
