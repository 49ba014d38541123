package fusefs

import (
	"encoding/binary"
	"sync"
	"syscall"
	"time"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
)

// The kernel's reply structures (linux/include/uapi/linux/fuse.h, protocol 7.33), encoded here
// because bazil's Attr cannot carry the sticky bit. All integers are in the machine's byte order.
const (
	outHeaderSize = 16
	attrSize      = 88
	statxSize     = 256
	entrySize     = 40 + attrSize
)

// reply builds one message to the kernel.
type reply struct{ b []byte }

func newReply(size int) *reply {
	return &reply{b: make([]byte, outHeaderSize, outHeaderSize+size)}
}

// readReplies recycles the buffers of READ replies. Fresh memory dominated the cost of reading: it
// must be cleared and collected, and is never in the CPU cache.
var readReplies = sync.Pool{New: func() any { return newReply(blksize) }}

// readReply returns a reply with size uninitialized bytes. The caller returns it to readReplies
// after sending it.
func readReply(size int) *reply {
	r := readReplies.Get().(*reply)
	if cap(r.b) < outHeaderSize+size {
		r = newReply(size)
	}
	r.b = r.b[:outHeaderSize+size]
	clear(r.b[:outHeaderSize])
	return r
}

func (r *reply) u32(v uint32) { r.b = binary.NativeEndian.AppendUint32(r.b, v) }
func (r *reply) u64(v uint64) { r.b = binary.NativeEndian.AppendUint64(r.b, v) }

// attr appends struct fuse_attr.
func (r *reply) attr(a *Attr, blksize uint32) {
	r.u64(uint64(a.Inode))
	r.u64(uint64(a.Length))
	r.u64(uint64(a.Allocated+511) / 512)
	for _, ns := range []int64{a.AtimeNS, a.MtimeNS, a.CtimeNS} {
		sec, _ := splitNS(ns)
		r.u64(uint64(sec))
	}
	for _, ns := range []int64{a.AtimeNS, a.MtimeNS, a.CtimeNS} {
		_, nsec := splitNS(ns)
		r.u32(nsec)
	}
	r.u32(a.Mode)
	r.u32(a.Nlink)
	r.u32(a.UID)
	r.u32(a.GID)
	r.u32(a.Rdev)
	r.u32(blksize)
	r.u32(0) // flags
}

// entry appends struct fuse_entry_out. name and valid are how long the kernel may cache the name
// and the attributes.
func (r *reply) entry(a *Attr, name, valid time.Duration, blksize uint32) {
	r.entryAs(fuse.NodeID(a.Inode), a, name, valid, blksize)
}

// entryAs is entry with a node id that need not be the inode number.
func (r *reply) entryAs(node fuse.NodeID, a *Attr, name, valid time.Duration, blksize uint32) {
	r.u64(uint64(node))
	r.u64(0) // generation: inode numbers are never reused
	r.u64(uint64(name / time.Second))
	r.u64(uint64(valid / time.Second))
	r.u32(uint32(name % time.Second))
	r.u32(uint32(valid % time.Second))
	r.attr(a, blksize)
}

// attrOut appends struct fuse_attr_out.
func (r *reply) attrOut(a *Attr, valid time.Duration, blksize uint32) {
	r.u64(uint64(valid / time.Second))
	r.u32(uint32(valid % time.Second))
	r.u32(0)
	r.attr(a, blksize)
}

// statxOut appends struct fuse_statx_out.
func (r *reply) statxOut(a *Attr, valid time.Duration, blksize uint32) {
	r.u64(uint64(valid / time.Second))
	r.u32(uint32(valid % time.Second))
	r.b = append(r.b, make([]byte, 20)...)
	mask := uint32(unix.STATX_BASIC_STATS)
	if a.BtimeNS != 0 {
		mask |= unix.STATX_BTIME
	}
	r.u32(mask)
	r.u32(blksize)
	r.u64(0) // attributes
	r.u32(a.Nlink)
	r.u32(a.UID)
	r.u32(a.GID)
	r.b = append(binary.NativeEndian.AppendUint16(r.b, uint16(a.Mode)), 0, 0)
	r.u64(uint64(a.Inode))
	r.u64(uint64(a.Length))
	r.u64(uint64(a.Allocated+511) / 512)
	r.u64(0) // attributes_mask
	for _, ns := range []int64{a.AtimeNS, a.BtimeNS, a.CtimeNS, a.MtimeNS} {
		sec, nsec := splitNS(ns)
		r.u64(uint64(sec))
		r.u32(nsec)
		r.u32(0)
	}
	r.u32(unix.Major(uint64(a.Rdev)))
	r.u32(unix.Minor(uint64(a.Rdev)))
	r.b = append(r.b, make([]byte, 120)...)
}

// openOut appends struct fuse_open_out.
func (r *reply) openOut(handle uint64, flags uint32) {
	r.u64(handle)
	r.u32(flags)
	r.u32(0)
}

// splitNS splits nanoseconds since the epoch into seconds, rounded down, and the remainder.
func splitNS(ns int64) (sec int64, nsec uint32) {
	sec, rest := ns/1e9, ns%1e9
	if rest < 0 {
		sec, rest = sec-1, rest+1e9
	}
	return sec, uint32(rest)
}

// send writes the reply to request h and returns the request's buffer to bazil. It reports whether
// the kernel has accepted the reply.
func (s *Server) send(h *fuse.Header, r *reply) bool {
	binary.NativeEndian.PutUint32(r.b[0:], uint32(len(r.b)))
	binary.NativeEndian.PutUint64(r.b[8:], uint64(h.ID))
	_, err := syscall.Write(s.fd, r.b)
	if err != nil && !requestGone(err) {
		s.log.Debug("reply refused by the kernel", "error", err)
	}
	recycle(h)
	return err == nil
}

// sendReference is send for a reply by which the kernel gets a reference to an inode.
func (s *Server) sendReference(h *fuse.Header, inode dfs.InodeID, r *reply) {
	if !s.send(h, r) {
		s.attrs.unref(inode, 1)
	}
}

// recycle returns the request's buffer without a reply, as bazil does for FORGET, the one request
// that has none.
func recycle(h *fuse.Header) { (&fuse.ForgetRequest{Header: *h}).Respond() }

// appendDirent appends struct fuse_dirent with padding.
func appendDirent(b []byte, inode, cookie uint64, mode uint32, name []byte) []byte {
	b = binary.NativeEndian.AppendUint64(b, inode)
	b = binary.NativeEndian.AppendUint64(b, cookie)
	b = binary.NativeEndian.AppendUint32(b, uint32(len(name)))
	b = binary.NativeEndian.AppendUint32(b, mode>>12&0xf)
	b = append(b, name...)
	for len(b)%8 != 0 {
		b = append(b, 0)
	}
	return b
}

// direntSize is how many bytes appendDirent adds.
func direntSize(name []byte) int { return (24 + len(name) + 7) &^ 7 }
