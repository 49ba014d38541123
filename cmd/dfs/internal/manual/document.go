package manual

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
)

// document is a reference page, independent of its output format. All its text is plain, as in the
// output of --help. The renderers in roff.go and markdown.go add the markup.
type document struct {
	page    Page
	verbOf  func(*cobra.Command) *shell.Verb
	summary string // one line, without a period
	blocks  []block
}

// block is a heading, paragraph, synopsis, example or table.
type block interface {
	writeRoff(p *roff)
	writeMarkdown(m *markdown)
}

// heading begins a section or a subsection.
type heading struct {
	title   string
	sub     bool
	summary string // shown next to the title in a table of contents; may be empty
}

// paragraph is running text.
type paragraph string

// synopsis is the usage line of a command.
type synopsis string

// example holds lines that must be shown exactly as they are.
type example []string

// table describes terms, such as options or keys.
type table struct {
	kind    string   // what the terms are, such as "Option"; empty for a plain list
	columns []string // the titles of each row's values
	rows    []row
}

// row is one term of a table.
type row struct {
	term      string
	spellings []string // other forms of the term, such as a key's flag
	values    []string // one for each column; "" if the column does not apply
	meaning   string
}

func (d *document) add(blocks ...block) { d.blocks = append(d.blocks, blocks...) }

func (d *document) section(title string) { d.add(heading{title: title}) }

// text adds a help text. A paragraph ends at an empty line, or at a line that ends a sentence.
// Consecutive indented lines become a list if each has a term and, after at least two spaces, its
// meaning. Otherwise they become an example.
func (d *document) text(help string) {
	var prose, indented []string
	flush := func() {
		if len(prose) > 0 {
			d.add(paragraph(strings.Join(prose, " ")))
		}
		if len(indented) > 0 {
			d.add(indentedBlock(indented))
		}
		prose, indented = nil, nil
	}
	for line := range strings.Lines(help) {
		switch line = strings.TrimRight(line, " \n"); {
		case line == "":
			flush()
		case line[0] == ' ':
			indented = append(indented, line)
		default:
			if len(indented) > 0 {
				flush()
			}
			if prose = append(prose, line); strings.HasSuffix(line, ".") {
				flush()
			}
		}
	}
	flush()
}

// indentedBlock converts the indented lines of a help text to a list or an example.
func indentedBlock(lines []string) block {
	rows := rowsOf(strings.Join(lines, "\n"))
	if !slices.ContainsFunc(rows, func(r row) bool { return r.meaning == "" || r.meaning[0] == '#' }) {
		return table{rows: rows}
	}
	margin := len(lines[0])
	for _, line := range lines {
		margin = min(margin, len(line)-len(strings.TrimLeft(line, " ")))
	}
	var e example
	for _, line := range lines {
		e = append(e, line[margin:])
	}
	return e
}

// options adds a table of the options that help lists, if there are any.
func (d *document) options(help string) {
	if rows := rowsOf(help); len(rows) > 0 {
		d.add(table{kind: "Option", rows: rows})
	}
}

// rowsOf parses indented lines that have a term and, optionally, its meaning.
func rowsOf(help string) (rows []row) {
	for line := range strings.SplitSeq(help, "\n") {
		if m := cli.TermAndMeaning.FindStringSubmatch(line); m != nil {
			rows = append(rows, row{term: m[1], meaning: m[2]})
		}
	}
	return rows
}
