package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"reflect"
	"strconv"

	"github.com/spf13/cobra"

	"dfs/internal/conf"
	"dfs/internal/join"
	"dfs/internal/quote"
)

// installDirs are the directories of dfs on a machine.
type installDirs struct {
	config string // the daemons' TOML files
	data   string // everything else
}

func (s *installDirs) addFlags(c *cobra.Command) {
	c.Flags().StringVar(&s.config, "config-dir", defaultConfigDir, "where the configuration files go")
	c.Flags().StringVar(&s.data, "data-dir", "/var/lib/dfs", "where data and certificates go")
	c.PreRunE = func(*cobra.Command, []string) (err error) { // absolute, because a daemon may start in any directory
		if s.config, err = filepath.Abs(s.config); err == nil {
			s.data, err = filepath.Abs(s.data)
		}
		return err
	}
}

func (s *installDirs) file(section string) string   { return filepath.Join(s.config, section+".toml") }
func (s *installDirs) tlsDir(section string) string { return filepath.Join(s.data, "tls", section) }

// prepare creates the directories that every daemon's user must traverse, and checks that the
// configuration is writable. Callers run it before they create a cluster or consume a token.
func (s *installDirs) prepare() error {
	err := join.MakePublicDir(s.config)
	if err == nil {
		err = checkWritableDir(s.config)
	}
	if err == nil {
		err = join.MakePublicDir(filepath.Join(s.data, "tls"))
	}
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w: type this as root, or name directories of your own with --config-dir and --data-dir", err)
	}
	return err
}

// command returns the command that starts a daemon. It uses the systemd unit if the package has
// installed one.
func (s *installDirs) command(section string) string {
	unit := "dfs-" + section
	if _, err := os.Stat("/usr/lib/systemd/system/" + unit + ".service"); err == nil && s.config == defaultConfigDir {
		return "systemctl enable --now " + unit
	}
	return "dfs " + section + " --config " + quote.Shell(s.file(section))
}

// chownTo recursively gives directories to the user that a systemd unit runs as. It does nothing
// unless that user exists and the caller is root.
func (s *installDirs) chownTo(name string, dirs ...string) error {
	u, err := user.Lookup(name)
	if err != nil || os.Geteuid() != 0 {
		return nil
	}
	uid, err := strconv.Atoi(u.Uid)
	if err != nil {
		return err
	}
	gid, err := strconv.Atoi(u.Gid)
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			return os.Lchown(path, uid, gid)
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("giving %s to user %s: %w", dir, name, err)
		}
	}
	return nil
}

// checkWritableDir creates dir if necessary, and returns an error unless it can create files there.
func checkWritableDir(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	name := filepath.Join(dir, ".try")
	if err := writeFileAtomic(name, nil); err != nil {
		return err
	}
	return os.Remove(name)
}

// writeConfig writes a TOML file with the given keys.
func writeConfig(name string, keys [][2]any) error {
	text := generatedMark + " 'dfs config show' prints every key.\n"
	for _, k := range keys {
		text += fmt.Sprintf("%s = %s\n", k[0], tomlText(conf.Key{Value: reflect.ValueOf(k[1])}))
	}
	if err := join.MakePublicDir(filepath.Dir(name)); err != nil {
		return fmt.Errorf("configuration: %w", err)
	}
	if err := writeFileAtomic(name, []byte(text)); err != nil {
		return fmt.Errorf("configuration: %w", err)
	}
	return nil
}
