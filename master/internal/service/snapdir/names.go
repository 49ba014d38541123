package snapdir

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/permission"
	"dfs/master/fsm"
)

// Snapshots of nested directories can have the same name. In .snapshot the nearest directory's
// keeps it, and the others are called NAME@ID.

// Entry is a name in a directory's .snapshot.
type Entry struct {
	Name []byte
	fsm.Snapshot
}

// Entries returns the entries of a live directory's .snapshot that the caller may enter, oldest
// first.
func Entries(v *fsm.View, c permission.Caller, dir dfs.InodeID) ([]Entry, error) {
	all, err := v.SnapshotsAround(dir, nil)
	if err != nil {
		return nil, err
	}
	nearest := make(map[string]dfs.Index, len(all))
	for _, s := range slices.Backward(all) {
		nearest[string(s.GetName())] = s.Index
	}
	entries := make([]Entry, 0, len(all))
	for _, s := range all {
		name := s.GetName()
		if nearest[string(name)] != s.Index {
			if name = qualified(s); nearest[string(name)] != 0 {
				continue // Lookup finds the snapshot that is really called so
			}
		}
		switch err := checkEntry(v, c, dir, s); {
		case err == nil:
			entries = append(entries, Entry{name, s})
		case !errors.Is(err, dfserr.ErrPermission):
			return nil, err
		}
	}
	slices.SortFunc(entries, func(a, b Entry) int { return cmp.Compare(a.Index, b.Index) })
	return entries, nil
}

// qualified returns NAME@ID, with as much of the name as fits.
func qualified(s fsm.Snapshot) []byte {
	suffix, name := fmt.Appendf(nil, "@%d", s.Index), s.GetName()
	return slices.Concat(name[:min(len(name), dfs.NameMax-len(suffix))], suffix)
}

// Lookup returns the snapshot that a name in a live directory's .snapshot stands for. Errors:
// ErrNotExist; ErrPermission if the caller may not enter it there.
func Lookup(v *fsm.View, c permission.Caller, dir dfs.InodeID, name []byte) (fsm.Snapshot, error) {
	found, err := v.SnapshotsAround(dir, func(s fsm.Snapshot) bool { return bytes.Equal(s.GetName(), name) })
	if at := bytes.LastIndexByte(name, '@'); len(found) == 0 && err == nil && at >= 0 {
		id, _ := strconv.ParseUint(string(name[at+1:]), 10, 64) // no snapshot has the id 0
		found, err = v.SnapshotsAround(dir, func(s fsm.Snapshot) bool { return uint64(s.Index) == id && bytes.Equal(qualified(s), name) })
	}
	if len(found) == 0 || err != nil {
		return fsm.Snapshot{}, cmp.Or(err, dfserr.Errorf(dfserr.ErrNotExist, "the directory has no snapshot named %q", name))
	}
	return found[0], checkEntry(v, c, dir, found[0])
}

// exists reports whether a live directory has a .snapshot: it is in a snapshot, or is set up to get
// one.
func exists(v *fsm.View, dir dfs.InodeID) (bool, error) {
	if _, named, err := v.Parent(dir); !named || err != nil { // a removed directory has no entries
		return false, err
	}
	d, err := v.DirSnapshots(dir)
	if err != nil || len(d.GetSnapshots())+len(d.GetSchedules()) > 0 || d.GetAllowed() {
		return err == nil, err
	}
	candidates := 0
	found, err := v.SnapshotsAround(dir, func(fsm.Snapshot) bool { candidates++; return candidates == 1 }) // the first nearly always has it
	if len(found) == 0 && err == nil && candidates > 1 {
		found, err = v.SnapshotsAround(dir, nil)
	}
	return len(found) > 0, err
}
