package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// Keeper keeps the latest backups of one cluster in a directory, which others may use, too: it
// removes only what it has made. It belongs to one goroutine.
type Keeper struct {
	FS      vfs.FS // whose root is the directory
	Cluster dfs.ClusterID
	Keep    int // so many stay
	Days    int // and of those before them one a day, for so many days
}

// dailyGap is how far apart those at least are that stay for a day each. The next backup after 24 hours
// may be an hour late.
const dailyGap = 23*time.Hour + 30*time.Minute

// Kept is a backup in the directory, as its name tells.
type Kept struct {
	Name  string
	Index dfs.Index
	Time  time.Time
}

const (
	nameLayout = "dfs-%s-%020d-%s" + nameSuffix // cluster, index, time
	nameSuffix = ".backup"
	timeLayout = "20060102T150405Z"
)

func nameOf(cluster dfs.ClusterID, index dfs.Index, at time.Time) string {
	return fmt.Sprintf(nameLayout, cluster, index, at.UTC().Format(timeLayout))
}

// parseName undoes nameOf for backups of one cluster.
func parseName(cluster dfs.ClusterID, name string) (Kept, bool) {
	k := Kept{Name: name}
	var of dfs.ClusterID
	var at string
	if _, err := fmt.Sscanf(strings.ReplaceAll(name, "-", " "), "dfs %x %d %s", (*uint64)(&of), &k.Index, &at); err != nil {
		return k, false
	}
	var err error
	k.Time, err = time.Parse(timeLayout, strings.TrimSuffix(at, nameSuffix))
	return k, err == nil && nameOf(cluster, k.Index, k.Time) == name
}

// List returns the backups that are there, oldest first.
func (k *Keeper) List() ([]Kept, error) {
	entries, err := k.FS.ReadDir(".")
	if err != nil {
		return nil, dfserr.Errorf(err, "list backups")
	}
	var list []Kept
	for _, e := range entries {
		if one, ok := parseName(k.Cluster, e.Name()); ok && e.Type().IsRegular() {
			list = append(list, one)
		}
	}
	// The index tells what is newer, whatever the clock has done.
	slices.SortFunc(list, func(a, b Kept) int { return cmp.Or(cmp.Compare(a.Index, b.Index), a.Time.Compare(b.Time)) })
	return list, nil
}

// surplus returns those of a list, oldest first, that are not to stay. Only how far the times of
// two neighbours are apart counts: a clock that is set, by however much, costs the place of one
// day.
func (k *Keeper) surplus(list []Kept) (extra []Kept) {
	var days []Kept
	for _, one := range list[:max(0, len(list)-k.Keep)] {
		if n := len(days); n > 0 && one.Time.Sub(days[n-1].Time).Abs() < dailyGap {
			extra = append(extra, one)
		} else {
			days = append(days, one)
		}
	}
	return append(extra, days[:max(0, len(days)-k.Days)]...)
}

// Add makes a backup and then removes the oldest that are not to stay. state writes the stream of
// package kv. With an error that wraps nothing but the removal's, the backup is there all the same.
func (k *Keeper) Add(h Header, state func(w io.Writer) error) (Kept, error) {
	h.Time = h.Time.UTC().Truncate(time.Second)
	made := Kept{nameOf(h.Cluster, h.Index, h.Time), h.Index, h.Time}
	for {
		_, err := Put(k.FS, made.Name, true, func(w io.Writer) error { return Write(w, h, state) })
		if err == nil {
			return made, k.prune()
		}
		if !errors.Is(err, dfserr.ErrNoSpace) || !k.removeOldest() {
			return Kept{}, err
		}
	}
}

// removeOldest removes the oldest backup for a new one, but never the last.
func (k *Keeper) removeOldest() bool {
	list, err := k.List()
	return err == nil && len(list) > 1 && k.FS.Remove(list[0].Name) == nil
}

// prune removes the oldest backups, and what was left of attempts that were cut short.
func (k *Keeper) prune() error {
	list, err := k.List()
	if err != nil {
		return err
	}
	entries, err := k.FS.ReadDir(".")
	if err != nil {
		return dfserr.Errorf(err, "list backups")
	}
	var old []string
	for _, e := range entries {
		whole, cut := strings.CutSuffix(e.Name(), PartSuffix)
		if _, ok := parseName(k.Cluster, whole); ok && cut {
			old = append(old, e.Name())
		}
	}
	for _, one := range k.surplus(list) {
		old = append(old, one.Name)
	}
	var errs []error
	for _, name := range old {
		if err := k.FS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, dfserr.Errorf(err, "remove old backup %s", name))
		}
	}
	return errors.Join(errs...)
}
