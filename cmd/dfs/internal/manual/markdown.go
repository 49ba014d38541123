package manual

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// markdown renders a document as GitHub Flavored Markdown, for a file in docs/reference.
type markdown struct{ b strings.Builder }

// markdownLine is the width to which paragraphs are wrapped.
const markdownLine = 120

// markdown returns the document with a title and a table of contents. The result depends on nothing
// but the document, so that it can be committed and compared.
func (d *document) markdown() string {
	var m markdown
	fmt.Fprintf(&m.b, "<!-- Generated from the help texts by `dfs man --markdown %s`. Do not edit: run `make gen`. -->\n", d.page.Name)
	m.lines("# " + escapeMarkdown(d.page.title))
	paragraph(d.summary + ".").writeMarkdown(&m)
	m.contents(d)
	for _, b := range d.blocks {
		b.writeMarkdown(&m)
	}
	return m.b.String()
}

// lines writes one Markdown block, after an empty line.
func (m *markdown) lines(lines ...string) {
	m.b.WriteString("\n" + strings.Join(lines, "\n") + "\n")
}

// contents writes a list of links to all headings.
func (m *markdown) contents(d *document) {
	seen := map[string]int{anchorOf(d.page.title): 1}
	var items []string
	for _, b := range d.blocks {
		h, ok := b.(heading)
		if !ok {
			continue
		}
		anchor := anchorOf(h.title)
		if seen[anchor]++; seen[anchor] > 1 {
			anchor = fmt.Sprintf("%s-%d", anchor, seen[anchor]-1)
		}
		item := fmt.Sprintf("- [%s](#%s)", escapeMarkdown(h.title), anchor)
		if h.sub {
			item = "  " + item
		}
		if h.summary != "" {
			item += ": " + inlineMarkdown(h.summary)
		}
		items = append(items, item)
	}
	m.lines(items...)
}

// anchorOf returns the fragment that GitHub derives from a heading.
func anchorOf(title string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == ' ':
			return '-'
		case r == '-', r == '_', unicode.IsLetter(r), unicode.IsDigit(r):
			return unicode.ToLower(r)
		}
		return -1
	}, title)
}

func (h heading) writeMarkdown(m *markdown) {
	level := "## "
	if h.sub {
		level = "### "
	}
	m.lines(level + escapeMarkdown(h.title))
}

// blockMarker matches a word that would begin a list, a heading or a rule at the start of a line.
// A backslash between its two groups prevents that.
var blockMarker = regexp.MustCompile(`^(\d*)([.)]$|[-+=#]+$)`)

func (p paragraph) writeMarkdown(m *markdown) {
	var lines []string
	for _, word := range markdownWords(string(p)) {
		if last := len(lines) - 1; last >= 0 && len(lines[last])+1+len(word) <= markdownLine {
			lines[last] += " " + word
		} else {
			lines = append(lines, blockMarker.ReplaceAllString(word, `$1\$2`))
		}
	}
	m.lines(lines...)
}

func (s synopsis) writeMarkdown(m *markdown) { example{string(s)}.writeMarkdown(m) }

func (e example) writeMarkdown(m *markdown) {
	fence := delimiterFor(strings.Join(e, "\n"), "```")
	m.lines(slices.Concat([]string{fence + "text"}, e, []string{fence})...)
}

func (t table) writeMarkdown(m *markdown) {
	var lines []string
	if t.kind == "" {
		for _, r := range t.rows {
			lines = append(lines, "- "+codeSpan(r.term)+": "+inlineMarkdown(r.meaning))
		}
		m.lines(lines...)
		return
	}
	add := func(cells []string) {
		for i, c := range cells {
			cells[i] = strings.ReplaceAll(c, "|", `\|`) // a table requires this even in a code span
		}
		lines = append(lines, "| "+strings.Join(cells, " | ")+" |")
	}
	titles := slices.Concat([]string{t.kind}, t.columns, []string{"Description"})
	add(titles)
	add(slices.Repeat([]string{"---"}, len(titles)))
	for _, r := range t.rows {
		cells := []string{codeSpan(r.term)}
		for _, s := range r.spellings {
			cells[0] += "<br>" + codeSpan(s)
		}
		for _, v := range r.values {
			cells = append(cells, codeSpan(v))
		}
		add(append(cells, inlineMarkdown(r.meaning)))
	}
	m.lines(lines...)
}

