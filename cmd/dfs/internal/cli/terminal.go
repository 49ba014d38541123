package cli

import (
	"fmt"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/sys/unix"
)

// File names, link targets, racks, versions and messages come from users and other machines, and
// may contain any bytes. A terminal interprets some as control sequences, and a newline would split
// a line of output.

// Printable replaces unprintable characters with ?.
func Printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !unicode.IsGraphic(r) {
			return '?'
		}
		return r
	}, s)
}

// PrintableLines is like printable, but keeps newlines and tabs.
func PrintableLines(s string) string {
	return strings.Map(func(r rune) rune {
		if r == utf8.RuneError || !unicode.IsGraphic(r) && r != '\n' && r != '\t' {
			return '?'
		}
		return r
	}, s)
}

// Escaped percent-encodes the bytes of unprintable characters, as in URLs.
func Escaped(s string) string {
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

// Shown returns a copy of args with each string passed through text.
func Shown(args []any, text func(string) string) []any {
	all := make([]any, len(args))
	for i, a := range args {
		if s, ok := a.(string); ok {
			a = text(s)
		}
		all[i] = a
	}
	return all
}

// IsTerminal reports whether f is a terminal.
func IsTerminal(f *os.File) bool {
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}
