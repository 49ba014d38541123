package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/cmd/dfs/internal/mount"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/vfs"
	"dfs/internal/wording"
)

// MiniServers is the number of chunkservers that `dfs mini` runs: one per replica.
const MiniServers = dfs.DefaultReplication

// miniMark is the file that marks a directory as mini's, so that --reset wipes no other directory.
const miniMark = "dfs-mini.lock"

// MiniBanner is what `dfs mini --json` prints.
type MiniBanner struct {
	Version      string        `json:"version"`
	Masters      []string      `json:"masters"`
	Chunkservers []string      `json:"chunkservers"`
	Gateway      string        `json:"gateway"`
	Replication  int           `json:"replication"`
	DataDir      string        `json:"data_dir"`
	FreeBytes    int64         `json:"free_bytes"`
	ReadyMS      int64         `json:"ready_ms"`
	Mount        string        `json:"mount,omitempty"`
	S3           *cli.S3Access `json:"s3,omitempty"`
}

// MiniCommand returns `dfs mini`.
func MiniCommand(env *cli.Env) *cobra.Command {
	var dir, mountDir string
	var reset, asJSON bool
	logs := config.LogSettings{LogLevel: "warn", LogFormat: "auto"}
	c := &cobra.Command{
		Use: "mini", Short: "Run a whole cluster in one process, without any configuration", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log, err := daemon.Logger(env, "dfs", logs)
			if err != nil {
				return cli.Usagef("mini: %v", err)
			}
			daemon.FitRuntime(cmd.Context(), env, 0)
			m := &mini{env: env, dir: dir, mountDir: mountDir, log: log}
			return m.run(cmd.Context(), reset, asJSON)
		},
	}
	c.Flags().StringVar(&dir, "dir", "dfs-data", "directory for the cluster's data")
	c.Flags().StringVar(&mountDir, "mount", "", "also mount the cluster on this directory, creating it if necessary")
	c.Flags().BoolVar(&reset, "reset", false, "delete all existing data before starting")
	c.Flags().BoolVar(&asJSON, "json", false, "print the addresses and directories as JSON")
	c.Flags().StringVar(&logs.LogLevel, "log-level", logs.LogLevel, cli.LogLevels)
	c.Flags().StringVar(&logs.LogFormat, "log-format", logs.LogFormat, "log format: text, json or auto")
	return c
}

// mini is a cluster in this process.
type mini struct {
	env         *cli.Env
	dir         string
	mountDir    string // "": not mounted
	log         hclog.Logger
	master      daemon.Server
	servers     []daemon.Server
	gateway     *daemon.GatewayServer
	s3          *cli.S3Access // nil if no key could be created
	activeMount *mount.ActiveMount
	open        *os.File // marks the master's address as unencrypted; see join.MarkUnencrypted
}

func (m *mini) run(ctx context.Context, reset, asJSON bool) (err error) {
	env := m.env
	begin := env.Now()
	if m.dir, err = filepath.Abs(m.dir); err != nil {
		return err
	}
	unlock, err := prepareMini(m.dir, reset)
	if err != nil {
		return err
	}
	defer unlock()
	_, noMaster := os.Stat(filepath.Join(m.dir, "master"))
	unmute := m.muteWarnings()
	defer func() {
		m.muteWarnings()
		if closeErr := m.close(); err == nil {
			err = closeErr
		}
	}()
	if err := m.start(ctx); err != nil {
		if cli.Interrupted(ctx) {
			return nil
		}
		return err
	}
	masters := []string{m.master.Addr()}
	if err := m.waitReady(ctx, masters); err != nil {
		if cli.Interrupted(ctx) {
			return nil
		}
		return err
	}
	if err := m.startGateway(ctx, masters); err != nil {
		if cli.Interrupted(ctx) {
			return nil
		}
		return err
	}
	m.prepareS3(ctx, masters, errors.Is(noMaster, os.ErrNotExist))
	if err := m.mount(ctx, masters); err != nil {
		return err
	}
	env.RecordStarted(masters)
	defer env.DropCurrent(ctx, masters)
	if err := m.banner(asJSON, env.Now().Sub(begin)); err != nil {
		return err
	}
	unmute()
	return m.wait(ctx)
}

// muteWarnings suppresses warnings until the caller calls unmute, unless the user chose a more
// verbose log level. While all servers start or stop together they briefly fail to reach one
// another, which is harmless.
func (m *mini) muteWarnings() (unmute func()) {
	level := m.log.GetLevel()
	if level == hclog.Warn {
		m.log.SetLevel(hclog.Error)
	}
	return func() { m.log.SetLevel(level) }
}

