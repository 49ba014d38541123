package proc

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"dfs/client"
)

// Capabilities returns the capabilities of a process that acts as uid and gid, or nil if it has
// none or they are unknown. If the PID shows other ids, the kernel is acting with other
// credentials, as a stacked file system does, and their capabilities are unknown.
func (p Processes) Capabilities(pid, uid, gid uint32) *client.Capabilities {
	lines, ok := p.status(pid, "CapEff:", "Uid:", "Gid:")
	if !ok || !actsAs(lines[1], uid) || !actsAs(lines[2], gid) {
		return nil
	}
	set, err := strconv.ParseUint(strings.TrimSpace(lines[0]), 16, 64)
	if err != nil || set == 0 {
		return nil
	}
	users, usersErr := mappedIDs(pid, "uid_map")
	groups, groupsErr := mappedIDs(pid, "gid_map")
	if usersErr != nil || groupsErr != nil {
		return nil
	}
	return &client.Capabilities{Set: set, Users: users, Groups: groups}
}

// actsAs reports whether the file system id, the last one on a line of /proc/<pid>/status, equals
// id.
func actsAs(line string, id uint32) bool {
	ids := strings.Fields(line)
	return len(ids) == 4 && ids[3] == strconv.FormatUint(uint64(id), 10)
}

// mappedIDs returns the ids that are mapped in a process's user namespace, as the mount sees them.
// The process's capabilities apply only to these ids, even if it is root there. In the mount's own
// namespace they apply to all.
func mappedIDs(pid uint32, file string) ([]client.IDRange, error) {
	theirs, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return nil, err
	}
	ours, err := os.ReadFile("/proc/self/" + file)
	if err != nil {
		return nil, err
	}
	if slices.Equal(theirs, ours) { // another namespace has an equal map only if it has all ids of this one
		return client.AllIDs(), nil
	}
	var list []client.IDRange
	for line := range strings.Lines(string(theirs)) {
		var inside, first, count uint32
		if _, err := fmt.Sscan(line, &inside, &first, &count); err != nil {
			return nil, err
		}
		if last := first + count - 1; first <= last { // otherwise the ids are unmapped in the mount's namespace
			list = append(list, client.IDRange{First: first, Last: last})
		}
	}
	return list, nil
}
