package wire

import (
	"cmp"
	"encoding/binary"
	"sync"
	"time"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
)

// The kernel's reply structures (linux/include/uapi/linux/fuse.h, protocol 7.33), encoded here
// because bazil's Attr cannot carry the sticky bit. All integers are in the machine's byte order.
const (
	OutHeaderSize = 16
	AttrSize      = 88
	StatxSize     = 256
	EntrySize     = 40 + AttrSize
)

// Reply builds one message to the kernel.
type Reply struct {
	Bytes []byte // begins with space for the header, which the sender fills in
	// Views, unless it is nil, is sent in place of what follows the header, and is equally long.
	Views [][]byte
	// MayBlock must be set if the request may be a background one. The kernel finishes those in the
	// sender's thread, where it may wait for a page lock or evict an inode, and so for other
	// replies. The exception is a READ for the page cache, whose pages it has locked before.
	MayBlock bool
}

// NewReply returns an empty reply with capacity for a body of size bytes.
func NewReply(size int) *Reply {
	return &Reply{Bytes: make([]byte, OutHeaderSize, OutHeaderSize+size)}
}

// readReplies recycles the buffers of READ replies. Fresh memory dominated the cost of reading: it
// must be cleared and collected, and is never in the CPU cache.
var readReplies = [...]sync.Pool{
	{New: func() any { return NewReply(smallBlockSize) }},
	{New: func() any { return NewReply(MaxData) }},
}

// readRepliesFor returns the pool of the replies that hold size bytes.
func readRepliesFor(size int) *sync.Pool {
	if size <= smallBlockSize {
		return &readReplies[0]
	}
	return &readReplies[1]
}

// NewReadReply returns a reply with size uninitialized bytes. The caller calls Recycle after
// sending it.
func NewReadReply(size int) *Reply {
	r := readRepliesFor(size).Get().(*Reply)
	if cap(r.Bytes) < OutHeaderSize+size {
		r = NewReply(size)
	}
	r.Bytes = r.Bytes[:OutHeaderSize+size]
	clear(r.Bytes[:OutHeaderSize])
	return r
}

// Recycle releases a reply from NewReadReply.
func (r *Reply) Recycle() {
	r.Views, r.MayBlock = nil, false
	readRepliesFor(cap(r.Bytes) - OutHeaderSize).Put(r)
}

// U32 appends a 32-bit integer.
func (r *Reply) U32(v uint32) { r.Bytes = binary.NativeEndian.AppendUint32(r.Bytes, v) }

// U64 appends a 64-bit integer.
func (r *Reply) U64(v uint64) { r.Bytes = binary.NativeEndian.AppendUint64(r.Bytes, v) }

// attr appends struct fuse_attr.
func (r *Reply) attr(a *Attr) {
	r.U64(uint64(cmp.Or(a.ShownInode, a.Inode)))
	r.U64(uint64(a.Length))
	r.U64(uint64(a.Allocated+511) / 512)
	for _, ns := range []int64{a.AtimeNS, a.MtimeNS, a.CtimeNS} {
		sec, _ := splitNS(ns)
		r.U64(uint64(sec))
	}
	for _, ns := range []int64{a.AtimeNS, a.MtimeNS, a.CtimeNS} {
		_, nsec := splitNS(ns)
		r.U32(nsec)
	}
	r.U32(a.Mode)
	r.U32(a.links())
	r.U32(a.UID)
	r.U32(a.GID)
	r.U32(a.Rdev)
	r.U32(a.blockSize())
	r.U32(0) // flags
}

// links returns st_nlink. As on ext4, a directory with too many subdirectories has 1, for
// "unknown".
func (a *Attr) links() uint32 {
	if a.Nlink > dfs.LinkMax {
		return 1
	}
	return a.Nlink
}

// Entry appends struct fuse_entry_out. name and valid are how long the kernel may cache the name
// and the attributes.
func (r *Reply) Entry(a *Attr, name, valid time.Duration) {
	r.EntryAs(fuse.NodeID(a.Inode), a, name, valid)
}

// EntryAs is entry with a node id that need not be the inode number.
func (r *Reply) EntryAs(node fuse.NodeID, a *Attr, name, valid time.Duration) {
	r.U64(uint64(node))
	r.U64(0) // generation: inode numbers are never reused
	r.U64(uint64(name / time.Second))
	r.U64(uint64(valid / time.Second))
	r.U32(uint32(name % time.Second))
	r.U32(uint32(valid % time.Second))
	r.attr(a)
}

