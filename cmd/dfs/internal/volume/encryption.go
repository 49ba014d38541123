package volume

import (
	"path/filepath"
	"slices"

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
	v := dfs.Volume{Device: m.Source, Encryption: thisKernel().encryptionOfMount(m)}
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
