package shell

import (
	"path"
	"regexp"
	"strings"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfserr"
)

// maxPatterns bounds what one argument's braces may expand to.
const maxPatterns = 10_000

// literalHint tells how to name a file whose name looks like a pattern.
const literalHint = `if a [ or { is part of the name, write \[ or \{`

// HasMeta reports whether s has an unescaped pattern character. The brackets of a cluster's IPv6
// address do not count.
func HasMeta(s string) bool {
	_, s, _ = cli.SplitURI(s)
	for i := 0; i < len(s); i++ {
		switch s[i] {
		case '\\':
			i++
		case '*', '?', '[', '{':
			return true
		}
	}
	return false
}

// backslashed matches a backslash with the letter or digit after it, or an escaped backslash.
var backslashed = regexp.MustCompile(`\\(?:\\|([\pL\pN]))`)

// keepBackslashes escapes each backslash before a letter or digit. Those need no escape, so the
// backslash is part of the name, as in /user/CORP\alice.
func keepBackslashes(pattern string) string { return backslashed.ReplaceAllString(pattern, `\\$1`) }

// special matches a character that a pattern does not take as it is.
var special = regexp.MustCompile(`[\\*?[{]`)

// escape returns the pattern that matches only s.
func escape(s string) string { return special.ReplaceAllString(s, `\$0`) }

// unescape removes the backslashes that escape characters.
func unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	s = keepBackslashes(s)
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+1 < len(s) {
			i++
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

// ExpandBraces expands {a,b} into separate patterns. Braces may nest and may contain slashes. It
// returns ErrInvalid for an unclosed brace or for more than maxPatterns patterns.
func ExpandBraces(pattern string) ([]string, error) {
	open := -1
	depth := 0
	var parts []string
	begin := 0
	inClass := false
	for i := 0; i < len(pattern); i++ {
		switch c := pattern[i]; {
		case c == '\\':
			i++
		case inClass:
			inClass = c != ']'
		case c == '[' && open < 0:
			inClass = strings.IndexByte(pattern[i:], ']') > 0
		case c == '{':
			if depth == 0 {
				open, begin = i, i+1
			}
			depth++
		case c == ',' && depth == 1:
			parts = append(parts, pattern[begin:i])
			begin = i + 1
		case c == '}' && depth > 0:
			depth--
			if depth > 0 {
				continue
			}
			parts = append(parts, pattern[begin:i])
			var all []string
			for _, p := range parts {
				more, err := ExpandBraces(pattern[:open] + p + pattern[i+1:])
				if err != nil {
					return nil, err
				}
				all = append(all, more...)
				if len(all) > maxPatterns {
					return nil, dfserr.Errorf(dfserr.ErrInvalid, "pattern %.60q expands to more than %d paths", pattern, maxPatterns)
				}
			}
			return all, nil
		}
	}
	if open >= 0 {
		return nil, &cli.OperandError{Path: pattern, Text: "Unclosed group in pattern", Err: dfserr.ErrInvalid}
	}
	return []string{pattern}, nil
}

// MatchName reports whether a name matches one component of a pattern. It supports * ? [abc] [a-z]
// [^a] [!a] and \ as HDFS does; unlike in a shell, * also matches a leading dot. Names are bytes: ?
// matches one character, or one byte of invalid UTF-8.
func MatchName(pattern, name string) (bool, error) {
	ok, err := path.Match(shellClass(pattern), name)
	if err != nil {
		return false, dfserr.Errorf(dfserr.ErrInvalid, "pattern %q is malformed; %s", pattern, literalHint)
	}
	return ok, nil
}

// shellClass rewrites [!…] as [^…].
func shellClass(pattern string) string {
	if !strings.Contains(pattern, "[!") {
		return pattern
	}
	b := []byte(pattern)
	for i := 0; i < len(b); i++ {
		switch {
		case b[i] == '\\':
			i++
		case b[i] == '[' && i+1 < len(b) && b[i+1] == '!':
			b[i+1] = '^'
		}
	}
	return string(b)
}
