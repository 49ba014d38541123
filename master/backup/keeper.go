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

	"dfs/internal/agekey"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/vfs"
)

// Keeper retains the latest backups of one cluster in a directory. The directory may be shared,
// because Keeper removes only its own files. It is not safe for concurrent use.
type Keeper struct {
	FS      vfs.FS // rooted at the directory
	Cluster dfs.ClusterID
	Keep    int // number of newest backups to retain
	Days    int // number of older, daily backups to retain

	Recipients agekey.Recipients // of new backups
}

// dailyGap is the minimum time between two daily backups. It is less than a day, because the next
// backup after 24 hours may be an hour late.
const dailyGap = 23*time.Hour + 30*time.Minute

// Kept describes a backup in the directory, as parsed from its name.
type Kept struct {
	Name  string
	Index dfs.Index
	Time  time.Time
}

// Encrypted reports whether the backup is encrypted.
func (k Kept) Encrypted() bool { return strings.HasSuffix(k.Name, ageSuffix) }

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
	name = strings.TrimSuffix(name, ageSuffix)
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
	// Sort by index first, because the clock may have jumped.
	slices.SortFunc(list, func(a, b Kept) int { return cmp.Or(cmp.Compare(a.Index, b.Index), a.Time.Compare(b.Time)) })
	return list, nil
}

// surplus returns the backups to remove from a list that is sorted oldest first. It uses only the
// time between neighbors, so a clock jump of any size costs at most one daily backup.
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

// Add writes a backup and then removes the surplus ones. state writes the stream of package kv. If
// only the removal fails, Add returns the new backup together with the error.
func (k *Keeper) Add(h Header, state func(w io.Writer) error) (Kept, error) {
	h.Time = h.Time.UTC().Truncate(time.Second)
	made := Kept{nameOf(h.Cluster, h.Index, h.Time), h.Index, h.Time}
	if k.Recipients.Encrypts() {
		made.Name += ageSuffix
	}
	if err := k.checkStaysEncrypted(); err != nil {
		return Kept{}, err
	}
	for {
		_, err := Put(k.FS, made.Name, true, func(w io.Writer) error { return WriteFor(k.Recipients, w, h, state) })
		if err == nil {
			return made, k.prune()
		}
		if !errors.Is(err, dfserr.ErrNoSpace) || !k.removeOldest() {
			return Kept{}, err
		}
	}
}

// checkStaysEncrypted refuses to follow an encrypted backup with a plain one, unless an operator
// has asked for that. A cluster loses its recipients if it is restored to a time before they were
// set, and the directory may be copied off the site by then.
func (k *Keeper) checkStaysEncrypted() error {
	if k.Recipients != "" {
		return nil
	}
	list, err := k.List()
	if len(list) > 0 && list[len(list)-1].Encrypted() {
		return dfserr.Errorf(dfserr.ErrInvalid, "the previous backup is encrypted, but backup_recipients is not set; set it to public keys, or to none")
	}
	return err
}

// removeOldest frees space for a new backup. It never removes the only one.
func (k *Keeper) removeOldest() bool {
	list, err := k.List()
	return err == nil && len(list) > 1 && k.FS.Remove(list[0].Name) == nil
}

// prune removes surplus backups and the partial files of interrupted attempts.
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
