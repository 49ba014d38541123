package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"dfs/chunkserver"
	"dfs/chunkserver/store"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/volume"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/hosts"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/master"
)

// Server is a master, a chunkserver or a gateway of this process.
type Server interface {
	Start(ctx context.Context) error
	Addr() string
	Close() error
	// Wait returns nil when ctx ends, or the error that has stopped the server.
	Wait(ctx context.Context) error
}

// MasterServer is the Server of a master.
type MasterServer struct {
	*master.Master
	backupDir string // "" disables backups
}

// Start starts the master and its backups.
func (m MasterServer) Start(ctx context.Context) error {
	if err := m.Master.Start(ctx); vfs.IsReadOnly(err) && !errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; %s", err, vfs.ReadOnlyHint)
	} else if err != nil {
		return err
	}
	if m.backupDir != "" {
		m.KeepBackups(m.backupDir)
	}
	return nil
}

// Wait implements Server.
func (m MasterServer) Wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-m.Failed():
		return m.Err()
	}
}

// chunkServer owns its data directories.
type chunkServer struct {
	*chunkserver.Server
	dirs   *dataDirs
	member *join.Membership // nil without a certificate
	log    hclog.Logger

	started bool               // Start has succeeded
	cancel  context.CancelFunc // stops certificate renewal
	renewal sync.WaitGroup
}

// Start starts the server and a goroutine that renews its certificate.
func (s *chunkServer) Start(ctx context.Context) error {
	err := s.Server.Start(ctx)
	if s.started = err == nil; err != nil || s.member == nil {
		return err
	}
	ctx, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	s.member.Through = s.Masters // the addresses in the certificate's file date from the join
	s.renewal.Go(func() {
		s.member.Keep(ctx, nil, rand.Float64(), func(err error) { s.log.Warn("cannot renew the certificate", "error", err) })
	})
	return nil
}

func (s *chunkServer) Wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case err := <-s.Failed():
		return err
	}
}

// Close stops the server and releases its directories.
func (s *chunkServer) Close() error {
	if s.cancel != nil {
		s.cancel()
		s.renewal.Wait()
	}
	return errors.Join(s.Server.Close(), s.dirs.Close())
}

// Logger returns a daemon's logger, which writes to standard error.
func Logger(env *cli.Env, name string, s config.LogSettings) (hclog.Logger, error) {
	level, err := cli.LogLevel(s.LogLevel)
	if err != nil {
		return nil, err
	}
	asJSON := false
	switch s.LogFormat {
	case "json":
		asJSON = true
	case "text":
	case "auto":
		asJSON = !env.ErrIsTerminal
	default:
		return nil, fmt.Errorf("invalid log format %q: expected text, json or auto", s.LogFormat)
	}
	log := hclog.New(&hclog.LoggerOptions{Name: name, Level: level, Output: env.Err, JSONFormat: asJSON})
	if asJSON {
		log = hexIDs{log}
	}
	return log, nil
}

// MasterCommand returns `dfs master`.
func MasterCommand(env *cli.Env) *cobra.Command {
	settings := config.DefaultMaster()
	l := config.NewLayered("master", settings)
	c := &cobra.Command{
		Use: "master", Short: "Run a master, which stores the metadata and places replicas", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := l.Load(cmd.Flags(), env.Lookup); err != nil {
				return err
			}
			log, err := Logger(env, "master", settings.LogSettings)
			if err != nil {
				return err
			}
			if settings.Listen, err = choosePort(cmd.Context(), log, settings.Listen, l.Origin["listen"] == "default"); err != nil {
				return err
			}
			machine := Memory()
			*settings = sizeMaster(*settings, l.Origin, machine)
			logMemory(log, settings, machine)
			raiseGCPercent(env)
			raiseMaxProcs(env)
			relaxTimers()
			limitMemory(cmd.Context(), env, settings.MemoryLimit)
			limitProcs(env)
			settings.Configured, settings.Existing = l.ClusterSettings(), l.DirFromInit()
			m, err := NewMaster(env, settings, log)
			if err != nil {
				return err
			}
			return serveWith(cmd.Context(), m, env.Version, log,
				pprofEndpoint(settings.Pprof, settings.TLSDir != ""), MetricsEndpoint(settings.HTTPListen, "dfs_master_", env.Version, m.(MasterServer)))
		},
	}
	l.AddFlags(c.Flags())
	return c
}

