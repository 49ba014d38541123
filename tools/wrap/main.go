// Wrap wraps the comments of the given Go files at 100 columns. It rewrites only paragraphs that
// have a longer line. It leaves directives, tables, indented blocks, example output, trailing
// comments and generated files unchanged.
package main

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"
)

const (
	columns  = 100
	tabWidth = 4
)

func main() {
	for _, name := range os.Args[1:] {
		if err := rewrite(name); err != nil {
			fmt.Fprintln(os.Stderr, "wrap:", err)
			os.Exit(1)
		}
	}
}

func rewrite(name string) error {
	before, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	after, err := wrap(name, before)
	if err != nil || bytes.Equal(before, after) {
		return err
	}
	return os.WriteFile(name, after, 0o644)
}

// wrap returns a file with its comments wrapped.
func wrap(name string, src []byte) ([]byte, error) {
	set := token.NewFileSet()
	file, err := parser.ParseFile(set, name, src, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil || ast.IsGenerated(file) {
		return src, err
	}
	prose := map[int]bool{} // by line, from 0: a real comment begins there, not a part of a string
	for _, group := range file.Comments {
		for _, c := range group.List {
			prose[set.Position(c.Pos()).Line-1] = !exampleOutput.MatchString(group.List[0].Text)
		}
	}
	var out []string
	lines := strings.Split(string(src), "\n")
	for i := 0; i < len(lines); {
		first := begins.FindString(lines[i])
		if !prose[i] || !isText(lines[i], first) {
			out, i = append(out, lines[i]), i+1
			continue
		}
		indent, _, _ := strings.Cut(first, "//")
		next, end := indent+"//"+strings.Repeat(" ", len(first)-len(indent)-len("//")), i+1
		for end < len(lines) && prose[end] && isText(lines[end], next) {
			end++
		}
		out, i = append(out, fill(lines[i:end], first, next)...), end
	}
	return []byte(strings.Join(out, "\n")), nil
}

var (
	// begins matches the prefix before the first word of a paragraph or list item.
	begins        = regexp.MustCompile(`^\t*//( +(-|\d+\.))? `)
	exampleOutput = regexp.MustCompile(`^// (Unordered output|Output):`)
	// noText matches further indentation, a heading, a table row, or the next list item.
	noText = regexp.MustCompile(`^(\s|# |\||- |\d+\. |$)`)
)

// isText reports whether a line consists of prefix and paragraph text.
func isText(line, prefix string) bool {
	rest, ok := strings.CutPrefix(line, prefix)
	return ok && prefix != "" && !noText.MatchString(rest)
}

// fill returns the lines of a paragraph, rewrapped if one is too long. first is the prefix of the
// first line, and next, which has the same length, is the prefix of the others.
func fill(lines []string, first, next string) []string {
	var words []string
	tooLong := false
	for _, line := range lines {
		words = append(words, strings.Fields(line[len(first):])...)
		tooLong = tooLong || width(line) > columns
	}
	if !tooLong {
		return lines
	}
	out := []string{first + words[0]}
	for _, word := range words[1:] {
		last := &out[len(out)-1]
		if width(*last+" "+word) <= columns || noText.MatchString(word+" ") { // such a word must not begin a line
			*last += " " + word
		} else {
			out = append(out, next+word)
		}
	}
	return out
}

func width(line string) int {
	return utf8.RuneCountInString(line) + (tabWidth-1)*strings.Count(line, "\t")
}
