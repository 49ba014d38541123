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
	escapeBase  = 0xEF00 // plus the byte
	firstEscape = escapeBase + 0x80
	lastEscape  = escapeBase + 0xFF
	colonEscape = escapeBase + ':'
)

func isEscape(c rune) bool { return firstEscape <= c && c <= lastEscape || c == colonEscape }

// listedName is shown for a name that the client makes a path of. Hadoop's takes what stands before a
// colon for a scheme, and then fails on the whole directory.
func (q *request) listedName(name string) string {
	if isHadoop(q.r) {
		return strings.ReplaceAll(encodeName(name), ":", string(colonEscape))
	}
	return encodeName(name)
}

// encodeName returns a name or a path as clients get it.
func encodeName(name string) string {
	if utf8.ValidString(name) && !strings.ContainsFunc(name, isEscape) {
		return name
	}
	var b strings.Builder
	for name != "" {
		c, n := utf8.DecodeRuneInString(name)
		if c == utf8.RuneError && n == 1 || isEscape(c) {
			c, n = escapeBase+rune(name[0]), 1
		}
		b.WriteRune(c)
		name = name[n:]
	}
	return b.String()
}

// decodeName is the reverse of shown. Bytes that are not UTF-8 stay as they are.
func decodeName(name string) string {
	var b strings.Builder
	for name != "" {
		c, n := utf8.DecodeRuneInString(name)
		if isEscape(c) {
			b.WriteByte(byte(c - escapeBase))
		} else {
			b.WriteString(name[:n])
		}
		name = name[n:]
	}
	return b.String()
}

// checkEscapes refuses a path that would be listed otherwise than it is given, since its stand-ins
// are the bytes of a character: two names would lead to one file.
func checkEscapes(given string) error {
	var listed strings.Builder
	for i, c := range given {
		switch _, n := utf8.DecodeRuneInString(given[i:]); {
		case c == colonEscape:
			c = ':'
		case c == utf8.RuneError && n == 1:
			c = escapeBase + rune(given[i])
		}
		listed.WriteRune(c)
	}
	if encodeName(decodeName(given)) != listed.String() {
		return invalidPath.errorf("Invalid name %+q: U+EF80 to U+EFFF stand for bytes that are not UTF-8, and here they make up a character", given)
	}
	return nil
}

// clusterPath returns the path that a client means, without doubled slashes and one at its end.
// What else would have to be cleaned is refused, as by HDFS: a proxy before the gateway may have
// taken it for another path.
func clusterPath(given string) (string, error) {
	refuse := func(why string) (string, error) {
		return "", invalidPath.errorf("Invalid path name %q: %s", encodeName(given), why)
	}
	if !strings.HasPrefix(given, "/") {
		return refuse("it does not begin with a slash")
	}
	if err := checkEscapes(given); err != nil {
		return "", err
	}
	names := strings.FieldsFunc(decodeName(given), func(c rune) bool { return c == '/' })
	for _, name := range names {
		switch {
		case name == "." || name == "..":
			return refuse(`"." and ".." are not allowed`)
		case strings.Contains(name, "\x00"):
			return refuse("a name cannot contain NUL")
		case len(name) > dfs.NameMax:
			return "", nameTooLong.errorf("The maximum path component name limit of %q is exceeded: limit=%d length=%d", encodeName(name), dfs.NameMax, len(name))
		}
	}
	path := "/" + strings.Join(names, "/")
	if len(path) > dfs.PathMax {
		return "", invalidPath.errorf("Invalid path name: it has %d bytes, and the limit is %d", len(path), dfs.PathMax)
	}
	return path, nil
}

// checkNew refuses a path whose part that is yet to be made has a colon, as HDFS does. One
// that the client has written by its stand-in passes: it copies what it has listed.
func (q *request) checkNew(path, newPart string) error {
	if strings.Contains(newPart, ":") && strings.Contains(q.r.URL.Path+q.params.Get("destination"), ":") {
		return invalidPath.errorf("Invalid path name Invalid file name: %s: a new name cannot contain a colon", path)
	}
	return nil
}
