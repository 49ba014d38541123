package blocking

import (
	"context"
	"encoding/binary"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"time"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/wire"
	"dfs/internal/procstat"
)

// This file has both sides of the jobs that keep a file's pages and length right. When ctx ends,
// the mount stops waiting, but the job goes on.

// DropPages returns once the kernel has written back and dropped the cached pages of a range.
func (n *Notifier) DropPages(ctx context.Context, node fuse.NodeID, off, length int64) error {
	_, err := n.runOrDo(ctx, jobNotify, dropMessage(node, off, length))
	return err
}

func dropMessage(node fuse.NodeID, off, length int64) []byte {
	out := wire.NewReply(24)
	out.U64(uint64(node))
	out.U64(uint64(off))
	out.U64(uint64(length))
	return notification(notifyInvalInode, out)
}

// TryDropPages is DropPages for a request whose own thread may have locked one of the pages. It
// returns false as soon as the kernel waits for a page.
func (n *Notifier) TryDropPages(ctx context.Context, node fuse.NodeID, off, length int64) (dropped bool, err error) {
	blocked, err := n.runOrDo(ctx, jobTryNotify, dropMessage(node, off, length))
	return err == nil && len(blocked) == 0, err
}

// blockedPoll is how often tryNotify looks at its thread, and blockedTimeout is when it gives up.
const (
	blockedPoll    = 100 * time.Microsecond
	blockedTimeout = 2 * time.Second
)

// tryNotify sends a notification, and calls blocked if it sleeps in the kernel.
func tryNotify(send func() error, blocked func()) error {
	thread, result := make(chan int, 1), make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		thread <- unix.Gettid()
		result <- send()
	}()
	path := fmt.Sprintf("/proc/self/task/%d/stat", <-thread)
	for begun := time.Now(); ; {
		select {
		case err := <-result:
			return err
		case <-time.After(blockedPoll):
		}
		if stat, err := procstat.ReadFile(path); err != nil || stat.Blocked() || time.Since(begun) > blockedTimeout {
			blocked()
			return <-result
		}
	}
}

// RaiseLength makes the kernel's length of a file at least length, which must be positive. If the
// last page may be dirty, it does not wait for that page.
func (n *Notifier) RaiseLength(ctx context.Context, node fuse.NodeID, length int64, mayBeDirty bool) error {
	ne, kind := binary.NativeEndian, byte(jobRaiseLength)
	if mayBeDirty {
		kind = jobRaiseDirty
	}
	_, err := n.runOrDo(ctx, kind, ne.AppendUint64(ne.AppendUint64(nil, uint64(node)), uint64(length)))
	return err
}

// storeNothing uses FUSE_NOTIFY_STORE, the only notification that sets a length. It needs at least
// one byte, and any byte could replace a newer one. So the byte lies at the address 0: the kernel
// raises the length first, and then fails to copy it.
func storeNothing(dev int, node fuse.NodeID, length int64) error {
	out := wire.NewReply(24)
	out.U64(uint64(node))
	out.U64(uint64(length - 1))
	out.U32(1) // size
	out.U32(0) // padding
	return wire.SendUnreadable(dev, notification(notifyStore, out))
}

// raiseLength also drops the empty page that storeNothing leaves, which would cost a READ of its
// own.
func raiseLength(dev int, node fuse.NodeID, length int64) error {
	if err := storeNothing(dev, node, length); err != nil {
		return err
	}
	_, err := unix.Write(dev, dropMessage(node, length-1, 1))
	return err
}

// Inspect looks a path up in the file system with a device number, which was mounted on
// dir. It returns the length and the change time that the kernel then has cached.
func (n *Notifier) Inspect(ctx context.Context, dir string, device uint64, path string) (length, ctimeNS int64, err error) {
	ne := binary.NativeEndian
	found, err := n.run(ctx, jobInspect, append(ne.AppendUint64(nil, device), dir+"\x00"+path...))
	if err != nil {
		return 0, 0, err
	}
	return int64(ne.Uint64(found)), int64(ne.Uint64(found[8:])), nil
}

// mountAgain returns the root of a new mount of a connection, which is attached nowhere. It needs
// CAP_SYS_ADMIN and Linux 5.15.
func mountAgain(dev int) (int, error) {
	config, err := unix.Fsopen("fuse", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return -1, err
	}
	defer unix.Close(config)
	if err := unix.FsconfigSetString(config, "fd", strconv.Itoa(dev)); err != nil {
		return -1, err
	}
	if err := unix.FsconfigCreate(config); err != nil {
		return -1, err
	}
	return unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_RDONLY)
}

// reachRoot opens the mount that a job names, and returns the job's path in it.
func reachRoot(dev int, device uint64, paths string) (root int, path string, err error) {
	dir, path, _ := strings.Cut(paths, "\x00")
	if root, err = openRoot(dir, device); err != nil { // The mount was moved, covered or detached.
		root, err = mountAgain(dev)
	}
	return root, path, err
}

// OpenDir opens and closes a directory of the mount. The arguments are as for Inspect.
func (n *Notifier) OpenDir(ctx context.Context, dir string, device uint64, path string) error {
	_, err := n.run(ctx, jobOpenDir, append(binary.NativeEndian.AppendUint64(nil, device), dir+"\x00"+path...))
	return err
}

func openDir(dev int, device uint64, paths string) error {
	root, path, err := reachRoot(dev, device, paths)
	if err != nil {
		return err
	}
	defer unix.Close(root)
	fd, err := unix.Openat(root, path, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

func inspect(dev int, device uint64, paths string) ([]byte, error) {
	root, path, err := reachRoot(dev, device, paths)
	if err != nil {
		return nil, err
	}
	defer unix.Close(root)
	var st unix.Statx_t
	if err := unix.Statx(root, path, unix.AT_STATX_DONT_SYNC, unix.STATX_SIZE|unix.STATX_CTIME, &st); err != nil {
		return nil, err
	}
	_, _ = wire.DeviceOf(root, path) // The name works only once, so this removes its dentry.
	ne := binary.NativeEndian
	return ne.AppendUint64(ne.AppendUint64(nil, st.Size), uint64(time.Unix(st.Ctime.Sec, int64(st.Ctime.Nsec)).UnixNano())), nil
}