// NewMaster constructs a master, and does not start it.
func NewMaster(env *cli.Env, s *config.Master, log hclog.Logger) (Server, error) {
	network, err := networkOf(s.Listen, s.TLSDir, s.Insecure, log)
	if err != nil {
		return nil, err
	}
	cluster := uint64(0)
	if s.Cluster != "" {
		if cluster, err = strconv.ParseUint(s.Cluster, 16, 64); err != nil {
			return nil, fmt.Errorf("cluster is %q: expected the cluster id that 'dfs admin report --json' prints", s.Cluster)
		}
	}
	var others []string
	if len(s.Masters) > 0 {
		if others, err = cli.ParseMasters(strings.Join(s.Masters, ",")); err != nil {
			return nil, fmt.Errorf("masters: %w", err)
		}
	}
	deployment, err := config.ParseDeployment(s.Deployment)
	if err != nil {
		return nil, err
	}
	record, err := volume.LoadRecord(s.TLSDir, "master")
	if err != nil {
		return nil, err
	}
	disks := masterDirs{s, record, log}
	dirs, err := disks.check()
	if err != nil {
		return nil, err
	}
	m, err := master.New(master.Config{
		Masters: others, Deployment: deployment, Dir: s.Dir, ClusterID: dfs.ClusterID(cluster),
		Existing: s.Existing || cluster != 0, Listen: s.Listen, Network: network, KeyDir: s.TLSDir,
		Insecure: s.Insecure == "on", AuditLog: s.AuditLog, Configured: s.Configured, Directories: dirs, CheckBackupDir: disks.use,
		CacheBytes: int64(s.CacheSize), HeapBytes: int64(s.HeapBudget),
		UID: env.IDs.UID, GID: env.IDs.GID, Software: env.Version, BootID: vfs.BootID(), Logger: log,
	})
	if err != nil {
		return nil, err
	}
	return MasterServer{m, s.BackupDir}, nil
}

// ChunkserverCommand returns `dfs chunkserver`.
func ChunkserverCommand(env *cli.Env) *cobra.Command {
	settings := config.DefaultChunkserver()
	l := config.NewLayered("chunkserver", settings)
	c := &cobra.Command{
		Use: "chunkserver", Short: "Run a chunkserver, which stores file data", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := l.Load(cmd.Flags(), env.Lookup); err != nil {
				return err
			}
			log, err := Logger(env, "chunkserver", settings.LogSettings)
			if err != nil {
				return err
			}
			if settings.Listen, err = choosePort(cmd.Context(), log, settings.Listen, l.Origin["listen"] == "default"); err != nil {
				return err
			}
			adaptGCPercent(cmd.Context(), env)
			FitRuntime(cmd.Context(), env, 0)
			return restartForDisks(cmd.Context(), log, func(ctx context.Context, without []string, returned returnFunc) (bool, error) {
				s, err := newChunkserver(env, settings, log, without, returned)
				if err != nil {
					return false, err
				}
				err = serveWith(ctx, s, env.Version, log,
					pprofEndpoint(settings.Pprof, settings.TLSDir != ""), MetricsEndpoint(settings.HTTPListen, "dfs_chunkserver_", env.Version, s.(*chunkServer)))
				return s.(*chunkServer).started, err
			})
		},
	}
	l.AddFlags(c.Flags())
	return c
}

// NewChunkserver constructs the server. Its Start opens the data directories, and creates missing
// ones.
func NewChunkserver(env *cli.Env, s *config.Chunkserver, log hclog.Logger) (Server, error) {
	return newChunkserver(env, s, log, nil, nil)
}

// certificateOverdue is how long a chunkserver waits for its tls_dir before it logs a warning.
const certificateOverdue = 10 * time.Second

