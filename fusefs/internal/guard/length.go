package guard

import (
	"encoding/binary"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/wire"
)

// RaiseLength makes the kernel's length of a file at least length, which must be positive. A guard
// of an earlier release refuses it.
func (n *Notifier) RaiseLength(node fuse.NodeID, length int64) error {
	ne := binary.NativeEndian
	return n.run(jobRaiseLength, ne.AppendUint64(ne.AppendUint64(make([]byte, 4), uint64(node)), uint64(length)))
}

// RaiseLength is Notifier.RaiseLength in the calling process. It waits for the last page's lock,
// and may leave that page in the cache without content.
//
// The only notification that sets a length is FUSE_NOTIFY_STORE, and it needs at least one byte.
// Any byte could replace a newer one that a program has stored through a mapping. So the byte lies
// in unreadable memory: the kernel raises the length first, and then fails to copy it.
func RaiseLength(dev int, node fuse.NodeID, length int64) error {
	unreadable, err := unix.Mmap(-1, 0, 1, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Munmap(unreadable) }() // It fails only for a wrong address.
	out := wire.NewReply(24)
	out.U64(uint64(node))
	out.U64(uint64(length - 1))
	out.U32(1) // size
	out.U32(0) // padding
	binary.NativeEndian.PutUint32(out.Bytes[0:], uint32(len(out.Bytes)+1))
	binary.NativeEndian.PutUint32(out.Bytes[4:], notifyStore)
	if _, err = unix.Writev(dev, [][]byte{out.Bytes, unreadable}); wire.Unreadable(err) || wire.NotCached(err) {
		return nil
	}
	return err
}
