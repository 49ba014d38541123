package session

import (
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// PrepareHeir gives heir the access that was checked when the session id opened their common files.
// It returns those of files that the heir has open.
//
// Errors: ErrLocksLost if the heir has ended; ErrBusy if it has not announced its handles in this
// term.
func (t *Table) PrepareHeir(id, heir dfs.SessionID, files []dfs.InodeID) ([]dfs.InodeID, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.sessions[heir]
	if h == nil || h.ending {
		return nil, dfserr.Errorf(dfserr.ErrLocksLost, "session %d, the heir of session %d, has ended", heir, id)
	}
	if _, waiting := t.unannounced[heir]; waiting {
		return nil, dfserr.Errorf(dfserr.ErrBusy, "session %d has not announced its handles to this leader yet", heir)
	}
	if s := t.sessions[id]; s != nil {
		for ino, old := range s.opens {
			if own := h.opens[ino]; own != nil {
				own.allowed |= old.allowed
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(files), func(ino dfs.InodeID) bool { return h.opens[ino] == nil }), nil
}