// wait returns nil when ctx ends, or the error of the first server that fails.
func (m *mini) wait(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, s := range append([]daemon.Server{m.master, m.gateway}, m.servers...) {
		g.Go(func() error { return s.Wait(ctx) })
	}
	return g.Wait()
}

// startGateway serves the web page, WebHDFS and S3 on free ports.
func (m *mini) startGateway(ctx context.Context, masters []string) error {
	release, err := daemon.LockPorts(ctx, m.logf)
	if err != nil {
		return err
	}
	defer release()
	s := config.DefaultGateway()
	s.Masters = masters
	if s.Listen, err = daemon.NextFreePort(ctx, "127.0.0.1:"+config.GatewayPort, nil); err != nil {
		return err
	}
	if s.S3Listen, err = daemon.NextFreePort(ctx, "127.0.0.1:"+config.S3Port, map[string]bool{s.Listen: true}); err != nil {
		return err
	}
	if m.gateway, err = daemon.NewGateway(ctx, m.env, s, m.log.Named("gateway")); err != nil {
		return err
	}
	return m.gateway.Start(ctx)
}

// prepareS3 creates a key, and in a new cluster the buckets' directory. It only warns of a failure.
func (m *mini) prepareS3(ctx context.Context, masters []string, isNew bool) {
	a, err := prepareS3(ctx, m.env, cli.Target{Masters: masters, Source: "mini"}, m.dir, isNew)
	if err == nil {
		m.s3, a.Endpoint = a, m.gateway.S3URL()
	} else if !cli.Interrupted(ctx) {
		m.logf(s3Warning, err)
	}
}

func (m *mini) logf(format string, args ...any) { fmt.Fprintf(m.env.Err, format+"\n", args...) }

// mount serves the mount of --mount, if any, in this process.
func (m *mini) mount(ctx context.Context, masters []string) (err error) {
	if m.mountDir == "" {
		return nil
	}
	if m.mountDir, err = mount.MakeMountPoint(m.mountDir); err != nil {
		return err
	}
	args := mount.NewArgs()
	args.Dir, args.Opts.Logger = m.mountDir, m.log.Named("mount")
	m.activeMount, err = args.Attach(ctx, cli.Target{Masters: masters, Source: "mini", RunDir: m.env.RunDir})
	if errors.Is(err, dfserr.ErrNotEmpty) {
		return fmt.Errorf("--mount %s: %w; choose an empty directory", m.mountDir, dfserr.ErrNotEmpty)
	}
	return err
}

// prepareMini creates and locks the data directory, and empties it if reset is set. It refuses a
// directory with other contents.
func prepareMini(dir string, reset bool) (unlock func(), err error) {
	ours, err := daemon.EmptyOrMarked(dir, miniMark)
	if err != nil {
		return nil, err
	}
	if !ours {
		return nil, fmt.Errorf("%s is not empty and does not contain data of dfs mini; choose another directory with --dir", dir)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(filepath.Join(dir, miniMark), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(fmt.Errorf("%s is in use by another dfs mini; stop that one, or choose another directory with --dir", dir), lock.Close())
	}
	if reset {
		entries, err := os.ReadDir(dir)
		for _, e := range entries {
			if e.Name() != miniMark && err == nil {
				err = os.RemoveAll(filepath.Join(dir, e.Name()))
			}
		}
		if err != nil {
			return nil, errors.Join(err, lock.Close())
		}
	}
	return func() { lock.Close() }, nil // closing releases the lock
}

func (m *mini) start(ctx context.Context) error {
	release, err := daemon.LockPorts(ctx, m.logf)
	if err != nil {
		return err
	}
	defer release()
	avoid := map[string]bool{}
	pick := func(wanted string) (string, error) {
		address, err := daemon.NextFreePort(ctx, wanted, avoid)
		avoid[address] = true
		return address, err
	}
	settings := config.DefaultMaster()
	settings.Dir, settings.BackupDir = filepath.Join(m.dir, "master"), filepath.Join(m.dir, "backups")
	wanted := settings.Listen
	if settings.Listen, err = pick(wanted); err != nil {
		return err
	}
	if settings.Listen != wanted {
		fmt.Fprintf(m.env.Err, "%s is in use, so the master uses %s\n", wanted, settings.Listen)
	}
	var chunkDirs []string
	for i := range MiniServers {
		chunkDirs = append(chunkDirs, m.chunkDir(i))
	}
	if err := daemon.CheckNoOrphanedData(settings.Dir, settings.BackupDir, chunkDirs); err != nil {
		return err
	}
	if m.open, err = join.MarkUnencrypted(m.env.LoginDir(), settings.Listen); err != nil {
		m.env.Debugf("cannot record that %s is unencrypted: %v", settings.Listen, err)
	}
	if m.master, err = daemon.NewMaster(m.env, settings, m.log.Named("master")); err != nil {
		return err
	}
	// Start the master concurrently: after a restore, Start waits for the chunkservers.
	started := make(chan error, 1)
	go func() { started <- m.master.Start(ctx) }()
	return errors.Join(m.startServers(ctx, settings.Listen, pick), <-started)
}

// chunkDir returns the data directory of chunkserver i, counted from 0.
func (m *mini) chunkDir(i int) string { return filepath.Join(m.dir, fmt.Sprintf("chunks%d", i+1)) }

func (m *mini) startServers(ctx context.Context, master string, pick func(string) (string, error)) error {
	for i := range MiniServers {
		s := config.DefaultChunkserver()
		s.Dirs = []string{m.chunkDir(i)}
		s.Masters = []string{master}
		var err error
		if s.Listen, err = pick(s.Listen); err != nil {
			return err
		}
		server, err := daemon.NewChunkserver(m.env, s, m.log.Named(fmt.Sprintf("chunkserver%d", i+1)))
		if err != nil {
			return err
		}
		m.servers = append(m.servers, server)
		if err := server.Start(ctx); err != nil {
			return err
		}
	}
	return nil
}

// waitReady waits until every chunkserver has registered, and creates the user's home directory.
func (m *mini) waitReady(ctx context.Context, masters []string) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	fsys, err := m.env.Dial(ctx, cli.Target{Masters: masters, Source: "mini"})
	if err != nil {
		return err
	}
	defer fsys.Close() //nolint:errcheck // nothing is open
	tick := time.NewTicker(cli.ReadyPoll)
	defer tick.Stop()
	for {
		r, err := fsys.Admin().ClusterReport(ctx)
		if err != nil {
			return err
		}
		live := 0
		for _, s := range r.Servers {
			if usable(s) {
				live++
			}
		}
		if live >= MiniServers && !r.SafeMode {
			break
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("only %d of %d chunkservers have registered: %w", live, MiniServers, ctx.Err())
		case <-tick.C:
		}
	}
	return m.env.MakeHome(ctx, fsys)
}

