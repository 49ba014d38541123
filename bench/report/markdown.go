package main

import (
	"errors"
	"fmt"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
)

// generatedBlock matches the lines that this command writes, and the comments around them.
const generatedBlock = `(?s)(<!-- generated: (\S+) -->\n).*?(<!-- end -->)`

// rewrite replaces the given blocks in a page, and keeps the others.
func rewrite(page string, blocks map[string]string) error {
	old, err := os.ReadFile(page)
	if err != nil {
		return err
	}
	pattern := regexp.MustCompile(generatedBlock)
	text := pattern.ReplaceAllStringFunc(string(old), func(block string) string {
		match := pattern.FindStringSubmatch(block)
		if strings.Count(block, "<!--") != 2 {
			err = errors.Join(err, fmt.Errorf("the block %q has no end", match[2]))
		}
		if blocks[match[2]] == "" {
			return block
		}
		return match[1] + blocks[match[2]] + match[3]
	})
	if err != nil {
		return err
	}
	return os.WriteFile(page, []byte(text), 0o644)
}

func line(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

func header(cells ...string) string {
	return line(cells...) + strings.Repeat("|---", len(cells)) + "|\n"
}

// number rounds to two significant digits, because the machine's noise leaves no more.
func number(v float64) string {
	v, _ = strconv.ParseFloat(fmt.Sprintf("%.2g", v), 64) // it is a number
	switch {
	case v < 1:
		return fmt.Sprintf("%.2f", v)
	case v < 10:
		return fmt.Sprintf("%.1f", v)
	}
	text := fmt.Sprintf("%.0f", v)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

func percent(share float64) string { return fmt.Sprint(math.Round(100*share), " %") }

// ratio is bold if dfs has lost.
func ratio(v float64, lost bool) string {
	if lost {
		return fmt.Sprintf("**%.2f**", v)
	}
	return fmt.Sprintf("%.2f", v)
}

func spread(r row) string { return "±" + percent(r.Spread) }
