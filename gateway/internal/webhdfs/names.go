package webhdfs

import (
	"strings"
	"unicode/utf8"

	"dfs/internal/dfs"
)

// Names in dfs are bytes, but names in JSON are Unicode. Each byte that is not valid UTF-8 is
// therefore escaped as a private-use character, so that a client can request every name that it has
// listed. If a name itself contains such a character, its bytes are escaped in the same way.
const (
	escapeBase  = 0xEF00 // plus the byte
	firstEscape = escapeBase + 0x80
	lastEscape  = escapeBase + 0xFF
	colonEscape = escapeBase + ':'
)

func isEscape(c rune) bool { return firstEscape <= c && c <= lastEscape || c == colonEscape }

// listedName is encodeName for a name from which the client builds a path. It also escapes colons
// for Hadoop, which takes the text before a colon for a URI scheme and then fails on the whole
// directory.
func (q *request) listedName(name string) string {
	if isHadoop(q.r) {
		return strings.ReplaceAll(encodeName(name), ":", string(colonEscape))
	}
	return encodeName(name)
}

// encodeName escapes a name or path for clients.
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

// decodeName is the inverse of encodeName. Invalid UTF-8 stays as it is.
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

// checkEscapes refuses a non-canonical name, whose escaped bytes form a valid character. Otherwise
// two names would refer to one file.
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
		return invalidPath.errorf("Invalid name %+q: U+EF80 to U+EFFF stand for bytes that are not valid UTF-8, but these bytes form a valid character", given)
	}
	return nil
}

// clusterPath decodes a client's path and removes repeated and trailing slashes. Like HDFS, it
// refuses a path that needs any other cleaning, because a proxy in front of the gateway may have
// interpreted it differently.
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
			return "", nameTooLong.errorf("The maximum path component name limit of %q is exceeded: limit=%d length=%d",
				encodeName(name), dfs.NameMax, len(name))
		}
	}
	path := "/" + strings.Join(names, "/")
	if len(path) > dfs.PathMax {
		return "", invalidPath.errorf("Invalid path name: it has %d bytes, and the limit is %d", len(path), dfs.PathMax)
	}
	return path, nil
}

// checkNew refuses to create a name that contains a colon, as HDFS does. It accepts an escaped
// colon, which comes from a client that copies a name it has listed.
func (q *request) checkNew(path, newPart string) error {
	if strings.Contains(newPart, ":") && strings.Contains(q.r.URL.Path+q.params.Get("destination"), ":") {
		return invalidPath.errorf("Invalid path name Invalid file name: %s: a new name cannot contain a colon", path)
	}
	return nil
}
