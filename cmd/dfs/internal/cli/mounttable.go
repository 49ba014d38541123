package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Mount is a line of /proc/self/mountinfo (proc_pid_mountinfo(5)).
type Mount struct {
	Device uint64
	Root   string // the directory of the file system that appears at Dir; not "/" for most bind mounts
	Dir    string
	Type   string
	Source string

	ID, Parent   string // of this mount, and of the one on which it is mounted
	Options      string // of this mount alone, such as "ro,nosuid"
	SuperOptions string // of the file system, with their escapes
}

// MountTable lists the mounts of this process. Of two on one directory, the later one is usually on
// top; Parent tells for sure.
func MountTable() ([]Mount, error) { return MountTableOf("/proc/self") }

// MountTableOf is MountTable for the process with a directory in /proc.
func MountTableOf(process string) (all []Mount, err error) {
	text, err := os.ReadFile(process + "/mountinfo")
	for line := range strings.Lines(string(text)) {
		mount, system, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " - ")
		at, what := strings.Split(mount, " "), strings.Split(system, " ")
		var major, minor uint32
		if len(at) < 6 || len(what) < 3 {
			continue
		}
		if _, err := fmt.Sscanf(at[2], "%d:%d", &major, &minor); err == nil {
			all = append(all, Mount{
				Device: unix.Mkdev(major, minor), Root: UnescapeMountField(at[3]), Dir: UnescapeMountField(at[4]), Type: what[0], Source: UnescapeMountField(what[1]),
				ID: at[0], Parent: at[1], Options: at[5], SuperOptions: what[2],
			})
		}
	}
	return all, err
}

// mountEscape matches an escape in a mount table or in fstab.
var mountEscape = regexp.MustCompile(`\\([0-3][0-7]{2}|\\)`)

// UnescapeMountField decodes a field of a mount table or of fstab, in which \040 is a space.
func UnescapeMountField(field string) string {
	return mountEscape.ReplaceAllStringFunc(field, func(escape string) string {
		if b, err := strconv.ParseUint(escape[1:], 8, 8); err == nil {
			return string([]byte{byte(b)})
		}
		return `\`
	})
}

// IsCluster reports whether m is a mount of any cluster.
func (m Mount) IsCluster() bool { return m.Type == "fuse.dfs" }

// Names reports whether m is a mount of a cluster whose source has this master, spelled in the same
// way. If not, it may still be the same cluster.
func (m Mount) Names(master string) bool {
	return m.IsCluster() && NamesMaster(m.Source, master)
}

// NamesMaster reports whether a source of the form MASTERS:/DIR has this master.
func NamesMaster(source, master string) bool {
	masters, _, _ := strings.Cut(source, ":/")
	return slices.Contains(strings.Split(masters, ","), master)
}

// MountOf reports whether a device is a mount that Names this master.
func MountOf(device uint64, master string) bool {
	all, _ := MountTable() // on error the list is empty
	return slices.ContainsFunc(all, func(m Mount) bool { return m.Device == device && m.Names(master) })
}

// IsFileSystemRoot reports whether a whole file system is known to be mounted on a directory. A
// bind mount of a subdirectory, as into a container, does not count.
func IsFileSystemRoot(dir string) bool {
	all, _ := MountTable() // on error the list is empty
	dir, err := filepath.EvalSymlinks(dir)
	return err == nil && slices.ContainsFunc(all, func(m Mount) bool { return m.Dir == dir && m.Root == "/" })
}

// MountWith returns the mount that has a path without symbolic links.
func MountWith(table []Mount, real string) (m Mount) {
	for _, other := range table {
		if _, ok := Below(other.Dir, real); ok && len(other.Dir) >= len(m.Dir) {
			m = other
		}
	}
	return m
}

// Below returns the rest of a clean absolute path that is at or below dir.
func Below(dir, name string) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(strings.TrimSuffix(name, "/")+"/", strings.TrimSuffix(dir, "/")+"/")
	return strings.TrimSuffix(rest, "/"), ok
}