func newChunkserver(env *cli.Env, s *config.Chunkserver, log hclog.Logger, without []string, disksReturned returnFunc) (Server, error) {
	network, err := networkOf(s.Listen, s.TLSDir, s.Insecure, log)
	if err != nil {
		return nil, err
	}
	masters, err := cli.ParseMasters(strings.Join(s.Masters, ","))
	if err != nil {
		return nil, fmt.Errorf("masters: %w", err)
	}
	deployment, err := config.ParseDeployment(s.Deployment)
	if err != nil {
		return nil, err
	}
	var member *join.Membership
	var identity *auth.Holder
	if s.TLSDir != "" {
		defer time.AfterFunc(certificateOverdue, func() {
			log.Warn("the start waits for the certificate; the disk of tls_dir may hang", "tls_dir", s.TLSDir)
		}).Stop()
		if member, err = join.Load(filepath.Join(s.TLSDir, config.ChunkserverFile)); errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("cannot load the chunkserver's certificate: %w. If its disk is not mounted, mount it; otherwise run 'dfs join --keep-config' to get a certificate", err)
		} else if err != nil {
			return nil, fmt.Errorf("cannot load the chunkserver's certificate: %w; run 'dfs join --keep-config' to get a new one", err)
		}
		identity = member.Holder
	}
	socket, err := localSocket(s.LocalReads, s.Dirs)
	if err != nil {
		return nil, err
	}
	record, err := volume.LoadRecord(s.TLSDir, "chunkserver")
	if err != nil {
		return nil, err
	}
	dirs := &dataDirs{
		calls: callsPerDisk(maxThreads(os.DirFS("/")), len(s.Dirs)), without: without, record: record, encryption: s.EncryptionSettings, log: log,
	}
	giveUp := func(err error) (Server, error) { return nil, errors.Join(err, dirs.Close()) }
	var spare vfs.FS
	known := masters
	if s.TLSDir != "" {
		d, err := vfs.OS(s.TLSDir)
		if err != nil {
			return giveUp(fmt.Errorf("tls_dir: %w", err))
		}
		dirs.keep(d)
		spare = d
		known = rpc.Addresses(masters, chunkserver.SavedMasters(d, deployment))
	}
	advertise, err := AdvertisedAddr(s.Advertise, s.Listen, known...)
	if err != nil {
		return giveUp(err)
	}
	if !cli.IsLocalAddr(advertise) {
		log.Warn("advertised address does not belong to this machine and may be unreachable; check the advertise setting", "advertise", advertise)
	}
	var disks []store.Disk
	for _, dir := range s.Dirs {
		disks = append(disks, store.Disk{Name: dir})
	}
	c, err := chunkserver.New(chunkserver.Config{
		Spare: spare, DataConns: rpc.DefaultLanes(), MaxOpen: maxOpenLogs(), Memory: int64(Memory()),
		OpenDisk: dirs.open, DisksReturned: dirs.announceTo(disksReturned),
		Machine: cmp.Or(s.Machine, vfs.BootID()), LateDisks: dirs.lateDisks, Directories: keyDirs(s.TLSDir, s.EncryptionSettings, log),
		Disks: disks, Listen: s.Listen, Advertise: advertise, Network: network, Identity: identity,
		Insecure: s.Insecure == "on", Masters: masters, Deployment: deployment, Rack: s.Rack, Class: s.Class, Reserve: int64(s.Reserve),
		LocalSocket: socket, ScrubInterval: s.ScrubInterval, ScrubRate: int64(s.ScrubRate), PackAfter: cmp.Or(s.PackAfter, -1), Software: env.Version, Logger: log,
	})
	if err != nil {
		return giveUp(err)
	}
	return &chunkServer{Server: c, dirs: dirs, member: member, log: log}, nil
}

// networkOf returns the network on which a daemon listens and dials.
func networkOf(listen, tlsDir, insecure string, log hclog.Logger) (rpc.Network, error) {
	if tlsDir == "" {
		return rpc.ServerTCP(false, log), rpc.CheckListenAddr(listen)
	}
	if insecure == "on" {
		if err := rpc.CheckListenAddr(listen); err != nil {
			return nil, fmt.Errorf("insecure is on: %w", err)
		}
	}
	return rpc.ServerTCP(true, log), nil
}

// localSocket returns the socket on which a chunkserver passes replica log descriptors to local
// readers, or "" if local reads are off.
func localSocket(localReads string, dirs []string) (string, error) {
	if localReads == "off" || len(dirs) == 0 {
		return "", nil
	}
	abs, err := filepath.Abs(dirs[0])
	if err != nil {
		return "", fmt.Errorf("data directory: %w", err)
	}
	return filepath.Join(abs, "read.sock"), nil
}

