package csi

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
)

// This file has the plug-in's system calls.

// topMount returns the mount that a path to dir reaches.
func topMount(table []cli.Mount, dir string) (cli.Mount, bool) {
	for _, m := range slices.Backward(table) {
		if m.Dir == dir && !slices.ContainsFunc(table, func(above cli.Mount) bool { return above.Dir == dir && above.Parent == m.ID && above.ID != m.ID }) {
			return m, true
		}
	}
	return cli.Mount{}, false
}

// rootOf returns a mount's directory within its file system. The kernel also calls one deleted
// whose name it has only dropped from its cache.
func rootOf(m cli.Mount) string { return strings.TrimSuffix(m.Root, "//deleted") }

// clusterPath returns the directory of the cluster that a mount shows.
func clusterPath(m cli.Mount) string {
	_, dir, _ := strings.Cut(m.Source, ":/")
	return path.Join("/", dir, rootOf(m))
}

// attributesOf returns the MOUNT_ATTR flags with which a target was bound.
func attributesOf(m cli.Mount) uint64 {
	attributes := uint64(alwaysSet)
	for option := range strings.SplitSeq(m.Options, ",") {
		attribute, _ := attributeOf(option)
		attributes |= attribute
	}
	return attributes
}

// mount returns the node's mount.
func (n *node) mount(table []cli.Mount) (cli.Mount, error) {
	dir, _ := resolve(n.mountDir) // the table has no path that cannot be resolved
	m, _ := topMount(table, dir)
	if !m.IsCluster() {
		return m, unavailable("dfs is not mounted at %s on node %s: see the log of the node's mount pod", n.mountDir, n.id)
	}
	return m, nil
}

// ask runs system calls that block while a mount is frozen or has no master. Only one goroutine
// asks for each target, so repeated calls use up no threads. discard gets a result that comes too
// late.
func ask[T any](ctx context.Context, n *node, target string, calls func() (T, error), discard func(T)) (none T, _ error) {
	ctx, cancel := context.WithTimeout(ctx, n.timeout)
	defer cancel()
	late := unavailable("the mount at %s on node %s does not answer: see the log of the node's mount pod, and run 'dfs admin health'", n.mountDir, n.id)
	unlock, err := n.asking.Lock(ctx, target)
	if err != nil {
		return none, late
	}
	type result struct {
		value T
		err   error
	}
	done := make(chan result)
	go func() {
		defer unlock()
		value, err := calls()
		select {
		case done <- result{value, err}:
		case <-ctx.Done():
			if err == nil {
				discard(value)
			}
		}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return none, late
	}
}

// statfs fails for a deleted volume, for which the mount itself would report the whole cluster.
func (n *node) statfs(ctx context.Context, target string) (unix.Statfs_t, error) {
	return ask(ctx, n, target, func() (st unix.Statfs_t, err error) {
		var dir unix.Stat_t
		if err = unix.Statfs(target, &st); err == nil {
			err = unix.Stat(target, &dir)
		}
		if err == nil && dir.Nlink == 0 {
			err = fs.ErrNotExist
		}
		return st, os.NewSyscallError("statfs "+target, err)
	}, func(unix.Statfs_t) {})
}

// binding is a bind mount of a volume that is not attached anywhere yet. It already has its
// attributes, because a later change would not propagate to the host.
type binding struct {
	fd         int
	dir        string // in the cluster
	root       string // as in the mount table
	attributes uint64
	movable    bool // as in origin

	reservation reservation // which the mount has taken for it
}

// Close discards the mount, unless it has been attached.
func (b *binding) Close() { _ = unix.Close(b.fd) }

// prepare makes the binding for a target. Apart from the reservation, it changes nothing that
// others can see.
func (n *node) prepare(ctx context.Context, from origin, target string, attributes uint64) (*binding, error) {
	table, err := cli.MountTable()
	if err != nil {
		return nil, err
	}
	mount, err := n.mount(table)
	if err != nil {
		return nil, err
	}
	below, err := from.on(mount)
	if err != nil {
		return nil, err
	}
	// A target inherits the restrictions of the node's mount.
	b := &binding{dir: path.Join(clusterPath(mount), below), root: path.Join(rootOf(mount), below), attributes: attributes | attributesOf(mount), movable: from.movable}
	subject := target
	if from.reservation != 0 && b.attributes&unix.MOUNT_ATTR_RDONLY == 0 {
		// The call must follow a release that has timed out.
		b.reservation, subject = from.reservation, from.reservation.String()
	}
	return ask(ctx, n, subject, func() (*binding, error) { return b, b.open(mount.Dir, below, from) }, (*binding).Close)
}

