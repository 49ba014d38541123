package systemd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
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
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`, `\\`, `\`).Replace
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) < 4 || fields[0][0] == '#' || fields[2] != "dfs" && fields[2] != "fuse.dfs" {
			continue
		}
		dir, options := filepath.Clean(unescape(fields[1])), strings.Split(fields[3], ",")
		if filepath.IsAbs(dir) && dir != "/" && slices.Contains(options, "_netdev") {
			mounts = append(mounts, clusterMount{followLinks(dir), !slices.Contains(options, "noauto") && !slices.Contains(options, "x-systemd.automount")})
		}
	}
	return mounts, err
}

// followLinks resolves the part of a mount point that exists. systemd names the unit after the
// result.
func followLinks(dir string) string {
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		return resolved
	}
	return filepath.Join(followLinks(filepath.Dir(dir)), filepath.Base(dir))
}