// Serve runs a server until the context is cancelled, or until it fails by itself.
func Serve(ctx context.Context, s Server, version string, log hclog.Logger) error {
	if err := s.Start(ctx); err != nil {
		if closeErr := s.Close(); closeErr != nil {
			log.Debug("cannot close the server after a failed start", "error", closeErr)
		}
		if cli.Interrupted(ctx) {
			return nil
		}
		return err
	}
	log.Info("serving", "address", s.Addr(), "version", version, "pid", os.Getpid())
	defer WatchDescriptors(ctx, log)()
	err := s.Wait(ctx)
	if err != nil {
		log.Error("stopping because of a failure", "error", err)
	} else {
		log.Info("stopping")
	}
	switch closeErr := s.Close(); {
	case closeErr != nil:
		log.Error("shutdown was not clean; the next start will recover", "error", closeErr)
		if err == nil {
			err = closeErr
		}
	case err == nil:
		log.Info("stopped")
	}
	if err != nil && !cli.Interrupted(ctx) && log.IsError() {
		return errors.Join(&cli.ExitError{Code: cli.ExitFailed}, err) // the error is already in the log
	}
	return err
}

// portTries is the number of ports that NextFreePort tries.
const portTries = 200

// choosePort returns address if its port is free. Otherwise, with mayMove, it picks the next free
// port and logs a warning; without mayMove it returns an error.
func choosePort(ctx context.Context, log hclog.Logger, address string, mayMove bool) (string, error) {
	if !mayMove {
		if err := PortFree(ctx, address); err != nil {
			return "", fmt.Errorf("cannot listen on %s: %w; choose another address with --listen", address, err)
		}
		return address, nil
	}
	chosen, err := NextFreePort(ctx, address, nil)
	if err == nil && chosen != address {
		log.Warn("port is in use; using the next free port", "wanted", address, "using", chosen)
	}
	return chosen, err
}

// NextFreePort returns the first free port at or above address. It skips the addresses in avoid,
// which are reserved for other servers.
func NextFreePort(ctx context.Context, address string, avoid map[string]bool) (string, error) {
	host, portText, err := net.SplitHostPort(address)
	if err != nil {
		return "", fmt.Errorf("invalid listen address %q: expected host:port", address)
	}
	port, err := strconv.Atoi(portText)
	if err != nil || port < 0 || port > 65535 {
		return "", fmt.Errorf("invalid listen address %q: expected host:port", address)
	}
	if port == 0 {
		return address, nil
	}
	for p := port; p < min(port+portTries, 65536); p++ {
		candidate := net.JoinHostPort(host, strconv.Itoa(p))
		if !avoid[candidate] && PortFree(ctx, candidate) == nil {
			return candidate, nil
		}
	}
	return "", fmt.Errorf("no free port at or above %s", address)
}

// portsSocket is a Linux abstract socket that serves as a lock. Like a port, it exists once per
// network namespace, and the kernel frees it when its process exits.
const portsSocket = "@dfs-ports"

// LockPorts waits until no other command on this machine is between choosing ports and listening on
// them. It calls say if the wait is long.
func LockPorts(ctx context.Context, say func(format string, args ...any)) (release func(), err error) {
	var lc net.ListenConfig
	var l net.Listener
	err = RetryWhileBusy(ctx, dfserr.IsAddressInUse, func() (err error) {
		l, err = lc.Listen(ctx, "unix", portsSocket)
		return err
	}, func() { say("waiting for another cluster on this machine to start") })
	if err != nil {
		return nil, fmt.Errorf("cannot reserve ports: %w", opCause(err))
	}
	return func() { l.Close() }, nil // the socket has no connections
}

// RetryWhileBusy calls take until it succeeds, or fails with an error for which taken is false. It
// calls tell once if the wait exceeds a second.
func RetryWhileBusy(ctx context.Context, taken func(error) bool, take func() error, tell func()) error {
	tick := time.NewTicker(cli.ReadyPoll)
	defer tick.Stop()
	for begin, told := time.Now(), false; ; {
		err := take()
		if err == nil || !taken(err) {
			return err
		}
		if !told && time.Since(begin) > time.Second {
			told = true
			tell()
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// PortFree returns nil if it can listen on address.
func PortFree(ctx context.Context, address string) error {
	var lc net.ListenConfig
	l, err := hosts.Try(ctx, lc.Listen, "tcp", address)
	if err != nil {
		return cli.Cause(opCause(err))
	}
	return l.Close()
}

// opCause unwraps a net.OpError.
func opCause(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err
	}
	return err
}

// EmptyOrMarked reports whether dir is missing, is empty, or has an entry named mark.
func EmptyOrMarked(dir, mark string) (bool, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	for _, e := range entries {
		if e.Name() == mark {
			return true, nil
		}
	}
	return len(entries) == 0, nil
}
