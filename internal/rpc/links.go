package rpc

import (
	"os"
	"strconv"
	"strings"
)

// LinkBytes returns the bytes that this machine's links have carried for all programs, with one
// entry for each interface and direction. It is empty if they are unknown.
func LinkBytes(n Network) map[string]int64 {
	if counted, ok := n.(interface{ LinkBytes() map[string]int64 }); ok {
		return counted.LinkBytes()
	}
	return nil
}

func (tcpNetwork) LinkBytes() map[string]int64 {
	text, _ := os.ReadFile("/proc/self/net/dev") // without the file there are no entries
	return parseNetDev(string(text))
}

func parseNetDev(text string) map[string]int64 {
	const received, sent = 0, 8 // columns
	carried := map[string]int64{}
	for line := range strings.Lines(text) {
		name, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		if columns := strings.Fields(rest); len(columns) > sent && name != "lo" {
			carried[name+" in"], _ = strconv.ParseInt(columns[received], 10, 64)
			carried[name+" out"], _ = strconv.ParseInt(columns[sent], 10, 64)
		}
	}
	return carried
}
