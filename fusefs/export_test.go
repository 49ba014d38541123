package fusefs

import (
	"context"
	"fmt"

	"golang.org/x/sys/unix"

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

// UseBlockDevice makes the mount one of the type fuseblk.
func (o *Options) UseBlockDevice(device string) {
	o.mount = func(dir string, opts *Options) (int, error) {
		fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
		if err != nil {
			return -1, err
		}
		return fd, unix.Mount(device, dir, "fuseblk", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0,%s", fd, kernelOptions(opts)))
	}
}

// Pause is the function with which the guard pauses the mount.
func (m *Mount) Pause(ctx context.Context) (resume func(), err error) { return m.server.pause(ctx) }
