package main

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"
)

// helpWidth is how many columns help takes: a terminal has as many.
const helpWidth = 80

// printHelp prints a help text. Lines that are longer than env.columns are broken between words.
// What an option means goes on below where it begins, unless that is far to the right.
func (env *environ) printHelp(text string) {
	if env.columns == 0 {
		fmt.Fprint(env.out, text)
		return
	}
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, " \n")
		indent := len(line) - len(strings.TrimLeft(line, " "))
		if m := termAndMeaning.FindStringSubmatchIndex(line); m != nil && m[4] > 0 {
			if at := utf8.RuneCountInString(line[:m[4]]); at < env.columns*2/3 {
				indent = at
			} else {
				indent += 4
			}
			// The value that counts without the option stays in the option's own line.
			if rest, standard, ok := strings.Cut(line, " (default "); ok && len(line) > env.columns {
				line = rest[:m[4]] + "(default " + standard + " " + rest[m[4]:]
			}
		}
		fmt.Fprintln(env.out, fold(line, indent, env.columns))
	}
}

// printWrapped prints text for people. On a terminal lines that are too long for it are broken between
// words. Those that begin with a blank are commands: they are copied, and stay whole.
func printWrapped(w io.Writer, format string, args ...any) {
	fmt.Fprint(w, wrapped(w, fmt.Sprintf(format, args...)))
}

// wrapped returns text as prose prints it on w.
func wrapped(w io.Writer, text string) string {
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

// columnsOf returns how wide a terminal is; 0: w is none, or does not say.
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

// fold breaks one line. What follows the first break is indented.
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
