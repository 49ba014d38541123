package wording

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Quote quotes a word so that a shell reads it literally. It writes unprintable characters as
// hexadecimal escapes.
func Quote(word string) string {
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

// ipv6Authority matches a full path up to the last bracket of its cluster's address, which is never
// a pattern.
var ipv6Authority = regexp.MustCompile(`^(dfs|(?i:hdfs))://[^/]*\]`)

// QuoteOperand quotes a cluster path so that both a shell and dfs, which expands glob patterns,
// read it literally.
func QuoteOperand(path string) string {
	const patterns = `\*?[]{}`
	address := ipv6Authority.FindString(path)
	path = path[len(address):]
	var b strings.Builder
	for i := range len(path) {
		if strings.IndexByte(patterns, path[i]) >= 0 {
			b.WriteByte('\\')
		}
		b.WriteByte(path[i])
	}
	return Quote(address + b.String())
}
