package main

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// roff builds a page for man(1) out of texts as help prints them.
type roff struct {
	b     strings.Builder
	apart bool // the next paragraph has to be set off from what stands before it
}

// roffLine is how long a line of the source becomes at most, where a word allows it.
const roffLine = 78

// macro writes a line that begins with a dot.
func (p *roff) macro(name string, args ...string) {
	p.b.WriteString("." + name)
	for _, a := range args {
		p.b.WriteString(` "` + escapeRoff(a) + `"`)
	}
	p.b.WriteByte('\n')
}

// heading begins a section (SH) or a part of one (SS).
func (p *roff) heading(kind, title string) {
	p.macro(kind, title)
	p.apart = false
}

// text writes paragraphs. A line that begins with a blank has a term and, behind two blanks at
// least, what it means; an empty line ends a paragraph.
func (p *roff) text(s string) {
	for line := range strings.SplitSeq(strings.TrimRight(s, "\n"), "\n") {
		switch m := termAndMeaning.FindStringSubmatch(line); {
		case m != nil:
			p.term(m[1], m[2])
		case line == "":
			p.apart = true
		default:
			p.fill(line)
		}
	}
}

var termAndMeaning = regexp.MustCompile(`^\s+(\S.*?)(?:\s{2,}(\S.*))?$`)

// term writes a line of a list.
func (p *roff) term(term, meaning string) {
	p.macro("TP")
	p.macro("B", term)
	p.apart = false
	p.fill(meaning)
	p.apart = true
}

// fill writes text that is filled to the width of the screen, each sentence on a line of its own.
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
		case escaped[0] == '.': // no macro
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

// escapeRoff writes text so that each character is printed as it is: bare, roff makes typographic
// quotes and hyphens of some, which no shell understands.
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
	"…", "...") // which not every terminal has
