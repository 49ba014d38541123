package health

import (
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

// command puts operands behind a command, quoted for a shell.
func command(words string, operands ...string) string {
	for _, o := range operands {
		words += " " + quote.Shell(o)
	}
	return words
}
