package volume

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfs"
	"dfs/internal/vfs"
)

// Inspect describes the volume below a directory, which need not exist yet. declared lists the
// directories that the administrator knows to be encrypted, with all below them on the same mount.
func Inspect(dir string, declared []string) dfs.Volume {
	path, existing := resolve(dir)
	table, _ := cli.MountTable() // Without /proc, everything is unknown.
	at, m := locate(table, path)
	v := dfs.Volume{Device: m.Source, Encryption: encryptionOfAll(devicesOf("/sys", m))}
	if v.Encryption.Encrypted() {
		return v
	}
	covers := func(parent string) bool {
		name, _ := filepath.Abs(dir) // as in resolve
		if parent, _ = filepath.Abs(parent); !Within(name, parent) {
			return false // before any call to that directory's disk, which may hang
		}
		parent, _ = resolve(parent)
		return Within(parent, at.mountPoint)
	}
	if hasFscrypt(existing) {
		v.Encryption = dfs.EncryptionFscrypt
	} else if slices.ContainsFunc(declared, covers) {
		v.Encryption = dfs.EncryptionDeclared
	}
	return v
}

func hasFscrypt(dir string) bool {
	var st unix.Statx_t
	return unix.Statx(unix.AT_FDCWD, dir, 0, 0, &st) == nil && st.Attributes&unix.STATX_ATTR_ENCRYPTED != 0
}

// Locked reports whether fscrypt lacks the key of a directory. Its files then have other names.
func Locked(dir string) bool {
	if !hasFscrypt(dir) {
		return false
	}
	fd, err := unix.Open(dir, unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err == nil {
		_ = unix.Close(fd) // nothing was written
	}
	return vfs.IsKeyMissing(err)
}

// devicesOf returns the directories in sysfs of a mount's block devices, or nil if they are
// unknown.
func devicesOf(sys string, m cli.Mount) []string {
	number := fmt.Sprintf("%s/dev/block/%d:%d", sys, unix.Major(m.Device), unix.Minor(m.Device))
	if m.Type != "btrfs" {
		return []string{number}
	}
	// Btrfs has a number of its own, and names only one of its devices as the source.
	source, err := filepath.EvalSymlinks(m.Source)
	if err != nil {
		return nil
	}
	member, _ := filepath.Glob(sys + "/fs/btrfs/*/devices/" + filepath.Base(source))
	if len(member) != 1 {
		return nil
	}
	all, _ := filepath.Glob(filepath.Dir(member[0]) + "/*")
	return all
}

// encryptionOfAll returns the weakest encryption among some block devices.
func encryptionOfAll(devices []string) dfs.Encryption {
	var found []dfs.Encryption
	for _, device := range devices {
		found = append(found, encryptionOf(device))
	}
	switch {
	case slices.Contains(found, dfs.EncryptionPlain):
		return dfs.EncryptionPlain
	case len(found) == 0 || slices.Contains(found, dfs.EncryptionUnknown):
		return dfs.EncryptionUnknown
	}
	return dfs.EncryptionLUKS
}

// encryptionOf follows a block device down through partitions, LVM and RAID. It needs no
// privileges.
func encryptionOf(device string) dfs.Encryption {
	device, err := filepath.EvalSymlinks(device)
	if err != nil {
		return dfs.EncryptionUnknown
	}
	has := func(name string) bool {
		_, err := os.Stat(filepath.Join(device, name))
		return err == nil
	}
	uuid, _ := os.ReadFile(device + "/dm/uuid") // Only the device mapper has it.
	lower, _ := filepath.Glob(device + "/slaves/*")
	switch {
	case strings.HasPrefix(string(uuid), "CRYPT-LUKS"):
		return dfs.EncryptionLUKS
	case strings.HasPrefix(string(uuid), "CRYPT-PLAIN"), has("loop"): // The cipher, or the disk of the backing file, is not visible.
		return dfs.EncryptionUnknown
	case has("partition"):
		return encryptionOf(filepath.Dir(device))
	case len(lower) > 0:
		return encryptionOfAll(lower)
	}
	return dfs.EncryptionPlain
}
