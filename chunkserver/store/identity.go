package store

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// Names in a disk's root.
const (
	identityFile = "identity"
	lockFile     = "lock"
	chunksDir    = "chunks"
	failedFile   = "FAILED" // says why the disk failed
)

// Versions of a disk's layout. Version 1 has the identity file and chunks/<hh>/; version 2 adds
// packs, version 3 logs with pins and layers, version 4 fragments and lostDir, and version 5 bases
// with short tables of writers.
const (
	filesLayout       = 1
	packsLayout       = 2
	pinsLayout        = 3
	fragmentsLayout   = 4
	shortTablesLayout = 5
	latestLayout      = shortTablesLayout
)

// Identity names the cluster and server that own a disk. It is set when the disk is formatted.
type Identity struct {
	Cluster dfs.ClusterID
	Server  dfs.ServerID
	Disk    uint64 // random; identifies the disk permanently
}

const identityLayout = "dfs-chunkserver-disk %d\ncluster %016x\nserver %016x\ndisk %016x\n"

// masterIdentity is the start of the identity file in a master's directory.
const masterIdentity = "dfs master\n"

// encode returns the contents of the identity file of a disk with a layout.
func (id Identity) encode(layout int) []byte {
	b := fmt.Appendf(nil, identityLayout, layout, uint64(id.Cluster), uint64(id.Server), id.Disk)
	return fmt.Appendf(b, "crc %08x\n", dfs.CRC(b))
}

// decodeIdentity accepts exactly what encode writes. It returns ErrFormat for a later layout
// version, and ErrCorrupt for anything else.
func decodeIdentity(b []byte) (id Identity, version int, _ error) {
	if n, err := fmt.Sscanf(string(b), identityLayout, &version, (*uint64)(&id.Cluster), (*uint64)(&id.Server), &id.Disk); n >= 1 && version > latestLayout {
		return Identity{}, 0, dfserr.Errorf(dfserr.ErrFormat, "layout version %d, but this version of dfs supports %d", version, latestLayout)
	} else if err != nil {
		return Identity{}, 0, dfserr.Errorf(dfserr.ErrCorrupt, "cannot parse the identity file (%v)", err)
	}
	if version < filesLayout || !bytes.Equal(id.encode(version), b) {
		return Identity{}, 0, dfserr.Errorf(dfserr.ErrCorrupt, "identity file fails its checksum")
	}
	return id, version, nil
}

// requireLayout raises the disk's layout version durably, so that releases which do not support it
// refuse the disk from now on.
func (d *disk) requireLayout(version int) error {
	d.layoutMu.Lock()
	defer d.layoutMu.Unlock()
	if err := d.failed(); err != nil || d.layout >= version {
		return err
	}
	identity := Identity{Cluster: d.s.cluster, Server: d.s.server, Disk: d.id}
	if err := vfs.WriteFile(d.FS, identityFile, identity.encode(version), 0o644); err != nil {
		return d.classify("write "+identityFile, err)
	}
	d.layout = version
	return nil
}

// Format makes an empty directory a disk of the store, durably: it lays out the directories and
// writes the identity file last, so that an interrupted Format can be repeated. ErrExist when the
// disk is formatted already; ErrInvalid for an identity with a zero field; ErrNotEmpty when the
// directory holds something else.
func Format(disk Disk, id Identity) error {
	if id.Cluster == 0 || id.Server == 0 || id.Disk == 0 {
		return dfserr.Errorf(dfserr.ErrInvalid, "identity %+v for disk %s has a zero field", id, disk.Name)
	}
	unlock, err := lockDisk(disk)
	if err != nil {
		return err
	}
	defer unlock.Close()
	if _, err := ReadIdentity(disk); err == nil {
		return dfserr.Errorf(dfserr.ErrExist, "disk %s is already formatted", disk.Name)
	} else if !errors.Is(err, dfserr.ErrNotExist) {
		return err
	}
	if err := checkEmpty(disk); err != nil {
		return err
	}
	if err := layOut(disk); err != nil {
		return diskError(disk, "create directories on", err)
	}
	if err := vfs.WriteFile(disk.FS, identityFile, id.encode(filesLayout), 0o644); err != nil {
		return diskError(disk, "write identity of", err)
	}
	return nil
}

// checkEmpty refuses an unformatted directory that holds anything but the leftovers of a probe
// and of an interrupted Format.
func checkEmpty(disk Disk) error {
	entries, err := disk.FS.ReadDir(".")
	if err != nil {
		return diskError(disk, "list", err)
	}
	for _, e := range entries {
		switch e.Name() {
		case lockFile, probeFile, chunksDir, identityFile + ".tmp", "lost+found":
		default:
			return fmt.Errorf("disk %s: %w: it holds %q and no identity file; use an empty directory",
				disk.Name, dfserr.ErrNotEmpty, e.Name())
		}
	}
	return nil
}

