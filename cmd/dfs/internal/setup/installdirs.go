package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/volume"
	"dfs/internal/accounts"
	"dfs/internal/conf"
	"dfs/internal/join"
	"dfs/internal/platform"
	"dfs/internal/wording"
)

// InstallDirs are the directories of dfs on a machine.
type InstallDirs struct {
	Config string // the daemons' TOML files
	Data   string // everything else
}

// AddFlags adds the options that set the directories.
func (s *InstallDirs) AddFlags(c *cobra.Command) {
	c.Flags().StringVar(&s.Config, "config-dir", config.DefaultConfigDir, "directory for the configuration files")
	c.Flags().StringVar(&s.Data, "data-dir", "/var/lib/dfs", "directory for data and certificates")
	c.PreRunE = func(*cobra.Command, []string) (err error) { // absolute, because a daemon may start in any directory
		if s.Config, err = filepath.Abs(s.Config); err == nil {
			s.Data, err = filepath.Abs(s.Data)
		}
		return err
	}
}

// File returns the path of a daemon's configuration file.
func (s *InstallDirs) File(section string) string { return filepath.Join(s.Config, section+".toml") }

// dataDir returns a directory below Data, for a configuration file. It has no symbolic links,
// because dfs-generator does not follow them.
func (s *InstallDirs) dataDir(name string) string { return volume.Resolve(filepath.Join(s.Data, name)) }

func (s *InstallDirs) tlsDir(section string) string { return s.dataDir("tls/" + section) }

// Prepare creates the directories that every daemon's user must traverse, and checks that the
// configuration is writable. Callers run it before they create a cluster or consume a token.
func (s *InstallDirs) Prepare() error {
	err := join.MakePublicDir(s.Config)
	if err == nil {
		err = checkWritableDir(s.Config)
	}
	if err == nil {
		err = join.MakePublicDir(filepath.Join(s.Data, "tls"))
	}
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run the command as root, or choose writable directories with --config-dir and --data-dir", err)
	}
	return err
}

// command returns the command that starts a daemon. It uses the systemd unit if the package has
// installed one.
func (s *InstallDirs) command(section string) string {
	unit := "dfs-" + section
	if _, err := os.Stat("/usr/lib/systemd/system/" + unit + ".service"); err == nil && s.Config == config.DefaultConfigDir {
		return "systemctl enable --now " + unit
	}
	return "dfs " + section + " --config " + wording.Quote(s.File(section))
}

// chownTo recursively gives directories to the user that a systemd unit runs as. It does nothing
// unless that user exists and the caller is root.
func (s *InstallDirs) chownTo(name string, dirs ...string) error {
	names := accounts.System()
	uid, ok := names.Account(name)
	if !ok || os.Geteuid() != 0 {
		return nil
	}
	groups := names.GroupsOf(uid)
	if len(groups) == 0 {
		return fmt.Errorf("cannot determine the group of the user %s", name)
	}
	for _, dir := range dirs {
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			return os.Lchown(path, int(uid), int(groups[0]))
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("changing the owner of %s to %s: %w", dir, name, err)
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
	if err := platform.ReplaceFile(name, nil, 0o644); err != nil {
		return err
	}
	return os.Remove(name)
}

// WriteConfig writes a TOML file with the given keys.
func WriteConfig(name string, keys [][2]any) error {
	text := config.GeneratedMark + " Run 'dfs config show' to list all keys.\n"
	for _, k := range keys {
		text += fmt.Sprintf("%s = %s\n", k[0], config.TOMLText(conf.Key{Value: reflect.ValueOf(k[1])}))
	}
	if err := join.MakePublicDir(filepath.Dir(name)); err != nil {
		return fmt.Errorf("writing the configuration: %w", err)
	}
	if err := platform.ReplaceFile(name, []byte(text), 0o644); err != nil {
		return fmt.Errorf("writing the configuration: %w", err)
	}
	return nil
}
