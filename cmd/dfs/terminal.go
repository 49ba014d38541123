package main

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Names, targets of links, racks, versions and messages are of users and of other machines: any
// bytes. A terminal takes some for orders, and a line break makes one line two.

// printable puts ? for what a terminal cannot show.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, s)
}

// printableLines is printable for text of several lines, with tabs.
func printableLines(s string) string {
	return strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !unicode.IsPrint(r) && r != '\n' && r != '\t' {
			return '?'
		}
		return r
	}, s)
}

// escaped writes each byte of what printable leaves out as in URLs.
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

// text is how standard output shows what others have written. Programs get the bytes as they are,
// except in reports.
func (sh *shell) text(s string) string {
	switch {
	case sh.verb.report:
		return escaped(s)
	case sh.env.outIsTerminal || sh.plain:
		return printable(s)
	}
	return s
}

// printf prints on standard output, with the strings among args as text has them.
func (sh *shell) printf(format string, args ...any) {
	fmt.Fprintf(sh.out, format, shown(args, sh.text)...)
}

// shown returns args with their strings as text has them.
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
