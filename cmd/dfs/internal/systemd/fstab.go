package systemd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"dfs/cmd/dfs/internal/cli"
)

// clusterMount is a line of fstab that mounts a cluster.
type clusterMount struct {
	dir    string
	atBoot bool // the boot mounts it, and not a command or the first access
}

// clusterMounts returns the lines that have _netdev. systemd takes any other for a local disk,
// which precedes all services, so that ordering it after a server would form a cycle.
func clusterMounts(fstab string) (mounts []clusterMount, _ error) {
	text, err := os.ReadFile(fstab)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) < 4 || fields[0][0] == '#' {
			continue
		}
		for i, field := range fields {
			fields[i] = cli.UnescapeMountField(field)
		}
		dir, kind, options := filepath.Clean(fields[1]), fields[2], strings.Split(fields[3], ",")
		if (kind == "dfs" || kind == "fuse.dfs") && filepath.IsAbs(dir) && dir != "/" && slices.Contains(options, "_netdev") {
			mounts = append(mounts, clusterMount{followLinks(dir), mountsAtBoot(options)})
		}
	}
	return mounts, err
}

// mountsAtBoot reads the options as systemd does, for which the last of auto and noauto counts.
func mountsAtBoot(options []string) bool {
	auto := true
	for _, o := range options {
		if o == "auto" || o == "noauto" {
			auto = o == "auto"
		}
	}
	return auto && !slices.Contains(options, "x-systemd.automount")
}

// followLinks resolves the part of a mount point that exists. systemd names the unit after the
// result.
func followLinks(dir string) string {
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		return resolved
	}
	return filepath.Join(followLinks(filepath.Dir(dir)), filepath.Base(dir))
}
