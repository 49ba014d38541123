package cli

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"
)

// HelpWidth is the width of help text, that of a standard terminal.
const HelpWidth = 80

// PrintHelp prints help text, and wraps lines that are longer than env.columns. An option's
// description keeps its indentation, unless it starts far to the right.
func (env *Env) PrintHelp(text string) {
	if env.Columns == 0 {
		fmt.Fprint(env.Out, text)
		return
	}
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, " \n")
		indent := len(line) - len(strings.TrimLeft(line, " "))
		if m := TermAndMeaning.FindStringSubmatchIndex(line); m != nil && m[4] > 0 {
			if at := utf8.RuneCountInString(line[:m[4]]); at < env.Columns*2/3 {
				indent = at
			} else {
				indent += 4
			}
			// Move the default value forward, so that it stays on the option's first line.
			if d := defaultValue.FindStringIndex(line); d != nil && d[0] > m[4] && len(line) > env.Columns {
				line = line[:m[4]] + line[d[0]+1:d[1]] + " " + line[m[4]:d[0]] + line[d[1]:]
			}
		}
		fmt.Fprintln(env.Out, fold(line, indent, env.Columns))
	}
}

// defaultValue matches the default in an option's description.
var defaultValue = regexp.MustCompile(` \(default [^)]*\)`)

// PrintWrapped prints a message, and wraps long lines if w is a terminal. A line that begins with a
// space is a command for the user to copy, so it is never wrapped.
func PrintWrapped(w io.Writer, format string, args ...any) {
	fmt.Fprint(w, Wrapped(w, fmt.Sprintf(format, args...)))
}

// Wrapped returns text as PrintWrapped would print it on w.
func Wrapped(w io.Writer, text string) string {
	columns := columnsOf(w)
	if columns == 0 {
		return text
	}
	var b strings.Builder
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, " ") {
			b.WriteString(line)
			continue
		}
		bare := strings.TrimSuffix(line, "\n")
		b.WriteString(fold(bare, 0, columns) + line[len(bare):])
	}
	return b.String()
}

// columnsOf returns the width of a terminal, or 0 if w is not a terminal or reports no width.
func columnsOf(w io.Writer) int {
	f, ok := w.(interface{ Fd() uintptr })
	if !ok {
		return 0
	}
	size, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return 0
	}
	return int(size.Col)
}

// A command in quotation marks counts as one word.
var wordOrBlanks = regexp.MustCompile(`\S*'dfs [^']*'\S*|\S+| +`)

// fold wraps one line and indents the continuation lines.
func fold(line string, indent, columns int) string {
	var b strings.Builder
	column, blanks := 0, ""
	for _, part := range wordOrBlanks.FindAllString(line, -1) {
		if part[0] == ' ' {
			blanks = part
			continue
		}
		length := len(part)
		if column > indent && column+len(blanks)+length > columns {
			blanks, column = "\n"+strings.Repeat(" ", indent), -1
		}
		b.WriteString(blanks + part)
		column += len(blanks) + length
		blanks = ""
	}
	return b.String()
}

// TermAndMeaning matches an indented line of help that has a term and, optionally, its meaning.
var TermAndMeaning = regexp.MustCompile(`^\s+(\S.*?)(?:\s{2,}(\S.*))?$`)
