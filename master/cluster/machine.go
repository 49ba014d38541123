package cluster

import "dfs/internal/dfs"

// MachineOf names the machine of a server: the host of its advertised address. The metadata
// has that for servers of every release, also while they are down (docs/design/failure-domains.md).
func MachineOf(addr string) string { return dfs.MachineOf(addr) }
