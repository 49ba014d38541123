package main

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// File names, link targets, racks, versions and messages come from users and other machines, and
// may contain any bytes. A terminal interprets some as control sequences, and a newline would split
// a line of output.

// printable replaces unprintable characters with ?.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, s)
}

// printableLines is like printable, but keeps newlines and tabs.
func printableLines(s string) string {
	return strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !unicode.IsPrint(r) && r != '\n' && r != '\t' {
			return '?'
		}
		return r
	}, s)
}

// escaped percent-encodes the bytes of unprintable characters, as in URLs.
func escaped(s string) string {
	var b strings.Builder
	for len(s) > 0 {
		r, n := utf8.DecodeRuneInString(s)
		if unicode.IsPrint(r) && (n > 1 || r < utf8.RuneSelf) {
			b.WriteString(s[:n])
		} else {
			for i := range n {
				fmt.Fprintf(&b, "%%%02X", s[i])
			}
		}
		s = s[n:]
	}
	return b.String()
}

// text prepares an untrusted string for standard output. A pipe or file gets the raw bytes, except
// in reports and with ls -q.
func (sh *shell) text(s string) string {
	switch {
	case sh.verb.report:
		return escaped(s)
	case sh.env.outIsTerminal || sh.plain:
		return printable(s)
	}
	return s
}

// printf prints on standard output, and passes each string argument through sh.text.
func (sh *shell) printf(format string, args ...any) {
	fmt.Fprintf(sh.out, format, shown(args, sh.text)...)
}

// shown returns a copy of args with each string passed through text.
func shown(args []any, text func(string) string) []any {
	all := make([]any, len(args))
	for i, a := range args {
		if s, ok := a.(string); ok {
			a = text(s)
		}
		all[i] = a
	}
	return all
}
