package transfer

import (
	"crypto/rand"
	"encoding/hex"
	"regexp"
	"strings"

	"dfs/internal/dfs"
)

// TemporaryMark is part of the name of a file that is being written, as in HDFS.
const TemporaryMark = "._COPYING_"

// temporaryEnd matches the end of a temporary name. Its groups are the parts of a claim's tag.
var temporaryEnd = regexp.MustCompile(regexp.QuoteMeta(TemporaryMark) + `(?:([0-9a-f]{8})([0-9a-f]{8}))?[0-9a-f]{12}$`)

// IsTemporary reports whether a name is that of an incomplete copy.
func IsTemporary(name string) bool { return temporaryEnd.MatchString(name) }

// IsTemporaryFor reports whether a name is that of an incomplete copy of the file base.
func IsTemporaryFor(name, base string) bool {
	suffix := temporaryEnd.FindString(name)
	return suffix != "" && name == withSuffix(base, suffix)
}

// TemporaryName returns a unique name derived from base, at most dfs.NameMax bytes long.
func TemporaryName(base string) string { return temporaryName(base, "") }

// temporaryName is TemporaryName with the tag of a claim, which may be empty.
func temporaryName(base, tag string) string {
	var random [6]byte
	rand.Read(random[:]) //nolint:errcheck // crypto/rand never fails
	return withSuffix(base, TemporaryMark+tag+hex.EncodeToString(random[:]))
}

func withSuffix(base, suffix string) string {
	if limit := dfs.NameMax - len(suffix); len(base) > limit {
		base = strings.ToValidUTF8(base[:limit], "") // some file systems refuse half a character
	}
	return base + suffix
}
