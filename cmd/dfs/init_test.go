package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"dfs/chunkserver/store"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/setup"
	"dfs/internal/vfs"
)

// TestInitOutput checks that the output matches the address and the disks.
func TestInitOutput(t *testing.T) {
	for _, c := range []struct {
		made setup.InitResult
		says string
		not  string
	}{
		{setup.InitResult{Address: "10.77.1.4:7400", Join: "dfs join 10.77.1.4 x"}, "dfs join 10.77.1.4 x", "backups"},
		{setup.InitResult{Address: "10.77.1.4:7400"}, "dfs snapshot history on", "backups"},
		{setup.InitResult{Address: "127.0.0.1:7400", Join: "dfs join 127.0.0.1 x"}, "--advertise", "dfs join"},
		{setup.InitResult{Cluster: "c1", Address: "10.77.1.4:7400", ExistingDir: "/m"}, "Found existing cluster c1, with its data in /m. This machine", "Created"},
		{setup.InitResult{Address: "10.77.1.4:7400", Backups: "/b", OneDisk: true}, "hourly backups of the metadata to /b, which is on the same disk", "--advertise"},
	} {
		var out strings.Builder
		c.made.Print(&cli.Env{Out: &out})
		if !strings.Contains(out.String(), c.says) || strings.Contains(out.String(), c.not) {
			t.Errorf("%+v:\n%s", c.made, out.String())
		}
	}
}

// TestInitRefusesExistingData: init refuses a machine that has a part of a cluster, before it
// creates or removes anything.
func TestInitRefusesExistingData(t *testing.T) {
	for name, c := range map[string]struct {
		there func(s setup.InstallDirs) error
		says  string
	}{
		"a master":      {func(s setup.InstallDirs) error { return setup.WriteConfig(s.File("master"), nil) }, "chunkserver.toml, and empty "},
		"a chunkserver": {func(s setup.InstallDirs) error { return setup.WriteConfig(s.File("chunkserver"), nil) }, "'dfs init' was interrupted"},
		"chunks": {func(s setup.InstallDirs) error {
			dir := filepath.Join(s.Data, "chunks")
			if err := os.MkdirAll(dir, 0o700); err != nil {
				return err
			}
			disk, err := vfs.OS(dir)
			if err != nil {
				return err
			}
			return errors.Join(store.Format(store.Disk{Name: dir, FS: disk}, store.Identity{Cluster: 0xc, Server: 1, Disk: 1}), disk.Close())
		}, "has data of cluster 000000000000000c"},
	} {
		s := setup.InstallDirs{Config: filepath.Join(t.TempDir(), "etc"), Data: filepath.Join(t.TempDir(), "var")}
		if err := c.there(s); err != nil {
			t.Fatal(err)
		}
		f := setup.Initializer{InstallDirs: s, Advertise: "127.0.0.1:1"} // init refuses this address next, so it opens no port even if the check is missing
		if _, err := f.CreateCluster(t.Context()); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := os.Stat(filepath.Join(s.Data, "master")); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: a master's directory was made", name)
		}
	}
}

// TestStrictUmask: with the strict umask of a hardened machine, the daemons' own users can still
// read their configuration and certificates.
func TestStrictUmask(t *testing.T) {
	dir := t.TempDir()
	s := setup.InstallDirs{Config: filepath.Join(dir, "etc"), Data: filepath.Join(dir, "lib")}
	defer syscall.Umask(syscall.Umask(0o027))
	if err := s.Prepare(); err != nil {
		t.Fatal(err)
	}
	if err := setup.WriteConfig(s.File("master"), [][2]any{{"dir", s.Data}}); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{s.Config, s.Data, filepath.Join(s.Data, "tls")} {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if info.Mode().Perm()&0o001 == 0 {
			t.Errorf("%s has mode %v: user dfs-master cannot pass it", filepath.Base(path), info.Mode())
		}
	}
}

// TestRelativeSite: the configuration must hold absolute paths. Otherwise a master that starts in
// another directory reports an unmounted disk, and a chunkserver finds no certificate.
func TestRelativeSite(t *testing.T) {
	var s setup.InstallDirs
	c := &cobra.Command{Run: func(*cobra.Command, []string) {}}
	s.AddFlags(c)
	c.SetArgs([]string{"--config-dir", "etc", "--data-dir", "var"})
	if err := c.Execute(); err != nil || !filepath.IsAbs(s.Config) || !filepath.IsAbs(s.Data) {
		t.Errorf("%+v, %v", s, err)
	}
}

// TestSiteOfRoot: an ordinary user who types 'dfs init' or 'dfs join' is told what to do instead.
func TestSiteOfRoot(t *testing.T) {
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o555); err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() {
		runtime.LockOSThread()            // never unlocked: the thread exits with the goroutine
		_, _ = unix.SetfsuidRetUid(65534) // a user other than root is refused anyway
		done <- (&setup.InstallDirs{Config: filepath.Join(dir, "etc"), Data: filepath.Join(dir, "var")}).Prepare()
	}()
	if err := <-done; err == nil || !strings.Contains(err.Error(), "--data-dir") || strings.Contains(err.Error(), "\n") {
		t.Errorf("it says: %v", err)
	}
}
