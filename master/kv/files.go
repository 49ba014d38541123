package kv

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// Names in a metadata directory and in a generation (docs/format/metadata.md).
const (
	ownerFile    = "OWNER"   // locked while a DB is open
	currentFile  = "CURRENT" // names the live generation
	genPrefix    = "gen-"
	syncedFile   = "SYNCED"  // in a generation: what SyncTo made durable
	cleanFile    = "CLEAN"   // in a generation: the clean-shutdown marker; removed by Open
	statusFile   = "STATUS"  // in a generation: whether it may be damaged
	damagedFile  = "DAMAGED" // in a generation: how releases up to 0.4.0 recorded damage
	sizeFile     = "SIZE"    // in a generation: the size of the state stream; optional
	statusMagic  = "dfskvsta1"
	sizeMagic    = "dfskvsiz1"
	currentMagic = "dfskvcur1"
	markMagic    = "dfskvmrk1"
)

// SetAside is the subdirectory of a metadata directory that holds the last generation that Discard
// set aside.
const SetAside = "corrupt"

// dirLock is an advisory lock on a metadata directory.
type dirLock struct{ f *os.File }

func lockDir(dir string) (*dirLock, error) {
	f, err := os.OpenFile(filepath.Join(dir, ownerFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock metadata directory: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		err = errors.Join(dfserr.Errorf(dfserr.ErrInUse, "metadata directory %s (%v)", dir, err), f.Close())
		return nil, err
	}
	return &dirLock{f}, nil
}

func (l *dirLock) release() error { return l.f.Close() }

// maxSmallFile bounds what readChecked allocates.
const maxSmallFile = 4 << 10

// readChecked reads a small file and verifies its checksum. It returns nil for a missing file.
func readChecked(name string) (b []byte, err error) {
	info, err := os.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil && info.Size() > maxSmallFile {
		err = dfserr.Errorf(dfserr.ErrCorrupt, "%d bytes long", info.Size())
	}
	if err == nil {
		b, err = os.ReadFile(name)
	}
	if err == nil {
		b, err = vfs.CheckCRC(b)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return b, nil
}

// writeDurable replaces file dir/name by content, atomically and durably.
func writeDurable(dir, name string, content []byte) error {
	disk, err := vfs.OS(dir)
	if err == nil {
		err = errors.Join(vfs.WriteFile(disk, name, content, 0o600), disk.Close())
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", filepath.Join(dir, name), err)
	}
	return nil
}

// syncPath fsyncs a file or a directory.
func syncPath(path string) error {
	f, err := vfs.Patiently(func() (*os.File, error) { return os.Open(path) })
	if err != nil {
		return fmt.Errorf("sync: %w", err)
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("sync %s: %w", path, err)
	}
	return nil
}

// readCurrent returns the name of the live generation, "" for none.
func readCurrent(dir string) (string, error) {
	b, err := readChecked(filepath.Join(dir, currentFile))
	if b == nil || err != nil {
		return "", err
	}
	name, ok := strings.CutPrefix(string(b), currentMagic+" ")
	if !ok || !validGeneration(name) {
		return "", dfserr.Errorf(dfserr.ErrFormat, "file %s begins with %.16q", filepath.Join(dir, currentFile), b)
	}
	return name, nil
}

func writeCurrent(dir, name string) error {
	return writeDurable(dir, currentFile, vfs.WithCRC([]byte(currentMagic+" "+name)))
}

func validGeneration(name string) bool {
	digits, ok := strings.CutPrefix(name, genPrefix)
	_, err := strconv.ParseUint(digits, 16, 64)
	return ok && err == nil && len(digits) == 16
}

// nextGeneration returns a name that no generation in dir has.
func nextGeneration(dir string) (string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", fmt.Errorf("metadata directory: %w", err)
	}
	var highest uint64
	for _, e := range entries {
		if validGeneration(e.Name()) {
			n, _ := strconv.ParseUint(e.Name()[len(genPrefix):], 16, 64)
			highest = max(highest, n)
		}
	}
	return fmt.Sprintf("%s%016x", genPrefix, highest+1), nil
}

// RemoveUnfinished removes the unfinished generations and tables that a crash or a full disk has
// left in a metadata directory that is not open. Open does the same; call this first to measure the
// free space. It returns what DB.Reserve will be, approximately. It leaves the directory alone if
// it is missing or Open will refuse it.
func RemoveUnfinished(dir string) (reserve int64, err error) {
	if !exists(dir) {
		return 0, nil
	}
	lock, err := lockDir(dir)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, lock.release()) }()
	name, readErr := readCurrent(dir)
	if readErr != nil || name == "" {
		return 0, nil
	}
	if err := removeOtherGenerations(dir, name); err != nil {
		return 0, err
	}
	path := filepath.Join(dir, name)
	tables, readErr := readManifest(path)
	if readErr != nil || !exists(path) {
		return 0, nil
	}
	if err := removeLeftovers(path, tables); err != nil {
		return 0, err
	}
	memtables, err := memtableFiles(path)
	opts, full := Options{}.withDefaults(), max(0, len(memtables)-1) // the floor allows for the one that was being filled
	return compactionBytes(withMemtables(tables, full, opts), opts), err
}

