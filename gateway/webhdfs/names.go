package webhdfs

import (
	"strings"
	"unicode/utf8"

	"dfs/internal/dfs"
)

// Names in dfs are bytes, and names in JSON are Unicode. A byte that is not part of UTF-8 stands
// there as a character of a private range, so that a client can ask for all that it has listed.
// Names that hold such characters themselves are shown byte by byte in the same way.
const (
	standInBase  = 0xEF00 // plus the byte
	firstStandIn = standInBase + 0x80
	lastStandIn  = standInBase + 0xFF
	colonStandIn = standInBase + ':'
)

func isStandIn(c rune) bool { return firstStandIn <= c && c <= lastStandIn || c == colonStandIn }

// listed is shown for a name that the client makes a path of. Hadoop's takes what stands before a
// colon for a scheme, and then fails on the whole directory.
func (q *request) listed(name string) string {
	if isHadoop(q.r) {
		return strings.ReplaceAll(shown(name), ":", string(colonStandIn))
	}
	return shown(name)
}

// shown returns a name or a path as clients get it.
func shown(name string) string {
	if utf8.ValidString(name) && !strings.ContainsFunc(name, isStandIn) {
		return name
	}
	var b strings.Builder
	for name != "" {
		c, n := utf8.DecodeRuneInString(name)
		if c == utf8.RuneError && n == 1 || isStandIn(c) {
			c, n = standInBase+rune(name[0]), 1
		}
		b.WriteRune(c)
		name = name[n:]
	}
	return b.String()
}

// stored is the reverse of shown. Bytes that are not UTF-8 stay as they are.
func stored(name string) string {
	var b strings.Builder
	for name != "" {
		c, n := utf8.DecodeRuneInString(name)
		if isStandIn(c) {
			b.WriteByte(byte(c - standInBase))
		} else {
			b.WriteString(name[:n])
		}
		name = name[n:]
	}
	return b.String()
}

// checkStandIns refuses a path that would be listed otherwise than it is given, since its stand-ins
// are the bytes of a character: two names would lead to one file.
func checkStandIns(given string) error {
	var listed strings.Builder
	for i, c := range given {
		switch _, n := utf8.DecodeRuneInString(given[i:]); {
		case c == colonStandIn:
			c = ':'
		case c == utf8.RuneError && n == 1:
			c = standInBase + rune(given[i])
		}
		listed.WriteRune(c)
	}
	if shown(stored(given)) != listed.String() {
		return invalidPath.saying("Invalid name %+q: U+EF80 to U+EFFF stand for bytes that are not UTF-8, and here they make up a character", given)
	}
	return nil
}

// clusterPath returns the path that a client means, without doubled slashes and one at its end.
// What else would have to be cleaned is refused, as by HDFS: a proxy before the gateway may have
// taken it for another path.
func clusterPath(given string) (string, error) {
	refuse := func(why string) (string, error) {
		return "", invalidPath.saying("Invalid path name %q: %s", shown(given), why)
	}
	if !strings.HasPrefix(given, "/") {
		return refuse("it does not begin with a slash")
	}
	if err := checkStandIns(given); err != nil {
		return "", err
	}
	names := strings.FieldsFunc(stored(given), func(c rune) bool { return c == '/' })
	for _, name := range names {
		switch {
		case name == "." || name == "..":
			return refuse(`"." and ".." are not allowed`)
		case strings.Contains(name, "\x00"):
			return refuse("a name cannot contain NUL")
		case len(name) > dfs.NameMax:
			return "", nameTooLong.saying("The maximum path component name limit of %q is exceeded: limit=%d length=%d", shown(name), dfs.NameMax, len(name))
		}
	}
	path := "/" + strings.Join(names, "/")
	if len(path) > dfs.PathMax {
		return "", invalidPath.saying("Invalid path name: it has %d bytes, and the limit is %d", len(path), dfs.PathMax)
	}
	return path, nil
}

// checkNew refuses a path whose part that is yet to be made has a colon, as HDFS does. One
// that the client has written by its stand-in passes: it copies what it has listed.
func (q *request) checkNew(path, newPart string) error {
	if strings.Contains(newPart, ":") && strings.Contains(q.r.URL.Path+q.params.Get("destination"), ":") {
		return invalidPath.saying("Invalid path name Invalid file name: %s: a new name cannot contain a colon", path)
	}
	return nil
}
