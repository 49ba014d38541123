package fusefs

import (
	"context"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// PretendOldKernel replaces FUSE_NOTIFY_PRUNE by a notification that no kernel knows.
func (m *Mount) PretendOldKernel() {
	m.server.evictor.Prune = func([]dfs.InodeID) error { return m.server.notifier.Notify(1000, wire.NewReply(0)) }
}

// PretendNoResend makes later workers believe that the kernel cannot resend requests.
func (m *Mount) PretendNoResend() {
	header := m.server.saved.header
	header.Set(headerFlags, header.Get(headerFlags)&^uint64(wire.InitHasResend))
}

// Pause is the function with which the guard pauses the mount.
func (m *Mount) Pause(ctx context.Context) (resume func(), err error) { return m.server.pause(ctx) }
