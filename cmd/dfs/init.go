package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"dfs/internal/auth"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/master"
)

const (
	chunkserverPort = "7410"
	// firstTokenLife and firstTokenJoins bound the token that init prints.
	firstTokenLife  = 24 * time.Hour
	firstTokenJoins = 100
	// mastersTokenLife bounds the token for the second and third master. It is short because the
	// token grants the CA's private key.
	mastersTokenLife = time.Hour
)

func initCommand(env *environ) *cobra.Command {
	s, f := installDirs{}, initializer{env: env}
	var asJSON bool
	c := &cobra.Command{
		Use: "init", Short: "Make a cluster for several machines, with this one as its master", Args: cobra.NoArgs,
		Long: `Make a cluster for several machines, with this one as its master and, unless told otherwise, a chunkserver. Every connection is encrypted, and who has no certificate gets in nowhere.

It writes the configuration of both, makes the cluster's own certificate authority, and logs you in as administrator. It starts nothing: the command that it ends with does.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			f.installDirs = s
			made, err := f.createCluster(cmd.Context())
			if err != nil {
				return err
			}
			if asJSON {
				encodeJSON(env.out, made, "")
				return nil
			}
			made.print(env)
			return nil
		},
	}
	s.addFlags(c)
	c.Flags().StringVar(&f.advertise, "advertise", "", "the address, or name, by which the other machines reach this one")
	c.Flags().BoolVar(&f.masterOnly, "no-chunkserver", false, "keep no files' bytes here")
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return c
}

// initializer creates a cluster for `dfs init`.
type initializer struct {
	installDirs
	env        *environ
	advertise  string
	masterOnly bool
}

// initResult describes the new cluster.
type initResult struct {
	Cluster     string   `json:"cluster_id"`
	Address     string   `json:"address"`
	Commands    []string `json:"commands"`    // start this machine's daemons
	Join        string   `json:"join"`        // the command for other machines
	Masters     string   `json:"join_master"` // the command for the second and third master
	Backups     string   `json:"backup_dir"`  // of the master
	oneDisk     bool     // the backups share a disk with the master's data
	existingDir string   // the directory of the master's existing data; "" for a new cluster
}

func (f *initializer) createCluster(ctx context.Context) (*initResult, error) {
	if err := f.checkNoCluster(); err != nil {
		return nil, err
	}
	host, err := f.host()
	if err == nil {
		err = f.prepare()
	}
	if err != nil {
		return nil, err
	}
	address := net.JoinHostPort(host, defaultMasterPort)
	settings := defaultMaster()
	settings.Dir, settings.Listen, settings.TLSDir = filepath.Join(f.data, "master"), anyAddress(host, defaultMasterPort), f.tlsDir("master")
	settings.BackupDir = filepath.Join(f.data, "backups")
	if err := portFree(ctx, settings.Listen); err != nil {
		return nil, fmt.Errorf("cannot listen on %s: %w", settings.Listen, err)
	}
	made := &initResult{Address: address, Commands: []string{f.command("master")}, Backups: settings.BackupDir}
	if hasMaster(settings.Dir) {
		made.existingDir = settings.Dir
	}
	m, err := newMaster(f.env, settings, hclog.NewNullLogger())
	if err != nil {
		return nil, err
	}
	err = errors.Join(os.MkdirAll(settings.BackupDir, 0o700), m.Start(ctx))
	made.oneDisk = vfs.Device(settings.Dir) == vfs.Device(settings.BackupDir)
	if err == nil {
		err = f.admit(ctx, m.(masterServer), made)
	}
	if err = errors.Join(err, m.Close()); err != nil {
		return nil, err
	}
	err = f.chownTo("dfs-master", settings.Dir, settings.TLSDir, settings.BackupDir)
	if err == nil { // last, because this file makes a rerun after a failure refuse to start
		err = writeConfig(f.file("master"), [][2]any{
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
func (f *initializer) checkNoCluster() error {
	if _, err := os.Stat(f.file("master")); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s exists: this machine is a master already, or was to be one. To begin anew, without any data that is there, remove %s and %s, and empty %s",
			f.file("master"), f.file("master"), f.file("chunkserver"), f.data)
	}
	if f.masterOnly {
		return nil
	}
	if _, err := os.Stat(f.file("chunkserver")); !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s exists: this machine is a chunkserver already, or 'dfs init' was cut short here. In the second case remove the file, and repeat the command", f.file("chunkserver"))
	}
	return checkNoOrphanedData(filepath.Join(f.data, "master"), filepath.Join(f.data, "backups"), []string{filepath.Join(f.data, "chunks")})
}

// admit makes this machine's administrator and chunkserver members of the cluster, and creates the
// tokens for other machines.
func (f *initializer) admit(ctx context.Context, m masterServer, made *initResult) error {
	masters := []string{made.Address}
	token, err := m.MakeToken(ctx, master.TokenOptions{Role: auth.Admin, Name: "init", Life: time.Hour, Joins: 1})
	if err != nil {
		return err
	}
	admin, err := join.Join(ctx, nil, masters, token, "")
	if err != nil {
		return fmt.Errorf("this machine does not reach itself at %s (another address: --advertise): %w", made.Address, err)
	}
	made.Cluster = admin.Holder.Identity().Cluster.String()
	if err := f.env.saveLogin(admin); err != nil {
		return err
	}
	fsys, err := f.env.dial(ctx, target{masters: masters, source: "dfs init"})
	if err != nil {
		return err
	}
	err = fsys.Chmod(ctx, "/", fs.ModeSticky|0o777) // like /tmp, so that every user can create files
	if err = errors.Join(err, fsys.Close()); err != nil {
		return err
	}
	if !f.masterOnly {
		if token, err = m.MakeToken(ctx, master.TokenOptions{Role: auth.Chunkserver, Life: time.Hour, Joins: 1}); err != nil {
			return err
		}
		j := joiner{installDirs: f.installDirs, env: f.env, advertise: f.advertise}
		command, err := j.chunkserver(ctx, masters, token)
		if err != nil {
			return err
		}
		made.Commands = append(made.Commands, command)
	}
	if token, err = m.MakeToken(ctx, master.TokenOptions{Role: auth.Chunkserver, Life: firstTokenLife, Joins: firstTokenJoins}); err != nil {
		return err
	}
	made.Join = fmt.Sprintf("dfs join %s %s", shortAddress(made.Address), token)
	if token, err = m.MakeToken(ctx, master.TokenOptions{Role: auth.Master, Life: mastersTokenLife, Joins: 2}); err != nil {
		return err
	}
	made.Masters = fmt.Sprintf("dfs join %s %s", shortAddress(made.Address), token)
	return nil
}

func (m *initResult) print(env *environ) {
	made := "Made cluster " + m.Cluster
	if m.existingDir != "" {
		made = fmt.Sprintf("Found cluster %s again, with its data in %s", m.Cluster, m.existingDir)
	}
	printWrapped(env.out, "%s. Its master is this machine, reached at %s. Start it:\n\n", made, shortAddress(m.Address))
	for _, c := range m.Commands {
		printWrapped(env.out, "  %s\n", c)
	}
	if rpc.IsLoopback(m.Address) {
		printWrapped(env.out,
			"\nOther machines do not reach %s, so that none can join. For several machines begin anew, with --advertise and an address that they reach.\n",
			shortAddress(m.Address))
	} else {
		printWrapped(env.out, "\nFiles over 4 KiB take two chunkservers, and are safest with three; and with three masters, any one machine may fail. On two other machines, within an hour:\n\n  %s\n\n"+
			"On all further ones, or on each if one master is enough, within a day:\n\n  %s\n\n"+
			"With - in place of the token it is asked for, and gets into neither 'ps' nor the shell's history.\n"+
			"For machines that only use files, 'dfs admin token client NAME' prints what to type there.\n", m.Masters, m.Join)
	}
	if m.oneDisk {
		printWrapped(env.out,
			"\nThe master's disk has the names of all files. Backups of them go to %s every hour, which is on the same disk: mount another one there, best of another machine.\n",
			m.Backups)
	}
}

// host returns the host name or address by which other machines reach this one.
func (f *initializer) host() (string, error) {
	if f.advertise != "" {
		if _, _, err := net.SplitHostPort(f.advertise); err == nil {
			return "", &usageError{text: fmt.Sprintf("--advertise %s: want a host without a port", f.advertise)}
		}
		return strings.Trim(f.advertise, "[]"), nil
	}
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return "", fmt.Errorf("addresses of this machine: %w", err)
	}
	var found []string
	for _, a := range addresses {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			found = append(found, n.IP.String())
		}
	}
	switch len(found) {
	case 0:
		return "", errors.New("this machine has no address that others could reach; for one machine alone there is 'dfs mini', or 'dfs local up'")
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("this machine has several addresses: choose that by which the others reach it with --advertise (%s)", strings.Join(found, ", "))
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
