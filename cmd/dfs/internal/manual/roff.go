package manual

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// roff renders a document for man(1).
type roff struct {
	b     strings.Builder
	apart bool // the current section already has text
}

// roffLine is the maximum length of a source line, unless a single word is longer.
const roffLine = 78

// roff returns the document as a man page. The footer shows the version and the date.
func (d *document) roff(version, date string) string {
	var p roff
	topic, section := d.page.topic()
	p.macro("TH", strings.ToUpper(topic), section, date, "dfs "+version, "dfs manual")
	p.macro("nh") // no hyphenation, so that users can copy commands
	p.macro("ad l")
	p.macro("SH", "NAME")
	p.fill(topic + " - " + d.summary)
	for _, b := range d.blocks {
		b.writeRoff(&p)
	}
	return p.b.String()
}

// macro writes a line that begins with a dot.
func (p *roff) macro(name string, args ...string) {
	p.b.WriteString("." + name)
	for _, a := range args {
		p.b.WriteString(` "` + escapeRoff(a) + `"`)
	}
	p.b.WriteByte('\n')
}

func (h heading) writeRoff(p *roff) {
	if h.sub {
		p.macro("SS", h.title)
	} else {
		p.macro("SH", strings.ToUpper(h.title))
	}
	p.apart = false
}

func (text paragraph) writeRoff(p *roff) {
	p.paragraph()
	p.fill(string(text))
}

func (s synopsis) writeRoff(p *roff) {
	p.paragraph()
	p.macro("B", string(s))
}

func (e example) writeRoff(p *roff) {
	p.paragraph()
	p.macro("RS")
	p.macro("nf")
	for _, line := range e {
		p.b.WriteString(`\&` + escapeRoff(line) + "\n") // a leading dot would start a macro
	}
	p.macro("fi")
	p.macro("RE")
}

func (t table) writeRoff(p *roff) {
	for _, r := range t.rows {
		p.macro("TP")
		p.macro("B", strings.Join(append([]string{r.term}, r.spellings...), ", "))
		p.fill(r.meaning)
		for i, v := range r.values {
			if v != "" {
				p.macro("br")
				p.fill(t.columns[i] + ": " + v)
			}
		}
	}
	p.apart = true
}

// paragraph begins a paragraph. A heading has already begun the first one of its section.
func (p *roff) paragraph() {
	if p.apart {
		p.macro("PP")
	}
	p.apart = true
}

// fill writes running text, and starts each sentence on a new source line.
func (p *roff) fill(s string) {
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
