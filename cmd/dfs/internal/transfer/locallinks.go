package transfer

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfserr"
)

// Below an operand, put follows only the symbolic links of its caller and of root. Another user's
// link could make it publish a file that only the caller can reach.

// errForeignLink means that a path leads through such a link.
var errForeignLink = errors.New("the path has another user's symbolic link")

// maxLinks is how many links Linux follows in one path.
const maxLinks = 40

// openMatch is openLocal for a match of a pattern. The user has not named the links in the part
// that the pattern has matched, so they count as below an operand.
func openMatch(pattern, path string, follow bool) (localSource, error) {
	start := path // the pattern's leading directories, without escapes
	for shell.HasMeta(pattern) {
		pattern, start = filepath.Dir(pattern), filepath.Dir(start)
	}
	named, err := os.OpenFile(start, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return localSource{}, cli.WithPath(path, err)
	}
	defer named.Close()
	parent := &localSource{path: filepath.Dir(path), keepLinks: !follow}
	between, _ := filepath.Rel(start, parent.path) // it fails only for unrelated paths
	if parent.info, err = statThroughOwnLinks(named, between); err != nil {
		return localSource{}, cli.WithPath(path, err)
	}
	dir, err := parent.openDir(unix.O_PATH)
	if err != nil {
		return localSource{}, err
	}
	defer dir.Close()
	src, err := parent.examine(dir, filepath.Base(path))
	src.within = nil
	return src, err
}

// statThroughOwnLinks describes what a path in an open directory leads to. It holds each step open,
// so that nobody can exchange a link after its owner was checked.
func statThroughOwnLinks(dir *os.File, path string) (info fs.FileInfo, err error) {
	for names, links := namesOf(path), 0; len(names) > 0; {
		f, err := (&localDir{file: dir}).within(names[0]).open(unix.O_PATH|unix.O_NOFOLLOW, 0)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		if info, err = f.Stat(); err != nil {
			return nil, err
		}
		if names = names[1:]; info.Mode()&fs.ModeSymlink == 0 {
			dir = f
			continue
		}
		if owner := (localSource{info: info}).Info().UID; owner != 0 && owner != os.Geteuid() {
			return nil, errForeignLink
		}
		if links++; links > maxLinks {
			return nil, dfserr.ErrLoop
		}
		target := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(int(f.Fd()), "", target)
		if err != nil {
			return nil, err
		}
		names = append(namesOf(string(target[:n])), names...)
	}
	return info, nil
}

// namesOf splits a path. The first name of an absolute one is "/".
func namesOf(path string) []string {
	names := strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
	if strings.HasPrefix(path, "/") {
		return append([]string{"/"}, names...)
	}
	return names
}
