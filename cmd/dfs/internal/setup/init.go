package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/internal/auth"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/master"
)

const (
	// ChunkserverPort is the port that init and join configure for a chunkserver.
	ChunkserverPort = "7410"
	// firstTokenLife and firstTokenJoins bound the token that init prints.
	firstTokenLife  = 24 * time.Hour
	firstTokenJoins = 100
	// mastersTokenLife bounds the token for the second and third master. It is short because the
	// token grants the CA's private key.
	mastersTokenLife = time.Hour
)

// InitCommand returns `dfs init`.
func InitCommand(env *cli.Env) *cobra.Command {
	s, i := InstallDirs{}, Initializer{env: env}
	var asJSON bool
	c := &cobra.Command{
		Use: "init", Short: "Create a multi-machine cluster with this machine as its first master", Args: cobra.NoArgs,
		Long: `Create a multi-machine cluster with this machine as its first master and, by default, its first chunkserver. All connections use mutual TLS, so only machines with a certificate of the cluster can connect.
The command writes the servers' configuration files, creates the cluster's certificate authority, and logs you in as an administrator. It does not start the servers. It prints the commands that start them, and the commands with which other machines join.

Example:
  dfs init --advertise store1.example.com`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			i.InstallDirs = s
			made, err := i.CreateCluster(cmd.Context())
			if err != nil {
				return err
			}
			if asJSON {
				cli.EncodeJSON(env.Out, made, "")
				return nil
			}
			made.Print(env)
			return nil
		},
	}
	s.AddFlags(c)
	c.Flags().StringVar(&i.Advertise, "advertise", "", "address or host name at which other machines reach this one")
	c.Flags().BoolVar(&i.masterOnly, "no-chunkserver", false, "run only a master on this machine")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// Initializer creates a cluster for `dfs init`.
type Initializer struct {
	InstallDirs
	env        *cli.Env
	Advertise  string
	masterOnly bool
}

// InitResult describes the new cluster.
type InitResult struct {
	Cluster     string   `json:"cluster_id"`
	Address     string   `json:"address"`
	Commands    []string `json:"commands"`    // start this machine's daemons
	Join        string   `json:"join"`        // the command for other machines
	Masters     string   `json:"join_master"` // the command for the second and third master
	Backups     string   `json:"backup_dir"`  // of the master
	OneDisk     bool     `json:"-"`           // the backups share a disk with the master's data
	ExistingDir string   `json:"-"`           // the directory of the master's existing data; "" for a new cluster
}

// CreateCluster creates the master's data and writes the daemons' configuration.
func (i *Initializer) CreateCluster(ctx context.Context) (*InitResult, error) {
	if err := i.checkNoCluster(); err != nil {
		return nil, err
	}
	host, err := i.host()
	if err == nil {
		err = i.Prepare()
	}
	if err != nil {
		return nil, err
	}
	address := net.JoinHostPort(host, cli.DefaultMasterPort)
	settings := config.DefaultMaster()
	settings.Dir, settings.Listen, settings.TLSDir = i.dataDir("master"), anyAddress(host, cli.DefaultMasterPort), i.tlsDir("master")
	settings.BackupDir = i.dataDir("backups")
	if err := daemon.PortFree(ctx, settings.Listen); err != nil {
		return nil, fmt.Errorf("cannot listen on %s: %w", settings.Listen, err)
	}
	made := &InitResult{Address: address, Commands: []string{i.command("master")}, Backups: settings.BackupDir}
	if daemon.HasMaster(settings.Dir) {
		made.ExistingDir = settings.Dir
	}
	m, err := daemon.NewMaster(i.env, settings, hclog.NewNullLogger())
	if err != nil {
		return nil, err
	}
	err = errors.Join(os.MkdirAll(settings.BackupDir, 0o700), m.Start(ctx))
	made.OneDisk = vfs.Device(settings.Dir) == vfs.Device(settings.BackupDir)
	if err == nil {
		err = i.admit(ctx, m.(daemon.MasterServer), made)
	}
	if err = errors.Join(err, m.Close()); err != nil {
		return nil, err
	}
	err = i.chownTo("dfs-master", settings.Dir, settings.TLSDir, settings.BackupDir)
	if err == nil { // last, because this file makes a rerun after a failure refuse to start
		err = WriteConfig(i.File("master"), [][2]any{
			{"dir", settings.Dir},
			{"cluster", made.Cluster},
			{"listen", settings.Listen},
			{"tls_dir", settings.TLSDir},
			{"backup_dir", settings.BackupDir},
			{"http_listen", "127.0.0.1:7480"},
		})
	}
	return made, err
}

// checkNoCluster returns an error if this machine already has a cluster or a part of one. It runs
// before anything is created.
func (i *Initializer) checkNoCluster() error {
	if _, err := os.Stat(i.File("master")); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s exists: this machine is already configured as a master. To discard all its data and start over, remove %s and %s, and empty %s",
			i.File("master"), i.File("master"), i.File("chunkserver"), i.Data)
	}
	if i.masterOnly {
		return nil
	}
	if _, err := os.Stat(i.File("chunkserver")); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s exists: this machine is already a chunkserver, or an earlier 'dfs init' was interrupted. "+
			"If it was interrupted, remove the file and run the command again", i.File("chunkserver"))
	}
	return daemon.CheckNoOrphanedData(i.dataDir("master"), i.dataDir("backups"), []string{i.dataDir("chunks")})
}

