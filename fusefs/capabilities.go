package fusefs

import (
	"errors"
	"os"
	"strings"

	"bazil.org/fuse"

	"dfs/internal/dfserr"
)

// This file handles process capabilities (docs/design/security.md). The kernel may allow a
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
// the master clears setgid from a mode if the caller is not in the file's group, and obstacle
// returns a refusal as a value.
func needsCapability(r fuse.Request) bool {
	if get, ok := r.(*fuse.GetxattrRequest); ok {
		return get.Name == obstacleName
	}
	set, ok := r.(*fuse.SetattrRequest)
	return ok && set.Uid != 0 && set.Valid.Mode() && set.Mode&os.ModeSetgid != 0
}

// addCapabilities attaches the process's capabilities to a running request, for its later backend
// calls. It reports whether it has added any.
func (s *Server) addCapabilities(r fuse.Request) bool {
	h := r.Hdr()
	c := s.processes.Capabilities(h.Pid, h.Uid, h.Gid)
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