// open works from one descriptor of the mount, so that the checks hold for what it binds, even if
// the mount is replaced or unmounted meanwhile.
func (b *binding) open(mountDir, below string, from origin) error {
	top, err := unix.Open(mountDir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("open "+mountDir, err)
	}
	defer unix.Close(top)
	mounted, err := fusefs.ClusterOf(fmt.Sprintf("/proc/self/fd/%d", top))
	if err != nil {
		return fmt.Errorf("cannot identify the cluster at %s: %w", mountDir, err)
	}
	return b.openAt(top, mounted, below, from)
}

// openAt binds a directory below top, which is the descriptor of a mount of the given cluster.
func (b *binding) openAt(top int, mounted client.ClusterID, below string, from origin) error {
	if from.cluster != "" && from.cluster != mounted.String() {
		return notFound("the volume is unknown: %s", otherCluster(from.cluster, mounted))
	}
	dir, err := unix.Openat2(top, below, &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV,
	})
	switch {
	case isGone(err):
		return missingVolume(b.dir)
	case isDetour(err):
		return failedPrecondition("the volume's path %s has a symbolic link, a file or a mount in it: it must consist of directories", b.dir)
	case err != nil:
		return os.NewSyscallError("open "+b.dir, err)
	}
	defer unix.Close(dir)
	if from.static == "" { // a volume whose record cannot be read stays usable
		text := make([]byte, maxRecordBytes)
		if n, err := unix.Getxattr(fmt.Sprintf("/proc/self/fd/%d/%s", top, path.Dir(below)), recordName, text); err == nil {
			if err := parseVolumeRecord(text[:n]).checkName(from.dynamic.volume, path.Dir(b.dir)); err != nil {
				return err
			}
		}
	}
	if b.reservation != 0 {
		if err := b.reservation.take(top, dir, from.renews); err != nil {
			return err
		}
	}
	if b.fd, err = unix.OpenTree(dir, "", unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_EMPTY_PATH); err != nil {
		return os.NewSyscallError("open_tree", err)
	}
	// Unless the binding is private, a mount on top of it also appears on the volume's other
	// targets.
	if err = unix.MountSetattr(b.fd, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: b.attributes, Propagation: unix.MS_PRIVATE}); err != nil {
		b.Close()
	}
	return os.NewSyscallError("mount_setattr", err)
}

// shows reports whether a mount is of the binding's directory.
func (b *binding) shows(m cli.Mount) bool { return m.IsCluster() && clusterPath(m) == b.dir }

// succeeds reports whether a target's mount is of a directory that the binding's has replaced.
func (b *binding) succeeds(m cli.Mount) bool {
	return b.movable && m.IsCluster() && m.Root != "/" && !b.shows(m) && attributesOf(m) == b.attributes
}

// checkSame returns an error unless a target's mount is what the binding would be.
func (b *binding) checkSame(m cli.Mount) error {
	if !b.shows(m) || attributesOf(m) != b.attributes {
		return alreadyExists("%s already has another volume, or other options (%s of %s, %s): delete the pod", m.Dir, m.Root, m.Source, m.Options)
	}
	return nil
}

// attach mounts the binding. It does not follow a symbolic link at target.
func (b *binding) attach(target string, flags int) error {
	if err := b.reservation.record(target); err != nil {
		return err
	}
	return os.NewSyscallError("move_mount "+target, unix.MoveMount(b.fd, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH|flags))
}

// moveMountBeneath is MOVE_MOUNT_BENEATH of Linux 6.5.
const moveMountBeneath = 0x200

// replace puts the binding in place of a target's mount. At no moment does the target show the
// node's own directory, on which a container might start. An older kernel can only cover the old
// mount, and refuses even that if it has dropped the name of the volume's directory.
func (b *binding) replace(target string) error {
	err := b.attach(target, moveMountBeneath)
	switch {
	case isUnknownFlag(err):
		return b.attach(target, 0)
	case err != nil:
		return err
	}
	return detach(target)
}

func detach(target string) error {
	return os.NewSyscallError("umount "+target, unix.Unmount(target, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW))
}
