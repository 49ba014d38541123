package health

import (
	"net"
	"strings"

	"dfs/internal/wording"
)

// abbreviate joins the first few names, and adds an ellipsis if there are more.
func abbreviate(names []string) string {
	const most = 3
	if len(names) > most {
		return strings.Join(names[:most], ", ") + ", …"
	}
	return strings.Join(names, ", ")
}

// command appends operands to a command, quoted for a shell.
func command(words string, operands ...string) string {
	for _, o := range operands {
		words += " " + wording.Quote(o)
	}
	return words
}

// orLocal returns service, a step for a server that runs as a packaged systemd service. Those never
// listen on loopback, so for a loopback address it returns text instead, with advice on finding the
// server in a local cluster.
func orLocal(addr string, service Step, text string) Step {
	if ip := net.ParseIP(hostOf(addr)); ip != nil && ip.IsLoopback() {
		return Step{text + " In a local cluster, this command shows the server's log file and its name for 'dfs local start'; add the cluster's --dir.", "dfs local status"}
	}
	return service
}
