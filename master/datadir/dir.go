package datadir

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/backup"
)

// The data directory (docs/format/master-directory.md):
//
//	identity   which cluster and which node this is; text, with a CRC
//	lock       held while a process uses the directory
//	log/       the Raft log and its snapshots
//	state/     the materialised state, rebuilt from log/ when it is lost
//	masters    the addresses of the masters, if there are several
//	restoring  the backup to restore, until the restore is finished
//	replaced   why no master may start here again
//	refused    why the other masters have refused this one at a new address
//	key-seed   the source of the secrets of keys, if the cluster has no certificates
const (
	IdentityFile = "identity"
	LockFile     = "lock"
	LogDir       = "log"
	StateDir     = "state"
	MastersFile  = "masters"
	BackupFile   = "restoring"
	replacedFile = "replaced"
	keySeedFile  = "key-seed"
)

// newDisk is the entry that a new file system may have at its root.
const newDisk = "lost+found"

// Versions of the layout above. A directory in restoringFormat holds a backup to restore, and one
// in joiningFormat has yet to copy another master's data. Both return to dirFormat when that is
// done.
const (
	dirFormat       = 1
	restoringFormat = 2
	joiningFormat   = 3
)

// Identity says which cluster and master a directory belongs to.
type Identity struct {
	Format  int
	Cluster dfs.ClusterID
	Node    uint64
	// Formatted is set once the log holds the cluster. From then on a missing log is an error.
	Formatted bool
	// Anew means that the log and the state must be discarded and copied from other masters.
	Resync bool
	// Without lists the chunkservers that a restore does not wait for.
	Without []dfs.ServerID
}

// Restoring reports whether the directory holds a backup whose restore is not finished.
func (i Identity) Restoring() bool { return i.Format == restoringFormat }

// Joining reports whether the directory has yet to copy the other masters' data.
func (i Identity) Joining() bool { return i.Format == joiningFormat }

// Dir is a locked data directory.
type Dir struct {
	path     string
	lock     *os.File
	Identity Identity
	Fresh    bool // Open has just created the identity

	marking sync.Mutex // held by MarkFormatted
	seeding sync.Mutex // held by KeySeed
	backups backups
}

// Open creates or opens the data directory, takes its lock and reads or writes its identity.
// want is the cluster that it must belong to, or 0. Errors name the directory and what to do:
// ErrInUse, ErrWrongCluster, ErrFormat, ErrCorrupt, ErrPermission.
func Open(path string, want dfs.ClusterID) (*Dir, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("master data directory %s cannot be created: %w; choose another directory, or fix its permissions", path, err)
	}
	if err := checkEmpty(path); err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(filepath.Join(path, LockFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("master data directory %s is not writable: %w; fix its owner or permissions, or choose another", path, err)
	}
	d := &Dir{path: path, lock: lock}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return nil, errors.Join(dfserr.Errorf(dfserr.ErrInUse,
			"master data directory %s is in use by a running master (stop that master, or choose another directory)", path), lock.Close())
	}
	if err := d.loadIdentity(want); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	if !d.Identity.Restoring() { // a crash just after a restore may have left the backup
		if err := os.Remove(filepath.Join(path, BackupFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, errors.Join(fmt.Errorf("master data directory %s: %w", path, err), lock.Close())
		}
	}
	d.loadBackup()
	return d, nil
}

// Close releases the lock.
func (d *Dir) Close() error { return d.lock.Close() }

// Path returns the path with which the directory was opened.
func (d *Dir) Path() string { return d.path }

// StatePath returns the directory of the materialised state.
func (d *Dir) StatePath() string { return filepath.Join(d.path, StateDir) }

