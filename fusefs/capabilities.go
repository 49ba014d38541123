package fusefs

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/internal/dfserr"
)

// This file handles process capabilities (docs/adr/0050-capabilities.md). The kernel may allow a
// request because of them, while the master, which knows only the user and groups, refuses it. Only
// then does the mount read the process's capabilities and retry. The process is blocked on the
// request meanwhile, so neither its PID nor its capabilities can change.

// refused reports whether a request has failed for lack of permission.
func refused(r fuse.Request, err error) bool {
	if get, ok := r.(*fuse.GetxattrRequest); ok && errors.Is(err, dfserr.ErrNoAttr) {
		return strings.HasPrefix(get.Name, "trusted.") // these appear absent to an unprivileged caller
	}
	return errors.Is(err, dfserr.ErrPermission) || errors.Is(err, dfserr.ErrNotPermitted)
}

// needsCapability reports whether a request could silently succeed in part without capabilities:
// the master clears setgid from a mode if the caller is not in the file's group.
func needsCapability(r fuse.Request) bool {
	set, ok := r.(*fuse.SetattrRequest)
	return ok && set.Uid != 0 && set.Valid.Mode() && set.Mode&os.ModeSetgid != 0
}

// addCapabilities attaches the process's capabilities to a running request, for its later backend
// calls. It reports whether it has added any.
func (s *Server) addCapabilities(r fuse.Request) bool {
	h := r.Hdr()
	c := s.processes.capabilities(h.Pid, h.Uid, h.Gid)
	if c == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	op, ok := s.running[h.ID]
	if !ok || op.capabilities != nil {
		return false
	}
	op.capabilities = c
	s.running[h.ID] = op
	return true
}

// capabilities returns the capabilities of a process that acts as uid and gid, or nil if it has
// none or they are unknown. If the PID shows other ids, the kernel is acting with other
// credentials, as a stacked file system does, and their capabilities are unknown.
func (p processes) capabilities(pid, uid, gid uint32) *client.Capabilities {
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