var (
	// proseWord matches a word, or a quoted dfs command with the punctuation around it.
	proseWord = regexp.MustCompile(`\(?'dfs(?: [^']*)?'\S*|\S+`)
	// literalWord matches what users type or programs print: an option, a path, a URL, a format
	// sequence, a placeholder, an assignment, or a name with an underscore.
	literalWord = regexp.MustCompile(`^(--?[A-Za-z]|:?/\w|%[A-Za-z]$)|://|::|<\w.*>|\w=\S|_\w`)
	// manualPath matches the path of a page of the manual.
	manualPath = regexp.MustCompile(`^docs/([\w/-]+\.md)$`)
)

// inlineMarkdown converts plain text to a single line of Markdown.
func inlineMarkdown(text string) string { return strings.Join(markdownWords(text), " ") }

// markdownWords splits plain text into words and converts each. Quoted and literal words
// become code spans, references to other pages become links, and the rest is escaped.
func markdownWords(text string) []string {
	words := proseWord.FindAllString(text, -1)
	for i, word := range words {
		before, core, after := cutPunctuation(word)
		page := slices.IndexFunc(Pages(), func(p Page) bool { return p.reference() == core })
		switch {
		case len(core) > 2 && core[0] == '\'' && strings.HasSuffix(core, "'"):
			core = codeSpan(strings.Trim(core, "'"))
		case page >= 0:
			core = fmt.Sprintf("[%s](%s)", Pages()[page].title, Pages()[page].File)
		case manualPath.MatchString(core):
			core = manualPath.ReplaceAllString(core, "[$0](../$1)")
		case literalWord.MatchString(core):
			core = codeSpan(core)
		default:
			core = escapeMarkdown(core)
		}
		words[i] = escapeMarkdown(before) + core + escapeMarkdown(after)
	}
	return words
}

// cutPunctuation separates a word from the punctuation of the sentence around it.
func cutPunctuation(word string) (before, core, after string) {
	core = strings.TrimLeft(word, "(")
	if strings.HasPrefix(core, "[") && !strings.Contains(core, "]") {
		core = core[1:]
	}
	before = word[:len(word)-len(core)]
	for core != "" {
		last := core[len(core)-1]
		closesOuter := last == ')' && strings.Count(core, ")") > strings.Count(core, "(") ||
			last == ']' && !strings.Contains(core, "[")
		if !closesOuter && (!strings.ContainsRune(".,;:", rune(last)) || strings.HasSuffix(core, "::")) {
			break
		}
		core = core[:len(core)-1]
	}
	return before, core, word[len(before)+len(core):]
}

// codeSpan returns text as inline code, or "" if it is empty.
func codeSpan(text string) string {
	if text == "" {
		return ""
	}
	ticks := delimiterFor(text, "`")
	if len(ticks) > 1 {
		text = " " + text + " "
	}
	return ticks + text + ticks
}

// delimiterFor lengthens a run of backticks until text does not contain it.
func delimiterFor(text, ticks string) string {
	for strings.Contains(text, ticks) {
		ticks += "`"
	}
	return ticks
}

// inlineMarker matches the characters that have a meaning inside a line. GitHub reads $ as math.
var inlineMarker = regexp.MustCompile("[\\\\`*_\\[\\]<>&~$]")

func escapeMarkdown(text string) string { return inlineMarker.ReplaceAllString(text, `\$0`) }