// loadIdentity reads the identity file, or writes one where there is none.
func (d *Dir) loadIdentity(want dfs.ClusterID) error {
	file, err := os.Open(filepath.Join(d.path, IdentityFile))
	if errors.Is(err, fs.ErrNotExist) {
		return d.makeIdentity(want)
	}
	if err != nil {
		return fmt.Errorf("master data directory %s: %w", d.path, err)
	}
	defer func() { _ = file.Close() }() // nothing was written
	text, err := io.ReadAll(io.LimitReader(file, maxIdentity+1))
	if err != nil {
		return dfserr.Errorf(dfserr.ErrDiskFailed, "master data directory %s: read %s: %v", d.path, IdentityFile, err)
	}
	d.Identity, err = parseIdentity(text)
	if errors.Is(err, dfserr.ErrFormat) && d.Identity.Format == 0 && hasMetadata(d.path) { // a newer layout has a number
		err = dfserr.Errorf(dfserr.ErrCorrupt, "file %s is damaged", IdentityFile)
	}
	if err != nil {
		return fmt.Errorf("master data directory %s: %w", d.path, err)
	}
	if why, err := os.ReadFile(filepath.Join(d.path, replacedFile)); err == nil {
		return d.refuseRetired(string(why))
	}
	if want != 0 && d.Identity.Cluster != want {
		return dfserr.Errorf(dfserr.ErrWrongCluster, "master data directory %s belongs to cluster %s, not %s (is another cluster's disk mounted there?)",
			d.path, d.Identity.Cluster, want)
	}
	return nil
}

// RetireSuperseded retires a directory that a later master has superseded. The error includes
// advice.
func (d *Dir) RetireSuperseded(why error) error {
	return d.retire(fmt.Sprintf("is an old copy, or a newer master has replaced it: %s\nUse the newer master. If it is lost, "+
		"run 'dfs admin restore' with its latest backup. If there is no backup, create one from this directory with 'dfs admin salvage'",
		dfserr.Words(why)))
}

// RetireMistaken retires the directory of a cluster that should not have been created. Its advice
// is to move the directory, not to delete it: by the time an operator follows it, the real disk may
// be mounted there.
func (d *Dir) RetireMistaken(why error) error {
	return d.retire(fmt.Sprintf(
		"was empty, but %s\nIf the master's disk is not mounted, mount it and start again. If the data of that cluster's "+
			"master is lost, move this directory away and run 'dfs admin restore' with the latest backup. "+
			"If this master is meant for a new cluster, correct the master's address on that chunkserver and use another directory",
		dfserr.Words(why)))
}

// retire records why no master may start in this directory again, and returns that as an error.
func (d *Dir) retire(why string) error {
	return errors.Join(d.refuseRetired(why), WriteFile(d.path, replacedFile, []byte(why+"\n")))
}

func (d *Dir) refuseRetired(why string) error {
	return fmt.Errorf("master data directory %s %s", d.path, strings.TrimSpace(why))
}

// CheckExisting rejects a directory without a master's data. It creates nothing there.
func CheckExisting(path string) error {
	_, err := os.Stat(filepath.Join(path, IdentityFile))
	if errors.Is(err, fs.ErrPermission) { // for example, a mount point that root created with a strict umask
		return fmt.Errorf("it appears that the disk with the master's data is not mounted: the master's user cannot read %s. "+
			"Mount the disk and start again. If it is mounted, use chown to give the directory to that user", path)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil // Open reports any other problem
	}
	if err := checkEmpty(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return fmt.Errorf("it appears that the disk with the master's data is not mounted: %s is empty, "+
		"but this cluster's master kept its data there. Mount the disk and start again. "+
		"Only if the disk is lost: if other masters are running, join again with the command "+
		"that 'dfs admin token master' prints, and add --keep-config; otherwise restore the latest backup with 'dfs admin restore'", path)
}

// checkEmpty rejects a directory that has content but no identity file. It runs before anything is
// created there.
func checkEmpty(path string) error {
	entries, err := os.ReadDir(path)
	if err != nil {
		return fmt.Errorf("master data directory %s: %w", path, err)
	}
	if slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == IdentityFile }) {
		return nil
	}
	for _, e := range entries {
		if n := e.Name(); n == BackupFile || n == BackupFile+backup.PartSuffix {
			return dfserr.Errorf(dfserr.ErrFormat, "master data directory %s holds an interrupted restore (run 'dfs admin restore' again)",
				path)
		} else if hasMetadata(path) {
			return dfserr.Errorf(dfserr.ErrCorrupt, "master data directory %s has no %s file", path, IdentityFile)
		} else if n != LockFile && n != IdentityFile+".tmp" && n != newDisk {
			return dfserr.Errorf(dfserr.ErrFormat, "master data directory %s has no %s file but holds %q (choose an empty directory)",
				path, IdentityFile, n)
		}
	}
	return nil
}

