package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/volume"
	"dfs/internal/conf"
	"dfs/internal/join"
	"dfs/internal/platform"
)

// This file implements `dfs join --keep-config`. The join uses the directories that an existing
// configuration names, and changes only the keys that say which cluster the server belongs to.

// loadKept reads a server's configuration into settings if the join keeps it, and reports whether
// it does.
func (j *joiner) loadKept(section string, settings any) (kept bool, err error) {
	if !j.keepConfig {
		return false, nil
	}
	err = config.NewLayered(section, settings).LoadFile(j.File(section))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// checkKeptDirs refuses directories that the join cannot find as the server will.
func checkKeptDirs(file string, dirs ...string) error {
	for _, dir := range dirs {
		if !filepath.IsAbs(dir) {
			return fmt.Errorf("%s must give the server's data directories and tls_dir as absolute paths, not as %q", file, dir)
		}
	}
	return nil
}

// unusedDirs returns those absolute paths that are missing or are the root of an empty disk, as on
// a machine to which only the configuration was copied. Any other may belong to another program.
func unusedDirs(dirs ...string) []string {
	return slices.DeleteFunc(dirs, func(dir string) bool {
		entries, err := os.ReadDir(dir)
		entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "lost+found" })
		unused := errors.Is(err, fs.ErrNotExist) || err == nil && len(entries) == 0 && cli.IsFileSystemRoot(dir)
		return !filepath.IsAbs(dir) || !unused
	})
}

// prepareDirs refuses the bare mount point of a disk that a server has used. Otherwise it creates
// the missing parents of tlsDir and dirs, so that the server's user can pass through them.
func prepareDirs(server, tlsDir string, dirs ...string) error {
	record, err := volume.LoadRecord(tlsDir, server)
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		if err := record.Check(dir); err != nil {
			return err
		}
	}
	for _, dir := range append(dirs, tlsDir) {
		if err := join.MakePublicDir(filepath.Dir(dir)); err != nil {
			return err
		}
	}
	return nil
}

// membershipKeys returns the keys that a server's configuration takes from the cluster.
func membershipKeys(member *join.Membership) [][2]any {
	return [][2]any{{"masters", member.Masters}, {"deployment", string(member.Deployment)}}
}

// updateConfig sets keys in a configuration file, and keeps the rest.
func updateConfig(path string, keys [][2]any) error {
	data, err := os.ReadFile(path)
	if err == nil {
		data, err = conf.PlainText(data)
	}
	if err == nil {
		for _, k := range keys {
			data = SetTOMLKey(data, fmt.Sprint(k[0]), k[1])
		}
		err = platform.ReplaceFile(path, data, 0o644)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
