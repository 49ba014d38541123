package dfs

import (
	"bytes"
	"slices"
	"strings"

	"dfs/internal/dfserr"
)

// CleanLimit returns the canonical form of a limit, which is the path of the subtree to which a
// caller is confined. That form is absolute and has no empty names, "." or trailing slash. The root
// and the empty path limit nothing and give "". Errors wrap ErrInvalid or ErrNameTooLong: the path
// is relative, contains "..", or is malformed.
func CleanLimit(path string) (string, error) {
	names, err := SplitPath([]byte(path))
	switch {
	case err != nil:
		return "", err
	case path != "" && path[0] != '/', slices.ContainsFunc(names, func(name []byte) bool { return string(name) == ".." }):
		return "", dfserr.Errorf(dfserr.ErrInvalid, "directory %.200q: expected an absolute path without \"..\"", path)
	case len(names) == 0:
		return "", nil
	}
	return "/" + string(bytes.Join(names, []byte{'/'})), nil
}

// Narrower returns the intersection of two canonical limits (see CleanLimit), which is the deeper
// one. ok is false if the two subtrees are disjoint.
func Narrower(a, b string) (limit string, ok bool) {
	if len(a) > len(b) {
		a, b = b, a
	}
	if rest, found := strings.CutPrefix(b, a); !found || rest != "" && rest[0] != '/' {
		return "", false
	}
	return b, true
}
