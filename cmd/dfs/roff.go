package main

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"dfs/cmd/dfs/internal/cli"
)

// roff builds a manual page from help texts.
type roff struct {
	b     strings.Builder
	apart bool // the next text starts a new paragraph
}

// roffLine is the maximum length of a source line, unless a single word is longer.
const roffLine = 78

// macro writes a line that begins with a dot.
func (p *roff) macro(name string, args ...string) {
	p.b.WriteString("." + name)
	for _, a := range args {
		p.b.WriteString(` "` + escapeRoff(a) + `"`)
	}
	p.b.WriteByte('\n')
}

// heading begins a section (SH) or a subsection (SS).
func (p *roff) heading(kind, title string) {
	p.macro(kind, title)
	p.apart = false
}

// text writes paragraphs. An indented line holds a term and, after at least two spaces, its
// description. An empty line ends a paragraph.
func (p *roff) text(s string) {
	for line := range strings.SplitSeq(strings.TrimRight(s, "\n"), "\n") {
		switch m := cli.TermAndMeaning.FindStringSubmatch(line); {
		case m != nil:
			p.term(m[1], m[2])
		case line == "":
			p.apart = true
		default:
			p.fill(line)
		}
	}
}

// term writes an item of a definition list.
func (p *roff) term(term, meaning string) {
	p.macro("TP")
	p.macro("B", term)
	p.apart = false
	p.fill(meaning)
	p.apart = true
}

// fill writes running text, and starts each sentence on a new source line.
func (p *roff) fill(s string) {
	if p.apart {
		p.macro("PP")
		p.apart = false
	}
	column := 0
	end := func() {
		if column > 0 {
			p.b.WriteByte('\n')
			column = 0
		}
	}
	words := strings.Fields(s)
	for i, word := range words {
		escaped := escapeRoff(word)
		if column+1+len(escaped) > roffLine {
			end()
		}
		switch {
		case column > 0:
			p.b.WriteByte(' ')
		case escaped[0] == '.': // a leading dot would start a macro
			escaped = `\&` + escaped
		}
		p.b.WriteString(escaped)
		column += 1 + len(escaped)
		if word[len(word)-1] == '.' && i+1 < len(words) && unicode.IsUpper(rune(words[i+1][0])) {
			end()
		}
	}
	end()
}

// escapeRoff escapes text so that every character prints literally. Otherwise roff turns some into
// typographic quotes and hyphens, which a shell does not understand.
func escapeRoff(s string) string {
	var b strings.Builder
	for _, r := range roffSigns.Replace(s) {
		if r < utf8.RuneSelf {
			b.WriteRune(r)
		} else {
			fmt.Fprintf(&b, `\[u%04X]`, r)
		}
	}
	return b.String()
}

var roffSigns = strings.NewReplacer(`\`, `\(rs`, "-", `\-`, "'", `\(aq`, `"`, `\(dq`, "`", `\(ga`, "^", `\(ha`, "~", `\(ti`,
	"…", "...") // not every terminal can show an ellipsis