// admit makes this machine's administrator and chunkserver members of the cluster, and creates the
// tokens for other machines.
func (i *Initializer) admit(ctx context.Context, m daemon.MasterServer, made *InitResult) error {
	masters := []string{made.Address}
	token, err := m.MakeToken(ctx, master.TokenOptions{Role: auth.Admin, Name: "init", Life: time.Hour, Joins: 1})
	if err != nil {
		return err
	}
	admin, err := join.Join(ctx, nil, masters, token, "")
	if err != nil {
		return fmt.Errorf("this machine cannot reach itself at %s (use --advertise to choose another address): %w", made.Address, err)
	}
	made.Cluster = admin.Holder.Identity().Cluster.String()
	if err := i.env.SaveLogin(admin); err != nil {
		return err
	}
	fsys, err := i.env.Dial(ctx, cli.Target{Masters: masters, Source: "dfs init"})
	if err != nil {
		return err
	}
	err = fsys.Chmod(ctx, "/", fs.ModeSticky|0o777) // like /tmp, so that every user can create files
	if err = errors.Join(err, fsys.Close()); err != nil {
		return err
	}
	if !i.masterOnly {
		if token, err = m.MakeToken(ctx, master.TokenOptions{Role: auth.Chunkserver, Life: time.Hour, Joins: 1}); err != nil {
			return err
		}
		j := joiner{InstallDirs: i.InstallDirs, env: i.env, advertise: i.Advertise}
		command, err := j.chunkserver(ctx, masters, token)
		if err != nil {
			return err
		}
		made.Commands = append(made.Commands, command)
	}
	if token, err = m.MakeToken(ctx, master.TokenOptions{Role: auth.Chunkserver, Life: firstTokenLife, Joins: firstTokenJoins}); err != nil {
		return err
	}
	made.Join = fmt.Sprintf("dfs join %s %s", cli.ShortAddress(made.Address), token)
	if token, err = m.MakeToken(ctx, master.TokenOptions{Role: auth.Master, Life: mastersTokenLife, Joins: 2}); err != nil {
		return err
	}
	made.Masters = fmt.Sprintf("dfs join %s %s", cli.ShortAddress(made.Address), token)
	return nil
}

// Print reports the result and the next steps.
func (m *InitResult) Print(env *cli.Env) {
	made := "Created cluster " + m.Cluster
	if m.ExistingDir != "" {
		made = fmt.Sprintf("Found existing cluster %s, with its data in %s", m.Cluster, m.ExistingDir)
	}
	cli.PrintWrapped(env.Out, "%s. This machine is its master, at %s. To start it, run:\n\n", made, cli.ShortAddress(m.Address))
	for _, c := range m.Commands {
		cli.PrintWrapped(env.Out, "  %s\n", c)
	}
	if rpc.IsLoopback(m.Address) {
		cli.PrintWrapped(env.Out,
			"\nOther machines cannot reach %s, so they cannot join. For a multi-machine cluster, start over and pass a reachable address to --advertise.\n",
			cli.ShortAddress(m.Address))
	} else {
		cli.PrintWrapped(env.Out, "\nFiles over 4 KiB need at least two chunkservers; three are recommended. "+
			"With three masters, the cluster tolerates the failure of any one machine. "+
			"To add two masters, each with a chunkserver, run this on two other machines within an hour:\n\n  %s\n\n"+
			"To add only a chunkserver, run this on its machine within a day:\n\n  %s\n\n"+
			"To keep a token out of 'ps' and the shell's history, pass - in its place and paste it at the prompt.\n"+
			"To add a client machine, run 'dfs admin token client NAME' here; it prints the command to run there.\n"+
			"If virtual machines share a host, set the same 'rack' in their chunkserver.toml, or that host can get all replicas.\n", m.Masters, m.Join)
	}
	if m.ExistingDir == "" {
		cli.PrintWrapped(env.Out, "\nRemoving a file is final until you run 'dfs snapshot history on', which keeps removed files for a day.\n")
	}
	if m.OneDisk {
		cli.PrintWrapped(env.Out,
			"\nThe master writes hourly backups of the metadata to %s, which is on the same disk as the metadata itself. "+
				"Mount another disk there, preferably from another machine.\n",
			m.Backups)
	}
}

// host returns the host name or address by which other machines reach this one.
func (i *Initializer) host() (string, error) {
	if i.Advertise != "" {
		if _, _, err := net.SplitHostPort(i.Advertise); err == nil {
			return "", &cli.UsageError{Text: fmt.Sprintf("--advertise %s: expected a host without a port", i.Advertise)}
		}
		address, err := daemon.AdvertisedAddr(i.Advertise, ":"+cli.DefaultMasterPort)
		return cli.HostOf(address), err
	}
	found, err := cli.OwnHosts()
	if err != nil {
		return "", err
	}
	switch len(found) {
	case 0:
		return "", errors.New("this machine has no address that other machines can reach; for a single-machine cluster, use 'dfs mini' or 'dfs local up'")
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("this machine has several addresses (%s); use --advertise to choose the one at which other machines reach it", strings.Join(found, ", "))
}

// anyAddress returns the wildcard listen address for peers that dial host. It covers host's address
// family, or all families if host is a name.
func anyAddress(host, port string) string {
	switch ip := net.ParseIP(host); {
	case ip == nil:
		return net.JoinHostPort("", port)
	case ip.To4() != nil:
		return net.JoinHostPort("0.0.0.0", port)
	}
	return net.JoinHostPort("::", port)
}
