package client

import (
	"strings"

	"dfs/internal/wording"
	dfsv1 "dfs/proto/dfs/v1"
)

// Margin says how many more chunkservers, or machines, or racks may fail, whichever they are,
// before a chunk is unreadable.
type Margin struct {
	Chunkservers int  `json:"chunkservers"`
	Machines     int  `json:"machines"`
	Racks        int  `json:"racks"`
	OneRack      bool `json:"one_rack"` // the cluster has no other rack
}

// String returns the words that follow "survives the loss of".
func (m Margin) String() string {
	if m.Chunkservers == 0 {
		return "no chunkserver"
	}
	survived, fatal := []string{wording.Count(m.Chunkservers, "chunkserver")}, ""
	switch {
	case m.Machines == 0:
		fatal = ", but not of a machine"
	case m.Racks == 0 && !m.OneRack:
		fatal = ", but not of a rack"
	}
	if m.Machines > 0 {
		survived = append(survived, wording.Count(m.Machines, "machine"))
	}
	if m.Racks > 0 {
		survived = []string{strings.Join(survived, ", "), wording.Count(m.Racks, "rack")}
	}
	return strings.Join(survived, " or ") + fatal
}

func marginOf(m *dfsv1.Margin) *Margin {
	if m == nil {
		return nil
	}
	return &Margin{int(m.GetServers()), int(m.GetMachines()), int(m.GetRacks()), m.GetOneRack()}
}
