package cluster

import "dfs/internal/dfs"

// MachineOf returns the host of an address. That names a server's machine, unless running servers
// have shown otherwise (docs/design/failure-domains.md#machines).
func MachineOf(addr string) string { return dfs.MachineOf(addr) }

// KnownMachine gives a server from the metadata the machine that an earlier leader has found.
func (s *State) KnownMachine(id dfs.ServerID, machine string) {
	if sv := s.servers[id]; sv != nil && machine != "" {
		sv.machine = machine
		s.touch(sv)
	}
}

// machineFor returns the machine of a registering server. A machine id can change at each reboot,
// so only that of another registered server is evidence. Without any, the server stays where it
// was.
func (s *State) machineFor(sv *server, h Hello) string {
	host := MachineOf(h.Addr)
	if h.MachineID == "" {
		return host
	}
	machine, taken := sv.machine, false
	if machine == MachineOf(sv.addr) {
		machine = host
	}
	for _, other := range s.streams {
		if other == sv || other.machineID == "" {
			continue
		}
		if other.machineID == h.MachineID {
			return other.machine
		}
		taken = taken || other.machine == machine && MachineOf(other.addr) != host
	}
	if taken {
		return host + "/" + h.MachineID
	}
	return machine
}