// hasMetadata reports whether a directory has a log and a state. It is then a master's, whatever
// has become of its identity file.
func hasMetadata(path string) bool {
	_, logErr := os.Stat(filepath.Join(path, LogDir))
	_, stateErr := os.Stat(filepath.Join(path, StateDir))
	return logErr == nil && stateErr == nil
}

func (d *Dir) makeIdentity(want dfs.ClusterID) error {
	d.Identity = Identity{Format: dirFormat, Cluster: want, Node: randomID()}
	if want == 0 {
		d.Identity.Cluster = dfs.ClusterID(randomID())
	}
	d.Fresh = true
	if err := WriteFile(d.path, IdentityFile, d.Identity.encode()); err != nil {
		return fmt.Errorf("master data directory %s is not writable: %w", d.path, err)
	}
	return nil
}

// ClusterIn returns the cluster that a master's data directory belongs to. The error wraps
// fs.ErrNotExist if the directory has no data.
func ClusterIn(path string) (dfs.ClusterID, error) {
	text, err := os.ReadFile(filepath.Join(path, IdentityFile))
	if err != nil {
		return 0, err
	}
	i, err := parseIdentity(text)
	return i.Cluster, err
}

// Join prepares an empty directory for an additional master of a cluster. An id of 0 picks a random
// one.
func Join(path string, cluster dfs.ClusterID, id uint64) error {
	d, err := Open(path, cluster)
	if err != nil {
		return err
	}
	if !d.Fresh {
		if d.Identity.Joining() && d.Identity.Node == id { // a repeated call
			return d.Close()
		}
		return errors.Join(dfserr.Errorf(dfserr.ErrNotEmpty, "master data directory %s", path), d.Close())
	}
	d.Identity.Format, d.Identity.Node = joiningFormat, cmp.Or(id, d.Identity.Node)
	return errors.Join(WriteFile(path, IdentityFile, d.Identity.encode()), d.Close())
}

// MarkFormatted records in the identity file that the log holds the cluster.
func (d *Dir) MarkFormatted() error {
	d.marking.Lock()
	defer d.marking.Unlock()
	if d.Identity.Formatted {
		return nil
	}
	next := d.Identity
	next.Format, next.Formatted = dirFormat, true
	if err := WriteFile(d.path, IdentityFile, next.encode()); err != nil {
		return fmt.Errorf("master data directory %s: %w", d.path, err)
	}
	d.Identity.Format, d.Identity.Formatted = next.Format, true // only these fields: calls read the others concurrently
	return nil
}

// MarkResync makes the next start discard the data and copy it from other masters. The master gets
// a new id, because the first entries that it receives may name the old id as the only voter.
func (d *Dir) MarkResync() error {
	next := Identity{Format: joiningFormat, Cluster: d.Identity.Cluster, Node: randomID(), Resync: true}
	return WriteFile(d.path, IdentityFile, next.encode())
}

// MarkEmptied records that the data has been discarded.
func (d *Dir) MarkEmptied() error {
	next := d.Identity
	next.Resync = false
	if err := WriteFile(d.path, IdentityFile, next.encode()); err != nil {
		return fmt.Errorf("master data directory %s: %w", d.path, err)
	}
	d.Identity = next
	return nil
}

