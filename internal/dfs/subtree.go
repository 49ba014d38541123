package dfs

import (
	"bytes"
	"slices"
	"strings"

	"dfs/internal/dfserr"
)

// CleanLimit returns the path of a directory that somebody may not leave, as it is stored and
// compared: absolute, without empty names, "." and a slash at the end. The root limits nothing, and
// is "", as is no path. Errors wrap ErrInvalid or ErrNameTooLong: the path is relative, has "..",
// or cannot be one.
func CleanLimit(path string) (string, error) {
	names, err := SplitPath([]byte(path))
	switch {
	case err != nil:
		return "", err
	case path != "" && path[0] != '/', slices.ContainsFunc(names, func(name []byte) bool { return string(name) == ".." }):
		return "", dfserr.Errorf(dfserr.ErrInvalid, "directory %.200q: want a path from the root, without \"..\"", path)
	case len(names) == 0:
		return "", nil
	}
	return "/" + string(bytes.Join(names, []byte{'/'})), nil
}

// Narrower returns what two limits, as CleanLimit returns them, both allow: the deeper one. ok is
// false when neither is within the other, so that they have nothing in common.
func Narrower(a, b string) (limit string, ok bool) {
	if len(a) > len(b) {
		a, b = b, a
	}
	if rest, found := strings.CutPrefix(b, a); !found || rest != "" && rest[0] != '/' {
		return "", false
	}
	return b, true
}
