// Package exclude matches the patterns of `dfs sync --exclude`. An entry is excluded if a pattern
// matches it by rsync's rules or by the shell's, which add braces and count characters instead of
// bytes. A pattern protects files from deletion, so it had better match too much than too little.
//
// The package has no state. It is implementation of the dfs command, and has no stable API.
package exclude

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"dfs/internal/conf"
)

// List is a set of patterns. The zero value excludes nothing.
type List struct {
	patterns []string
	byName   map[string][]rule // the rules that match only one last name; the others are under ""
	placed   bool              // some rule looks at more than the last name
}

// rule is a pattern in one of its two readings. names is an entry's path.
type rule interface {
	match(names []string, isDir bool) bool
}

// add adds a rule whose pattern ends with the given component.
func (l *List) add(r rule, last string) {
	if strings.ContainsAny(last, `*?[]\`) {
		last = ""
	}
	if l.byName == nil {
		l.byName = map[string][]rule{}
	}
	l.byName[last] = append(l.byName[last], r)
}

// DependsOnPlace reports whether moving a directory can change what is excluded in it.
func (l *List) DependsOnPlace() bool { return l.placed }

// Patterns returns the patterns as they were added.
func (l *List) Patterns() []string { return l.patterns }

// Add adds a pattern, or says why it is refused.
func (l *List) Add(pattern string) error {
	switch {
	case strings.ContainsFunc(pattern, unicode.IsControl):
		return fmt.Errorf("%q has a control character; write ? to match one", pattern)
	case pattern == "!" || strings.HasPrefix(pattern, "+ "):
		return fmt.Errorf("%q is a rule of rsync that takes exclusions back, which dfs does not support", pattern)
	}
	rest := strings.TrimPrefix(pattern, "- ")
	byRsync, rsyncOK := parseRsyncRule(rest)
	byShell, err := parseShellRules(pattern)
	if err != nil || strings.Trim(rest, "/") == "" || !rsyncOK && len(byShell) == 0 || pattern == "." || pattern == "./" {
		return fmt.Errorf("%q is not a valid pattern", pattern)
	}
	if rsyncOK {
		l.add(byRsync, path.Base(rest))
	}
	for _, r := range byShell {
		l.add(r, r.names[len(r.names)-1])
	}
	l.patterns = append(l.patterns, pattern)
	l.placed = l.placed || strings.Contains(strings.TrimSuffix(pattern, "/"), "/") || strings.Contains(pattern, "**")
	return nil
}

var lineEnd = regexp.MustCompile("\r\n?|\n")

// mistakes are lines of a file that probably do not protect what their author meant.
var mistakes = []struct {
	line   *regexp.Regexp
	advice string
}{
	{regexp.MustCompile(`\s[#;]`), "a comment needs a line of its own; write [#] or [;] to match that character"},
	{regexp.MustCompile(`^(".*"|'.*')$`), `a pattern in a file needs no quotes; write ["] or ['] to match one`},
	{regexp.MustCompile(`^(--exclude|P |(exclude|include|protect) |-\s\s)`), "a line must have only the pattern, or '- ' before it"},
	{regexp.MustCompile(`^[^*?[]*\\([\pL\pN.][^*?[]*)?$`), `write / between directories, or [\\] to match a backslash`},
}

// AddFile adds the patterns of a text file, which has one on each line.
func (l *List) AddFile(data []byte) error {
	text, err := conf.PlainText(data)
	if err != nil {
		return err
	}
	for i, line := range lineEnd.Split(string(text), -1) {
		if err := l.addLine(strings.Trim(line, "\ufeff\u200b")); err != nil { // from joined files, and from web pages
			return fmt.Errorf("line %d: %w", i+1, err)
		}
	}
	return nil
}

// addLine adds a line without the spaces around it, which are probably an accident, and also with
// them, as rsync reads it.
func (l *List) addLine(line string) error {
	trimmed := strings.TrimSpace(line)
	if trimmed == "" || trimmed[0] == '#' || trimmed[0] == ';' {
		return nil
	}
	for _, m := range mistakes {
		if m.line.MatchString(trimmed) {
			return errors.New(m.advice)
		}
	}
	if strings.Contains(trimmed, "[") && !strings.Contains(trimmed, `\`) { // it may be a name such as Album [2019]
		if err := l.Add(strings.ReplaceAll(trimmed, "[", `\[`)); err != nil {
			return err
		}
	}
	if err := l.Add(trimmed); err != nil || trimmed == line || strings.Contains(line, "\t") {
		return err
	}
	return l.Add(line)
}

// Match reports whether an entry is excluded. dir holds the names from the root of the tree to the
// entry's directory.
func (l *List) Match(dir []string, name string, isDir bool) bool {
	if len(l.patterns) == 0 {
		return false
	}
	names := append(slices.Clip(dir), name)
	matches := func(r rule) bool { return r.match(names, isDir) }
	return slices.ContainsFunc(l.byName[name], matches) || slices.ContainsFunc(l.byName[""], matches)
}

// MatchPath reports whether an entry, or a directory above it, is excluded.
func (l *List) MatchPath(path string, isDir bool) bool {
	names := strings.Split(path, "/")
	for i, name := range names {
		if l.Match(names[:i], name, isDir || i < len(names)-1) {
			return true
		}
	}
	return false
}
