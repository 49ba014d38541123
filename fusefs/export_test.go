package fusefs

import (
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// PretendOldKernel replaces FUSE_NOTIFY_PRUNE by a notification that no kernel knows.
func (m *Mount) PretendOldKernel() {
	m.server.evictor.Prune = func([]dfs.InodeID) error { return m.server.notifier.Notify(1000, wire.NewReply(0)) }
}
