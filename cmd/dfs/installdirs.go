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

// installDirs is where a machine keeps what is dfs's.
type installDirs struct {
	config string // the daemons' TOML files
	data   string // everything else
}

const (
	defaultConfigDir = "/etc/dfs"
	// generatedMark begins each file that writeConfig makes.
	generatedMark = "# Written by dfs."
)

func (s *installDirs) addFlags(c *cobra.Command) {
	c.Flags().StringVar(&s.config, "config-dir", defaultConfigDir, "where the configuration files go")
	c.Flags().StringVar(&s.data, "data-dir", "/var/lib/dfs", "where data and certificates go")
	c.PreRunE = func(*cobra.Command, []string) (err error) { // daemons are started in any directory
		if s.config, err = filepath.Abs(s.config); err == nil {
			s.data, err = filepath.Abs(s.data)
		}
		return err
	}
}

func (s *installDirs) file(section string) string   { return filepath.Join(s.config, section+".toml") }
func (s *installDirs) tlsDir(section string) string { return filepath.Join(s.data, "tls", section) }

// prepare makes what the users of all daemons go through, and sees that the configuration can be
// written: before a cluster is founded, or a token is used.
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

// command returns what starts a daemon: its unit, where the package has put one.
func (s *installDirs) command(section string) string {
	unit := "dfs-" + section
	if _, err := os.Stat("/usr/lib/systemd/system/" + unit + ".service"); err == nil && s.config == defaultConfigDir {
		return "systemctl enable --now " + unit
	}
	return "dfs " + section + " --config " + quote.Shell(s.file(section))
}

// chownTo hands directories, and what is in them, over to the user that a unit runs as, if there is
// one.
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

// checkWritableDir makes a directory if need be, and returns an error unless files can be made in it.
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

// writeConfig makes a TOML file of some keys.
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