// AttrOut appends struct fuse_attr_out.
func (r *Reply) AttrOut(a *Attr, valid time.Duration) {
	r.U64(uint64(valid / time.Second))
	r.U32(uint32(valid % time.Second))
	r.U32(0)
	r.attr(a)
}

// StatxOut appends struct fuse_statx_out.
func (r *Reply) StatxOut(a *Attr, valid time.Duration) {
	r.U64(uint64(valid / time.Second))
	r.U32(uint32(valid % time.Second))
	r.Bytes = append(r.Bytes, make([]byte, 20)...)
	mask := uint32(unix.STATX_BASIC_STATS)
	if a.BtimeNS != 0 {
		mask |= unix.STATX_BTIME
	}
	r.U32(mask)
	r.U32(a.blockSize())
	r.U64(0) // attributes
	r.U32(a.links())
	r.U32(a.UID)
	r.U32(a.GID)
	r.Bytes = append(binary.NativeEndian.AppendUint16(r.Bytes, uint16(a.Mode)), 0, 0)
	r.U64(uint64(cmp.Or(a.ShownInode, a.Inode)))
	r.U64(uint64(a.Length))
	r.U64(uint64(a.Allocated+511) / 512)
	r.U64(0) // attributes_mask
	for _, ns := range []int64{a.AtimeNS, a.BtimeNS, a.CtimeNS, a.MtimeNS} {
		sec, nsec := splitNS(ns)
		r.U64(uint64(sec))
		r.U32(nsec)
		r.U32(0)
	}
	r.U32(unix.Major(uint64(a.Rdev)))
	r.U32(unix.Minor(uint64(a.Rdev)))
	r.Bytes = append(r.Bytes, make([]byte, 120)...)
}

// OpenOut appends struct fuse_open_out.
func (r *Reply) OpenOut(handle uint64, flags uint32) {
	r.U64(handle)
	r.U32(flags)
	r.U32(0)
}

// ErrorReply returns the reply that fails a request with the errno in err, or EIO if it has none.
func ErrorReply(err error) *Reply {
	r := NewReply(0)
	binary.NativeEndian.PutUint32(r.Bytes[4:], uint32(-int32(fuse.ToErrno(err))))
	return r
}

// WriteReply returns the reply to a WRITE of size bytes.
func WriteReply(size int) *Reply {
	r := NewReply(8)
	r.MayBlock = true
	r.U32(uint32(size))
	r.U32(0)
	return r
}

// LockReply returns the reply to a GETLK.
func LockReply(l fuse.FileLock) *Reply {
	r := NewReply(24)
	r.U64(l.Start)
	r.U64(l.End)
	r.U32(uint32(l.Type))
	r.U32(uint32(l.PID))
	return r
}

// StatfsReply returns the reply to a STATFS.
func StatfsReply(st *fuse.StatfsResponse) *Reply {
	r := NewReply(80)
	for _, n := range []uint64{st.Blocks, st.Bfree, st.Bavail, st.Files, st.Ffree} {
		r.U64(n)
	}
	r.U32(st.Bsize)
	r.U32(st.Namelen)
	r.U32(st.Frsize)
	r.Bytes = append(r.Bytes, make([]byte, 28)...)
	return r
}

// Finish fills in the header of the reply to a request, and returns the whole message.
func (r *Reply) Finish(id fuse.RequestID) []byte {
	binary.NativeEndian.PutUint32(r.Bytes[0:], uint32(len(r.Bytes)))
	binary.NativeEndian.PutUint64(r.Bytes[8:], uint64(id))
	return r.Bytes
}

// splitNS splits nanoseconds since the epoch into seconds, rounded down, and the remainder.
func splitNS(ns int64) (sec int64, nsec uint32) {
	sec, rest := ns/1e9, ns%1e9
	if rest < 0 {
		sec, rest = sec-1, rest+1e9
	}
	return sec, uint32(rest)
}

// AppendDirent appends struct fuse_dirent with padding.
func AppendDirent(b []byte, inode, cookie uint64, mode uint32, name []byte) []byte {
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

// DirentSize is how many bytes AppendDirent adds.
func DirentSize(name []byte) int { return (24 + len(name) + 7) &^ 7 }
