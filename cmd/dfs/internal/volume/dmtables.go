package volume

import (
	"os"
	"os/exec"
	"strings"
)

// dmTables has the tables of the device mapper, by the names of their devices.
type dmTables map[string][]segment

// segment is a line of a table.
type segment struct {
	target string // such as "crypt"
	lower  string // for the target "linear", the device as MAJOR:MINOR
}

// savedTables is written by save-dm-tables, which the package's units run as root before a server.
const savedTables = "/run/dfs-dm-tables"

// loadTables returns the tables that this process can learn. The kernel shows them only to root.
func loadTables() dmTables {
	if os.Geteuid() == 0 {
		// This command asks no disk, so it needs no timeout.
		if text, err := exec.Command("dmsetup", "table", "--manglename", "none").Output(); err == nil {
			return parseTables(string(text))
		}
	}
	text, _ := os.ReadFile(savedTables) // Without it, no table is known.
	return parseTables(string(text))
}

// parseTables reads lines of the form "NAME: START LENGTH TARGET ARGUMENTS".
func parseTables(text string) dmTables {
	tables := dmTables{}
	for line := range strings.Lines(text) {
		name, rest, _ := strings.Cut(line, ": ")
		fields := strings.Fields(rest)
		if len(fields) < 3 {
			continue
		}
		s := segment{target: fields[2]}
		if s.target == "linear" && len(fields) > 3 {
			s.lower = fields[3]
		}
		tables[name] = append(tables[name], s)
	}
	return tables
}
