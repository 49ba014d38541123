package health

import (
	"net"
	"strings"

	"dfs/internal/quote"
)

// abbreviate names a few of many.
func abbreviate(names []string) string {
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

// orLocal returns a step about a service of the packages, unless the server's address is on
// loopback, where none of those listens. Then the step is text, and how to find the server.
func orLocal(addr string, service Step, text string) Step {
	if ip := net.ParseIP(hostOf(addr)); ip != nil && ip.IsLoopback() {
		return Step{text + " In a local cluster this lists its log, and its name for 'dfs local start'; add the cluster's --dir.", "dfs local status"}
	}
	return service
}