// layOut creates the directories that are missing and makes them durable.
func layOut(disk Disk) error {
	if err := vfs.MkdirAll(disk.FS, chunksDir, 0o700); err != nil {
		return err
	}
	entries, err := disk.FS.ReadDir(chunksDir)
	if err != nil {
		return err
	}
	have := map[string]bool{}
	for _, e := range entries {
		have[e.Name()] = true
	}
	missing := false
	for i := range 256 {
		name := fmt.Sprintf("%02x", i)
		if have[name] {
			continue
		}
		missing = true
		if err := disk.FS.Mkdir(chunksDir+"/"+name, 0o700); err != nil {
			return err
		}
	}
	if !missing {
		return nil
	}
	return disk.FS.SyncDir(chunksDir)
}

// ReadIdentity reads a disk's identity. ErrNotExist when it is not formatted, ErrFormat when a
// newer program formatted it or it is a master's directory, ErrCorrupt when the file is damaged,
// ErrPermission or ErrDiskFailed when it cannot be read; each names the directory and what to do.
func ReadIdentity(disk Disk) (Identity, error) {
	id, _, err := readIdentity(disk)
	return id, err
}

// readIdentity is like ReadIdentity, and also returns the layout version.
func readIdentity(disk Disk) (Identity, int, error) {
	b, err := vfs.ReadFile(disk.FS, identityFile, 4*dfs.KiB)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Identity{}, 0, dfserr.Errorf(dfserr.ErrNotExist, "disk %s has no identity file: mount it if it is a mount point, or format it", disk.Name)
	case errors.Is(err, vfs.ErrTooLong):
		return Identity{}, 0, dfserr.Errorf(dfserr.ErrCorrupt,
			"disk %s: identity file is too long: restore it, or use an empty directory and let the cluster re-replicate the chunks",
			disk.Name)
	case err != nil:
		return Identity{}, 0, diskError(disk, "read identity of", err)
	case bytes.HasPrefix(b, []byte(masterIdentity)):
		return Identity{}, 0, dfserr.Errorf(dfserr.ErrFormat,
			"disk %s is a master's data directory and holds the cluster's metadata: use another directory", disk.Name)
	}
	id, layout, err := decodeIdentity(b)
	switch {
	case errors.Is(err, dfserr.ErrFormat):
		return id, 0, dfserr.Errorf(dfserr.ErrFormat, "disk %s was written by a newer version of dfs (%v): upgrade, or use another directory",
			disk.Name, err)
	case err != nil:
		return id, 0, dfserr.Errorf(dfserr.ErrCorrupt,
			"disk %s: %v: restore it, or use an empty directory and let the cluster re-replicate the chunks",
			disk.Name, err)
	}
	return id, layout, nil
}

// CheckWritable checks that an unformatted disk could be formatted and used. It creates only the
// lock file, and not even that with ErrNotEmpty. Its other errors are ErrInUse, ErrPermission,
// ErrNoSpace and ErrDiskFailed. Each names the directory and what to do.
func CheckWritable(disk Disk) error {
	if err := checkEmpty(disk); err != nil {
		return err
	}
	unlock, err := lockDisk(disk)
	if err != nil {
		return err
	}
	if err := unlock.Close(); err != nil {
		return diskError(disk, "unlock", err)
	}
	return nil
}

// lockDisk takes the disk's lock, which also shows that the directory is writable.
func lockDisk(disk Disk) (vfs.Unlocker, error) {
	unlock, err := disk.FS.Lock(lockFile)
	if errors.Is(err, vfs.ErrLocked) {
		return nil, dfserr.Errorf(dfserr.ErrInUse, "disk %s is in use by another process: stop it, or use another directory", disk.Name)
	}
	if err != nil {
		return nil, diskError(disk, "lock", err)
	}
	return unlock, nil
}

// diskError turns an error of the file system into one for operators.
func diskError(disk Disk, what string, err error) error {
	switch {
	case errors.Is(err, fs.ErrPermission):
		return dfserr.Errorf(dfserr.ErrPermission,
			"cannot %s disk %s (%v): mount the disk, and chown the directory to the chunkserver's user", what, disk.Name, err)
	case vfs.IsReadOnly(err):
		return Faultf(dfs.DiskInaccessible, "cannot %s disk %s (%v): %s", what, disk.Name, err, vfs.ReadOnlyHint)
	case vfs.IsNoSpace(err):
		return dfserr.Errorf(dfserr.ErrNoSpace, "cannot %s disk %s", what, disk.Name)
	case dfserr.IsShortage(err):
		return dfserr.Errorf(dfserr.ErrBusy, "cannot %s disk %s: %v", what, disk.Name, err)
	}
	return dfserr.Errorf(dfserr.ErrDiskFailed, "cannot %s disk %s (%v): check the disk, or remove it from the configuration", what, disk.Name, err)
}
