package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/daemon"
	"dfs/cmd/dfs/internal/setup"
	"dfs/internal/dfs"
	"dfs/internal/suite"
)

// unclosableServer is a server whose Close fails, and which may also fail while it runs.
type unclosableServer struct{ failure, closing error }

func (s unclosableServer) Start(context.Context) error { return nil }
func (s unclosableServer) Addr() string                { return "" }
func (s unclosableServer) Close() error                { return s.closing }
func (s unclosableServer) Wait(context.Context) error  { return s.failure }

// TestServeLogsCloseErrors: an interrupted daemon always exits with status 130, so only its log can
// report a failed Close.
func TestServeLogsCloseErrors(t *testing.T) {
	failure, closing := errors.New("it broke"), errors.New("the disk is gone")
	for _, c := range []struct {
		s    unclosableServer
		want error
	}{{unclosableServer{nil, closing}, closing}, {unclosableServer{failure, closing}, failure}} {
		var log strings.Builder
		if err := daemon.Serve(t.Context(), c.s, "0.1.0", hclog.New(&hclog.LoggerOptions{Output: &log})); !errors.Is(err, c.want) {
			t.Errorf("%+v: %v", c.s, err)
		}
		if !strings.Contains(log.String(), closing.Error()) || strings.Contains(log.String(), "stopped\n") {
			t.Errorf("%+v: the log says %s", c.s, log.String())
		}
	}
}

// TestIDsInLogs: ids have the same text in every log format, so that they can be searched for.
func TestIDsInLogs(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		var out strings.Builder
		log, err := daemon.Logger((&cli.Env{Err: &out}), "chunkserver", config.LogSettings{LogLevel: "info", LogFormat: format})
		if err != nil {
			t.Fatal(err)
		}
		log.Named("store").With("server", dfs.ServerID(0x9bb9ca067c16d358)).Info("disk formatted", "cluster",
			dfs.ClusterID(0xc), "chunk", dfs.ChunkID(0xab), "replicas", 3)
		for _, want := range []string{"9bb9ca067c16d358", "000000000000000c", "00000000000000ab"} {
			if !strings.Contains(out.String(), want) {
				t.Errorf("no %s in %s", want, out.String())
			}
		}
	}
}

// TestMasterRefusesEmptyDataDir: a master knows from its configuration that its directory had data,
// even if an earlier release wrote the configuration.
func TestMasterRefusesEmptyDataDir(t *testing.T) {
	r := newRig(t)
	dir, file := filepath.Join(r.dir, "master"), filepath.Join(r.dir, "master.toml")
	if err := setup.WriteConfig(file, [][2]any{{"dir", dir}}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ option, value, says string }{
		{"--cluster", "9bb9ca067c16d358", "is not mounted"}, {"--config", file, "is not mounted"}, {"--cluster", "mine", `cluster is "mine"`},
	} {
		args := []string{"master", "--listen", "127.0.0.1:0", c.option, c.value}
		if c.option != "--config" {
			args = append(args, "--dir", dir)
		}
		if code, _, errOut := r.run(args...); code == 0 || !strings.Contains(errOut, c.says) {
			t.Errorf("%v: exit %d\n%s", args, code, errOut)
		}
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%v: the directory was made: %v", args, err)
		}
	}
	settings := config.DefaultMaster()
	l := config.NewLayered("master", settings)
	if err := l.LoadFile(file); err != nil || !l.DirFromInit() {
		t.Errorf("%v", err)
	}
	l.Origin["dir"] = "--dir"
	if l.DirFromInit() {
		t.Error("a directory that is named anew cannot become a cluster's")
	}
}

// TestMountPointOfRoot: a daemon's own user cannot read a mount point that root created with umask
// 077. The daemon must report that the disk is not mounted.
func TestMountPointOfRoot(t *testing.T) {
	suite.Need(t, suite.Root)
	dir := filepath.Join(openDir(t), "disk")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked: the thread changes its user, and must exit with the goroutine
		if _, err := unix.SetfsuidRetUid(65534); err != nil {
			t.Error(err)
			return
		}
		m, c := config.DefaultMaster(), config.DefaultChunkserver()
		m.Dir, m.Listen, m.Existing = dir, "127.0.0.1:0", true
		s, err := daemon.NewMaster(&cli.Env{}, m, hclog.NewNullLogger())
		if err == nil {
			err = s.Start(t.Context())
		}
		if err == nil || !strings.Contains(err.Error(), "the disk with the master's data is not mounted") {
			t.Errorf("master: %v", err)
		}
		c.Dirs, c.Listen, c.Masters = []string{dir}, "127.0.0.1:0", []string{"127.0.0.1:1"}
		if s, err = daemon.NewChunkserver(&cli.Env{}, c, hclog.NewNullLogger()); err == nil {
			err = s.Start(t.Context())
		}
		if err == nil || !strings.Contains(err.Error(), "its disk is probably not mounted") {
			t.Errorf("chunkserver: %v", err)
		}
	}()
	<-done
}

// http_listen accepts any address, while pprof stays on loopback.
func TestListenAddressesOfHTTP(t *testing.T) {
	r := newRig(t)
	for _, daemon := range []string{"master", "chunkserver", "gateway"} {
		for _, address := range []string{"0.0.0.0:7480", "[::]:7480", ":7480", "192.0.2.1:7480", "node1.example:7480"} {
			if code, _, errOut := r.run("config", "show", daemon, "--http-listen", address); code != 0 {
				t.Errorf("%s refuses http_listen = %q: %s", daemon, address, errOut)
			}
			if code, _, errOut := r.run("config", "show", daemon, "--pprof", address); code == 0 || !strings.Contains(errOut, "loopback only") {
				t.Errorf("%s with pprof = %q exits with %d: %s", daemon, address, code, errOut)
			}
		}
		if code, _, _ := r.run("config", "show", daemon, "--http-listen", "7480"); code == 0 {
			t.Errorf("%s accepts an http_listen that is not host:port", daemon)
		}
	}
}
