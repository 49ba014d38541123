package setup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/platform"
	"dfs/master"
)

// This file adds the second and third master of a multi-machine cluster.

// asMaster makes this machine a master. It also makes it a chunkserver, unless it already is one or
// masterOnly is set.
func (j *joiner) asMaster(ctx context.Context, masters []string, token auth.Token, asJSON bool) error {
	already, err := j.isChunkserver()
	if err != nil {
		return err
	}
	addsChunkserver := !already && !j.masterOnly
	if j.replace != "" && !addsChunkserver {
		return &cli.UsageError{
			Text: "--replace applies only to a machine that becomes a chunkserver. " +
				"To replace a master, join without --replace, and then run 'dfs admin masters replace OLD'",
		}
	}
	if j.class != "" && !addsChunkserver {
		return &cli.UsageError{Text: "--class applies only to a machine that becomes a chunkserver. For an existing one, set class in its chunkserver.toml"}
	}
	if addsChunkserver && j.advertise != "" { // fail before the token is consumed
		if _, err := daemon.AdvertisedAddr(j.advertise, ":"+ChunkserverPort); err != nil {
			return err
		}
	}
	_, noConfig := os.Stat(j.File("master"))
	commands := []string{j.command("master")}
	err = j.master(ctx, masters, token, func(ca *auth.CA) error {
		if !addsChunkserver {
			return nil
		}
		token, err := join.TokenByKey(ctx, nil, masters, ca)
		if err != nil {
			return err
		}
		command, err := j.chunkserver(ctx, masters, token)
		if err == nil {
			commands = append(commands, command)
		}
		return err
	})
	if err != nil && len(commands) > 1 {
		return fmt.Errorf("this machine joined as a chunkserver (start it with '%s'), but not as a master "+
			"(run the command again, without --replace and --class): %w", commands[1], err)
	}
	if err != nil {
		return err
	}
	if asJSON {
		cli.EncodeJSON(j.env.Out, map[string]any{"master": j.masterID, "commands": commands}, "")
		return nil
	}
	cli.PrintWrapped(j.env.Out,
		"Joined as master %s. To start it, run:\n\n  %s\n\n"+
			"The new master copies the metadata, and gets a vote once the cluster has three masters. 'dfs admin masters' shows its state.\n",
		j.masterID, strings.Join(commands, "\n  "))
	if noConfig != nil {
		cli.PrintWrapped(j.env.Out, "\n%s is new: it has no audit_log, and its http_listen is on loopback. Set both as on the other masters.\n", j.File("master"))
	}
	return nil
}

// isChunkserver reports whether this machine has joined as a chunkserver. A configuration that is
// to be kept may be a copy from another machine, so then its certificate decides.
func (j *joiner) isChunkserver() (bool, error) {
	settings, proof := config.DefaultChunkserver(), j.File("chunkserver")
	kept, err := j.loadKept("chunkserver", settings)
	if kept {
		proof = filepath.Join(settings.TLSDir, config.ChunkserverFile)
	}
	_, absent := os.Stat(proof)
	return !errors.Is(absent, fs.ErrNotExist), err
}

// master fetches the CA's key, initializes the data directory, and writes the configuration. It
// calls admitted before it stores anything that a master could start from, so the command can be
// repeated if that call fails.
func (j *joiner) master(ctx context.Context, masters []string, token auth.Token, admitted func(*auth.CA) error) error {
	name, data, tls, backups := j.File("master"), j.dataDir("master"), j.tlsDir("master"), j.dataDir("backups")
	outputs := []string{backups} // the other directories in which the master writes
	settings := config.DefaultMaster()
	keepsConfig, err := j.loadKept("master", settings)
	if keepsConfig {
		data, tls = settings.Dir, settings.TLSDir
		outputs = unusedDirs(settings.BackupDir, filepath.Dir(settings.AuditLog))
		err = checkKeptDirs(name, data, tls)
	}
	if err != nil {
		return err
	}
	if _, err := os.Stat(name); err == nil && !keepsConfig {
		return fmt.Errorf("%s exists: this machine is already a master. To join again, stop it, empty its directory, and add --keep-config", name)
	}
	// The key exists until the join completes. Another token needs another key, because a second
	// admission would lock out the certificates that the master signs for itself.
	kept := filepath.Join(tls, fmt.Sprintf("joining-%.4x.key", sha256.Sum256(token.Secret[:])))
	if _, err := os.Stat(kept); errors.Is(err, fs.ErrNotExist) {
		if cluster, err := master.ClusterIn(data); !errors.Is(err, fs.ErrNotExist) {
			return errors.Join(fmt.Errorf("%s has data of cluster %s; empty that directory before this machine joins as a master",
				data, cluster), err)
		}
	}
	if err := j.Prepare(); err != nil {
		return err
	}
	if err := prepareDirs("master", tls, append(outputs, data)...); err != nil {
		return err
	}
	if err := checkWritableDir(tls); err != nil { // fail before the token is consumed
		return fmt.Errorf("cannot store certificates: %w", err)
	}
	key, err := join.KeptKey(kept)
	if err != nil {
		return fmt.Errorf("cannot store certificates: %w", err)
	}
	j.masterID = dfs.ServerID(key.Server()).String()
	member, err := key.Join(ctx, nil, masters, token, j.masterID)
	if err != nil {
		return cli.NoMaster(masters, err)
	}
	warnOfClockSkew(j.env, member)
	ca, err := auth.ParseCA(member.Authority)
	if err != nil {
		return fmt.Errorf("reading the key of the cluster's certificate authority: %w", err)
	}
	if err := admitted(ca); err != nil {
		return err
	}
	cluster := member.Holder.Identity().Cluster
	err = errors.Join(platform.ReplaceFile(filepath.Join(tls, config.AuthorityFile), member.Authority, 0o600), master.Join(data, cluster, key.Server()))
	for _, dir := range outputs {
		err = errors.Join(err, os.MkdirAll(dir, 0o700))
	}
	if err == nil {
		err = j.chownTo("dfs-master", append(outputs, data, tls)...)
	}
	if err == nil && keepsConfig {
		err = updateConfig(name, append(membershipKeys(member), [2]any{"cluster", cluster.String()}))
	} else if err == nil { // last, because this file makes a rerun after a failure refuse to start
		err = WriteConfig(name, append([][2]any{
			{"dir", data},
			{"cluster", cluster.String()},
			{"listen", anyAddress(cli.HostOf(masters[0]), cli.DefaultMasterPort)},
			{"masters", member.Masters},
			{"tls_dir", tls},
			{"backup_dir", backups},
			{"http_listen", "127.0.0.1:7480"},
		}, deploymentKey(member)...))
	}
	if err != nil {
		return err
	}
	keys, err := fs.Glob(os.DirFS(tls), "joining*.key") // also those of earlier tokens
	for _, name := range keys {
		err = errors.Join(err, os.Remove(filepath.Join(tls, name)))
	}
	return err
}