func (m *mini) banner(asJSON bool, took time.Duration) error {
	disk, err := vfs.OS(m.dir)
	if err != nil {
		return err
	}
	_, free, err := disk.Usage()
	if err = errors.Join(err, disk.Close()); err != nil {
		return err
	}
	b := MiniBanner{
		Version: m.env.Version, Masters: []string{m.master.Addr()}, Replication: dfs.DefaultReplication,
		DataDir: m.dir, FreeBytes: free, ReadyMS: took.Milliseconds(), Mount: m.mountDir, Gateway: m.gateway.URL(), S3: m.s3,
	}
	for _, s := range m.servers {
		b.Chunkservers = append(b.Chunkservers, s.Addr())
	}
	if asJSON {
		cli.EncodeJSON(m.env.Out, b, "")
		return nil
	}
	mounted := ""
	if m.mountDir != "" {
		mounted = fmt.Sprintf("    Mounted on  %s\n", m.mountDir)
	}
	s3 := ""
	if m.s3 != nil {
		s3 = "  For S3 clients:\n" + m.s3.Exports("    ")
	}
	fmt.Fprintf(m.env.Out, `  dfs %s · all-in-one (1 master, %d chunkservers, replication %d)    ready in %.1f s
    Masters     %s
    Web page    %s   and WebHDFS
    Data        %s   %s free
%s%s  Try:   echo hello | dfs put -f - /hello && dfs cat /hello
  Ctrl-C stops everything; data is kept.  'dfs mini --reset' wipes it.
`, b.Version, len(b.Chunkservers), b.Replication, took.Seconds(), b.Masters[0], b.Gateway, b.DataDir, wording.Size(b.FreeBytes), mounted, s3)
	return nil
}

// close stops the gateway and the mount while they can still flush, then all chunkservers
// concurrently, then the master.
func (m *mini) close() error {
	var errs []error
	if m.gateway != nil {
		errs = append(errs, m.gateway.Close())
	}
	if m.activeMount != nil {
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		errs = append(errs, m.activeMount.Detach(ctx))
		cancel()
	}
	results := make(chan error)
	for _, s := range m.servers {
		go func() { results <- s.Close() }()
	}
	for range m.servers {
		errs = append(errs, <-results)
	}
	if m.master != nil {
		errs = append(errs, m.master.Close())
	}
	if m.open != nil {
		errs = append(errs, os.Remove(m.open.Name()), m.open.Close())
	}
	return errors.Join(errs...)
}
