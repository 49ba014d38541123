// Package systemd fits the package's units to a machine. systemd runs it as a generator
// (systemd.generator(7)) at each boot and each daemon-reload, so what it writes cannot become
// outdated. It does not look at the servers' disks, which may be absent or hung, and it
// changes nothing outside the directory that systemd gives it.
//
// docs/admin/running.md describes the resulting order of boot and shutdown.
package systemd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/volume"
)

// GeneratorName is the name under which the binary acts as the generator.
const GeneratorName = "dfs-generator"

// dropIn sorts before override.conf, so that an administrator's settings win.
const dropIn = "10-dfs.conf"

// Generate writes drop-ins to the directory out. etc is the machine's /etc. After an error about
// one file, it still writes what does not depend on that file.
func Generate(etc, out string) error {
	mounts, err := clusterMounts(filepath.Join(etc, "fstab"))
	errs := []error{err}
	for _, m := range mounts {
		errs = append(errs, write(out, mountUnit(m.dir), m.order()))
	}
	for _, name := range []string{"master", "chunkserver"} {
		s, err := serverIn(filepath.Join(etc, "dfs", name+".toml"), name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		errs = append(errs, err, write(out, "dfs-"+name+".service", s.order(mounts)+s.sandbox()))
		if name == "master" {
			errs = append(errs, write(out, "time-sync.target", boundedClockWait))
		}
	}
	return errors.Join(errs...)
}

func write(out, unit, text string) error {
	dir := filepath.Join(out, unit+".d")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	const header = "# dfs-generator writes this file from /etc/dfs and /etc/fstab, at each boot and each 'systemctl daemon-reload'.\n"
	return os.WriteFile(filepath.Join(dir, dropIn), []byte(header+text), 0o644)
}

// boundedClockWait ends the master's wait for time-sync.target. The mounts follow the master, and
// logins follow the mounts, so a machine without a time server would admit nobody. A timeout of the
// target works with each service that waits for the clock, and leaves that service running.
const boundedClockWait = `[Unit]
JobTimeoutSec=90
`

// networkMount has the dependencies that systemd.mount(5) gives a network mount by default. systemd
// would replace them with those of a local disk while the kernel's source differs from fstab's, as
// it does for a mount that release 0.7.0 has made.
const networkMount = `[Unit]
DefaultDependencies=no
Wants=network-online.target
After=remote-fs-pre.target network.target network-online.target
Conflicts=umount.target
Before=umount.target
`

// order starts a mount after the network, and before the services that may use it.
func (m clusterMount) order() string {
	if m.atBoot { // nofail would drop this order, and services would start without the mount.
		return networkMount + "Before=remote-fs.target\n"
	}
	return networkMount
}

// server has the absolute directories in which a server writes.
type server struct {
	disks  []string // it can start without any one of these
	others []string
}

func serverIn(file, name string) (s server, err error) {
	if name == "master" {
		m, err := config.MasterSettingsIn(file)
		return server{others: absolute(m.Dir, m.TLSDir, m.BackupDir, filepath.Dir(m.AuditLog))}, err
	}
	c := config.DefaultChunkserver()
	err = config.NewLayered(name, c).LoadFile(file)
	return server{disks: absolute(c.Dirs...), others: absolute(c.TLSDir)}, err
}

// absolute cleans paths, and drops those that are unset or relative.
func absolute(paths ...string) (clean []string) {
	for _, path := range paths {
		if filepath.IsAbs(path) {
			clean = append(clean, filepath.Clean(path))
		}
	}
	return clean
}

// order starts a server after its disks and before the machine's mounts of a cluster. systemd stops
// them in reverse. After= requires nothing, and ignores a unit that does not exist.
func (s server) order(mounts []clusterMount) string {
	var after []string
	for _, dir := range slices.Concat(s.disks, s.others) {
		for ; dir != "/"; dir = filepath.Dir(dir) {
			after = append(after, mountUnit(dir))
		}
	}
	slices.Sort(after)
	text := "[Unit]\n"
	for _, unit := range slices.Compact(slices.Clone(after)) {
		text += "After=" + unit + "\n"
	}
	for _, m := range mounts {
		if unit := mountUnit(m.dir); !slices.Contains(after, unit) { // Backups may go to a mount of another cluster.
			text += "Before=" + unit + "\n"
		}
	}
	return text
}

// sandbox lets a server write to its directories outside /var/lib/dfs.
func (s server) sandbox() string {
	var settings []string
	for _, dir := range slices.Concat(s.disks, s.others) {
		within := func(parents ...string) bool {
			return slices.ContainsFunc(parents, func(parent string) bool { return volume.Within(dir, parent) })
		}
		switch {
		case within("/var/lib/dfs"):
			continue
		case within("/home", "/root", "/run/user"):
			settings = append(settings, "ProtectHome=no")
		case within("/tmp", "/var/tmp"):
			settings = append(settings, "PrivateTmp=no")
		}
		// systemd fails a whole service if a path in ReadWritePaths gives an I/O error, so that
		// setting must not name a disk. With ProtectSystem=full, only the system's own files are
		// read-only.
		if slices.Contains(s.disks, dir) && !within("/usr", "/boot", "/efi", "/etc") {
			settings = append(settings, "ProtectSystem=full")
		} else {
			settings = append(settings, "ReadWritePaths="+quote("-"+dir))
		}
	}
	if slices.Sort(settings); len(settings) == 0 {
		return ""
	}
	return "\n[Service]\n" + strings.Join(slices.Compact(settings), "\n") + "\n"
}

// quote makes one word of a unit's setting (systemd.syntax(7)).
func quote(word string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "%", "%%", "\n", `\n`).Replace(word) + `"`
}

// mountUnit returns the name of the unit for a clean mount point (systemd-escape(1)).
func mountUnit(dir string) string {
	var name strings.Builder
	for i, c := range []byte(strings.TrimPrefix(dir, "/")) {
		switch {
		case c == '/':
			name.WriteByte('-')
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '_', c == ':', c == '.' && i > 0:
			name.WriteByte(c)
		default:
			fmt.Fprintf(&name, `\x%02x`, c)
		}
	}
	return name.String() + ".mount"
}