// removeOtherGenerations removes the generations that an interrupted or earlier restore left
// behind.
func removeOtherGenerations(dir, keep string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("metadata directory: %w", err)
	}
	for _, e := range entries {
		if validGeneration(e.Name()) && e.Name() != keep {
			if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
				return fmt.Errorf("metadata directory: %w", err)
			}
		}
	}
	return nil
}

// Discard sets the state in dir aside, as dir/corrupt, so that the next Open begins with an empty
// one. An older dir/corrupt is removed. The directory must not be open.
func Discard(dir string) error {
	lock, err := lockDir(dir)
	if err != nil {
		return err
	}
	name, err := readCurrent(dir)
	if err == nil && name != "" {
		err = errors.Join(os.RemoveAll(filepath.Join(dir, SetAside)), os.Rename(filepath.Join(dir, name), filepath.Join(dir, SetAside)))
	} else {
		err = removeOtherGenerations(dir, "") // CURRENT is unreadable, so the live generation is unknown
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err == nil {
		if err = os.Remove(filepath.Join(dir, currentFile)); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	if err == nil {
		err = syncPath(dir)
	}
	if err = errors.Join(err, lock.release()); err != nil {
		return fmt.Errorf("discard metadata in %s: %w", dir, err)
	}
	return nil
}

// writeMark writes an applied record to a marker file of a generation.
func writeMark(genPath, name string, rec appliedRecord) error {
	b := append([]byte(markMagic), binary.BigEndian.AppendUint64(nil, uint64(rec.index))...)
	return writeDurable(genPath, name, vfs.WithCRC(append(b, rec.encode()...)))
}

// readMark reads what writeMark wrote.
func readMark(genPath, name string) (rec appliedRecord, found bool, err error) {
	path := filepath.Join(genPath, name)
	b, err := readChecked(path)
	if b == nil || err != nil {
		return appliedRecord{}, false, err
	}
	return decodeMark(path, b)
}

func decodeMark(path string, b []byte) (appliedRecord, bool, error) {
	body, ok := strings.CutPrefix(string(b), markMagic)
	if !ok || len(body) != 8+appliedSize {
		return appliedRecord{}, false, dfserr.Errorf(dfserr.ErrFormat, "file %s begins with %.16q", path, b)
	}
	index := dfs.Index(binary.BigEndian.Uint64([]byte(body)))
	rest := []byte(body)[8:]
	if index == 0 { // an empty state that was closed cleanly
		return appliedRecord{}, true, nil
	}
	rec, err := decodeApplied(index, rest)
	return rec, err == nil, err
}
