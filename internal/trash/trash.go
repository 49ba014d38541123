// Package trash defines the layout of a user's trash, which is that of HDFS. The shell moves files
// into it, and the leader empties it. The package has no state. It is implementation and may
// change.
package trash

import (
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"dfs/internal/dfs"
)

// A user's trash is Homes/NAME/Dir. It holds Current, which receives the removed files, and the
// checkpoints, which are earlier Current directories.
const (
	Homes   = "/user"
	Dir     = ".Trash"
	Current = "Current"
)

// Mark is the extended attribute of a directory that was created in Current to hold removed
// entries. Its value is the name of the directory from which they came.
const Mark = "user.dfs.trash"

// Root returns the path of a user's trash.
func Root(user string) string { return Homes + "/" + user + "/" + Dir }

// Contains reports whether a clean absolute path is a user's trash or below one.
func Contains(path string) bool {
	rest, inHomes := strings.CutPrefix(path, Homes+"/")
	_, rest, _ = strings.Cut(rest, "/")
	return inHomes && strings.HasPrefix(rest+"/", Dir+"/")
}

// Suffixed returns the name of an entry whose own name is taken. number is a time in milliseconds.
func Suffixed(name string, number int64) string {
	suffix := strconv.FormatInt(number, 10)
	return Shortened(name, len(suffix)) + suffix
}

// Shortened returns as much of a name as leaves space for a suffix of n bytes.
func Shortened(name string, n int) string {
	for len(name)+n > dfs.NameMax {
		_, size := utf8.DecodeLastRuneInString(name)
		name = name[:len(name)-size]
	}
	return name
}

// stampLayout is yyMMddHHmmss.
const stampLayout = "060102150405"

// CheckpointName returns the name of a checkpoint that is made at the given time.
func CheckpointName(at time.Time) string { return at.UTC().Format(stampLayout) }

// CheckpointTime returns when a checkpoint was made, or false if name is not that of a checkpoint.
// Hadoop's client appends "-1", "-2" and so on if it makes several in one second.
func CheckpointTime(name string) (at time.Time, ok bool) {
	stamp, number, numbered := strings.Cut(name, "-")
	if len(stamp) != len(stampLayout) || !allDigits(stamp) || numbered && !allDigits(number) {
		return time.Time{}, false
	}
	// The century is explicit, because package time reads the years 69 to 99 as long past.
	at, err := time.Parse("20"+stampLayout, "20"+stamp)
	return at, err == nil
}

// maxZoneLag is how far a local time can be behind UTC.
const maxZoneLag = 12 * time.Hour

// Expired reports whether name is that of a checkpoint that was made by the time cutoff. Hadoop's
// client names checkpoints in local time, so the directory's ctime, which the rename has set, must
// be as old. Later changes set it too, so it counts only as far as a time zone can explain it.
func Expired(name string, ctime, cutoff time.Time) bool {
	named, ok := CheckpointTime(name)
	return ok && !named.After(cutoff) && (!ctime.After(cutoff) || !named.Add(maxZoneLag).After(cutoff))
}

func allDigits(s string) bool { return s != "" && strings.Trim(s, "0123456789") == "" }
