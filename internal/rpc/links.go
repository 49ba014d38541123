package rpc

import (
	"io/fs"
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

// LinkRate returns the speed of this machine's link in bytes per second, or 0 if it is unknown.
func LinkRate(n Network) int64 {
	if rated, ok := n.(interface{ LinkRate() int64 }); ok {
		return rated.LinkRate()
	}
	return 0
}

func (n tcpNetwork) LinkRate() int64 { return busiestRate(os.DirFS("/sys/class/net"), n.LinkBytes()) }

// busiestRate returns the negotiated speed of the interface that has carried the most.
func busiestRate(interfaces fs.FS, carried map[string]int64) int64 {
	busiest := ""
	for counter, n := range carried {
		if n > carried[busiest] {
			busiest = counter
		}
	}
	name, _, _ := strings.Cut(busiest, " ")
	if _, err := fs.Stat(interfaces, name+"/tun_flags"); err == nil { // a tunnel's speed is made up
		return 0
	}
	text, _ := fs.ReadFile(interfaces, name+"/speed") // many virtual interfaces give an error or -1
	megabits, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 32)
	return max(0, megabits) * 1e6 / 8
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