// MarkRestored records that the log now starts with the restored state, and removes the backup.
func (d *Dir) MarkRestored() error {
	next := Identity{Format: dirFormat, Cluster: d.Identity.Cluster, Node: d.Identity.Node, Formatted: true}
	if err := WriteFile(d.path, IdentityFile, next.encode()); err != nil {
		return fmt.Errorf("master data directory %s: %w", d.path, err)
	}
	d.Identity = next
	if err := os.Remove(filepath.Join(d.path, BackupFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("master data directory %s: %w", d.path, err)
	}
	return nil
}

// maxIdentity bounds the identity file, in bytes.
const maxIdentity = 4096

// encode returns the file's text. Its last line is the CRC of the preceding lines.
func (i Identity) encode() []byte {
	body := fmt.Sprintf("dfs master\nformat %d\ncluster %s\nnode %016x\nformatted %t\n", i.Format, i.Cluster, i.Node, i.Formatted)
	if i.Resync {
		body += "anew true\n"
	}
	for _, id := range i.Without {
		body += fmt.Sprintf("without %s\n", id)
	}
	return fmt.Appendf([]byte(body), "crc %08x\n", dfs.CRC([]byte(body)))
}

// parseIdentity parses the output of encode. It reports a newer layout as ErrFormat, not as
// corruption.
func parseIdentity(text []byte) (Identity, error) {
	var i Identity
	if len(text) > maxIdentity {
		return i, dfserr.Errorf(dfserr.ErrCorrupt, "file %s is over %d bytes long", IdentityFile, maxIdentity)
	}
	at := bytes.LastIndex(text, []byte("crc "))
	if at < 0 || !bytes.HasPrefix(text, []byte("dfs master\n")) {
		return i, dfserr.Errorf(dfserr.ErrFormat, "file %s does not belong to a dfs master", IdentityFile)
	}
	if want := fmt.Sprintf("crc %08x\n", dfs.CRC(text[:at])); string(text[at:]) != want {
		return i, dfserr.Errorf(dfserr.ErrCorrupt, "file %s fails its checksum", IdentityFile)
	}
	for line := range strings.Lines(string(text[:at])) {
		var err error
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), " "); key {
		case "format":
			_, err = fmt.Sscanf(value, "%d", &i.Format)
		case "cluster":
			_, err = fmt.Sscanf(value, "%x", (*uint64)(&i.Cluster))
		case "node":
			_, err = fmt.Sscanf(value, "%x", &i.Node)
		case "formatted":
			i.Formatted, err = strconv.ParseBool(value)
		case "anew":
			i.Resync, err = strconv.ParseBool(value)
		case "without":
			var id dfs.ServerID
			_, err = fmt.Sscanf(value, "%x", (*uint64)(&id))
			i.Without = append(i.Without, id)
		}
		if err != nil {
			return i, dfserr.Errorf(dfserr.ErrCorrupt, "file %s: line %q", IdentityFile, line)
		}
	}
	if i.Format < dirFormat || i.Format > joiningFormat {
		return i, dfserr.Errorf(dfserr.ErrFormat, "layout version %d, but this version of dfs supports %d (use the version that wrote it)",
			i.Format, joiningFormat)
	}
	if i.Cluster == 0 || i.Node == 0 {
		return i, dfserr.Errorf(dfserr.ErrCorrupt, "file %s names no cluster or no node", IdentityFile)
	}
	return i, nil
}

// WriteFile replaces dir/name atomically: after a crash it holds the old or the new bytes.
func WriteFile(dir, name string, data []byte) error {
	tmp := filepath.Join(dir, name+".tmp")
	f, err := os.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := os.Rename(tmp, filepath.Join(dir, name)); err != nil {
		return err
	}
	parent, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(parent.Sync(), parent.Close())
}

// randomID returns a random non-zero number.
func randomID() uint64 {
	for {
		var b [8]byte
		_, _ = rand.Read(b[:]) // never fails (crypto/rand)
		if id := binary.LittleEndian.Uint64(b[:]); id != 0 {
			return id
		}
	}
}
