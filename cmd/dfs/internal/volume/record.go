package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/conf"
	"dfs/internal/platform"
)

// Record remembers on which file systems a server's directories have lain. Its file is in tls_dir,
// which the server needs anyway (docs/format/directories.md). A nil Record remembers nothing. It is
// safe for concurrent use.
type Record struct {
	file string // resolved

	mu        sync.Mutex
	locations map[string]location // guarded by mu; by absolute path
}

const recordHeader = `# dfs refuses a directory below while its disk is not mounted. To use one without that disk, delete its line.
# directory, mount point, path within the file system
`

// LoadRecord reads the record of a master or a chunkserver. It returns nil if tlsDir is empty.
func LoadRecord(tlsDir, server string) (*Record, error) {
	if tlsDir == "" {
		return nil, nil
	}
	r := &Record{file: filepath.Join(Resolve(tlsDir), server+".mounts"), locations: map[string]location{}}
	text, err := os.ReadFile(r.file)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		text, err = conf.PlainText(text)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read which disks this server has used: %w", err)
	}
	for i, line := range strings.Split(string(text), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		var dir string
		var l location
		if _, err := fmt.Sscanf(line, "%q %q %q", &dir, &l.mountPoint, &l.inner); err != nil {
			return nil, fmt.Errorf("%s: line %d is damaged; check that all disks are mounted, and delete that line", r.file, i+1)
		}
		r.locations[dir] = l
	}
	return r, nil
}

// Check returns an error if the file system on which a directory has lain is not mounted. Any other
// one may take its place, such as that of a new disk.
func (r *Record) Check(dir string) error {
	if r == nil {
		return nil
	}
	name, now := current(dir)
	r.mu.Lock()
	was, known := r.locations[name]
	r.mu.Unlock()
	if !known || now == (location{}) || !now.uncovers(was) {
		return nil
	}
	return fmt.Errorf("the disk of %s is not mounted at %s: mount it or its replacement. To use the directory without that disk, delete its line from %s",
		dir, was.mountPoint, r.file)
}

// Has reports whether a directory has lain on a file system of its own.
func (r *Record) Has(dir string) bool {
	if r == nil {
		return false
	}
	name, _ := filepath.Abs(dir) // as in resolve
	r.mu.Lock()
	defer r.mu.Unlock()
	_, known := r.locations[name]
	return known
}

// Remember stores where a directory lies now. It leaves out the file systems that the record itself
// needs, so it writes nothing on a machine with one disk.
func (r *Record) Remember(dir string) error {
	if r == nil {
		return nil
	}
	name, now := current(dir)
	r.mu.Lock()
	defer r.mu.Unlock()
	was, known := r.locations[name]
	switch needless := Within(r.file, now.mountPoint); {
	case now == was, now == location{}, needless && !known:
		return nil
	case needless:
		delete(r.locations, name)
	default:
		r.locations[name] = now
	}
	text := []byte(recordHeader)
	for _, dir := range slices.Sorted(maps.Keys(r.locations)) {
		text = fmt.Appendf(text, "%q %q %q\n", dir, r.locations[dir].mountPoint, r.locations[dir].inner)
	}
	if err := os.MkdirAll(filepath.Dir(r.file), 0o700); err != nil { // A new master has no keys yet.
		return err
	}
	return platform.ReplaceFile(r.file, text, 0o644)
}

// current returns a directory's key in the record, and its location.
func current(dir string) (name string, now location) {
	name, _ = filepath.Abs(dir) // as in resolve
	path := Resolve(dir)
	table, _ := cli.MountTable() // Without /proc, the location is unknown.
	now, _ = locate(table, path)
	return name, now
}
