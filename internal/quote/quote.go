// Package quote writes names so that a person can paste them where a program reads them.
package quote

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Shell writes a word so that a shell takes it for what it is. What a terminal cannot show is
// written by its number.
func Shell(word string) string {
	plain, shown := word != "", true
	for _, r := range word {
		plain = plain && (strings.ContainsRune("/.-_:,@=+", r) || r < unicode.MaxASCII && (unicode.IsLetter(r) || unicode.IsDigit(r)))
		shown = shown && r != utf8.RuneError && unicode.IsPrint(r)
	}
	switch {
	case plain:
		return word
	case shown:
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	var b strings.Builder
	for i := range len(word) {
		switch c := word[i]; {
		case c == '\\' || c == '\'':
			b.WriteString(`\` + string(rune(c)))
		case c < ' ' || c >= unicode.MaxASCII:
			fmt.Fprintf(&b, `\x%02x`, c)
		default:
			b.WriteByte(c)
		}
	}
	return "$'" + b.String() + "'"
}

// Operand writes a path of the cluster so that a shell, and then dfs, which knows
// patterns, take it for what it is.
func Operand(path string) string {
	const patterns = `\*?[]{}`
	var b strings.Builder
	for i := range len(path) {
		if strings.IndexByte(patterns, path[i]) >= 0 {
			b.WriteByte('\\')
		}
		b.WriteByte(path[i])
	}
	return Shell(b.String())
}
