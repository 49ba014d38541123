package health

import (
	"fmt"
	"strings"

	"dfs/internal/quote"
)

// some names a few of many.
func some(names []string) string {
	const most = 3
	if len(names) > most {
		return strings.Join(names[:most], ", ") + ", …"
	}
	return strings.Join(names, ", ")
}

// count prints a number of things.
func count[N int | int64](n N, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// command puts operands behind a command, quoted for a shell.
func command(words string, operands ...string) string {
	for _, o := range operands {
		words += " " + quote.Shell(o)
	}
	return words
}
