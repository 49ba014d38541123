package transfer

import (
	"slices"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

// exclusions holds the patterns of --exclude, which follow rsync's rules. A pattern matches the end
// of a path, or the whole path if it starts with a slash. With a trailing slash it matches only
// directories. The component ** matches any number of names.
type exclusions []exclusion

type exclusion struct {
	names    []string // the patterns for the components of the whole path
	dirsOnly bool
}

const anyNames = "**"

func parseExclusions(args []string) (exclusions, error) {
	var all exclusions
	for _, arg := range args {
		patterns, err := shell.ExpandBraces(arg)
		if err != nil {
			return nil, cli.Usagef("Option --exclude: %q is not a valid pattern", arg)
		}
		for _, p := range patterns {
			names := strings.FieldsFunc(shell.CleanPath(p), func(r rune) bool { return r == '/' })
			if len(names) == 0 || slices.ContainsFunc(names, isMalformed) {
				return nil, cli.Usagef("Option --exclude: %q is not a valid pattern", arg)
			}
			if last := len(names) - 1; names[last] == anyNames {
				names[last] = "*" // dir/** excludes the contents, and not the directory
			}
			if !strings.HasPrefix(p, "/") && !strings.HasPrefix(p, "./") {
				names = slices.Insert(names, 0, anyNames)
			}
			all = append(all, exclusion{names: names, dirsOnly: strings.HasSuffix(p, "/")})
		}
	}
	return all, nil
}

func isMalformed(pattern string) bool {
	_, err := shell.MatchName(pattern, "")
	return err != nil
}

// match reports whether an entry is excluded. dir holds the names from the root of the tree to the
// entry's directory.
func (all exclusions) match(dir []string, name string, isDir bool) bool {
	if len(all) == 0 {
		return false
	}
	path := append(slices.Clip(dir), name)
	return slices.ContainsFunc(all, func(e exclusion) bool { return (isDir || !e.dirsOnly) && matchNames(e.names, path) })
}

// matchPath reports whether an entry, or a directory above it, is excluded.
func (all exclusions) matchPath(path string, isDir bool) bool {
	names := strings.Split(path, "/")
	for i, name := range names {
		if all.match(names[:i], name, isDir || i < len(names)-1) {
			return true
		}
	}
	return false
}

func matchNames(patterns, names []string) bool {
	switch {
	case len(patterns) == 0 || len(names) == 0:
		return len(patterns) == len(names)
	case patterns[0] == anyNames:
		return matchNames(patterns[1:], names) || matchNames(patterns, names[1:])
	}
	ok, _ := shell.MatchName(patterns[0], names[0]) // parseExclusions has checked the pattern
	return ok && matchNames(patterns[1:], names[1:])
}
