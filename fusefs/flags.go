package fusefs

import (
	"context"
	"encoding/binary"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/dfserr"
)

// lsattr(1) and chattr(1) use two pairs of ioctls, which encode the flags with different bits. The
// cluster enforces the flags; the kernel does not.
const (
	ioctlGetXflags = 0x801c581f // FS_IOC_FSGETXATTR, with struct fsxattr: the flags, and 24 bytes
	ioctlSetXflags = 0x401c5820
)

// xflags returns each flag with its bit in struct fsxattr.
func xflags() map[client.Flags]uint32 {
	return map[client.Flags]uint32{client.Immutable: 0x08, client.AppendOnly: 0x10, client.NoAtime: 0x40, client.NoDump: 0x80}
}

// aboutFlags reports whether an ioctl is one of the four that get or set flags.
func (r *ioctlRequest) aboutFlags() bool {
	return r.cmd == unix.FS_IOC_GETFLAGS || r.cmd == ioctlGetXflags || (r.cmd == unix.FS_IOC_SETFLAGS || r.cmd == ioctlSetXflags) && len(r.in) >= 4
}

// ioctl answers an ioctl that gets or sets flags.
func (s *Server) ioctl(ctx context.Context, r *ioctlRequest) error {
	out := newReply(16 + int(r.outSize))
	out.b = append(out.b, make([]byte, 16+r.outSize)...) // struct fuse_ioctl_out: success
	var err error
	if r.cmd == unix.FS_IOC_SETFLAGS || r.cmd == ioctlSetXflags {
		err = s.setFlags(ctx, r)
	} else {
		err = s.getFlags(ctx, r, out.b[outHeaderSize+16:])
	}
	if err == nil {
		s.send(&r.Header, out)
	}
	return err
}

func (s *Server) getFlags(ctx context.Context, r *ioctlRequest, out []byte) error {
	a, err := s.backend.GetAttr(ctx, s.inodeOf(r.Node))
	bits := uint32(a.Flags)
	if r.cmd == ioctlGetXflags {
		bits = 0
		for flag, bit := range xflags() {
			if a.Flags&flag != 0 {
				bits |= bit
			}
		}
	}
	copy(out, binary.NativeEndian.AppendUint32(nil, bits))
	return err
}

func (s *Server) setFlags(ctx context.Context, r *ioctlRequest) error {
	bits := binary.NativeEndian.Uint32(r.in)
	flags := client.Flags(bits)
	if r.cmd == ioctlSetXflags {
		flags = 0
		for flag, bit := range xflags() {
			if bits&bit != 0 {
				flags, bits = flags|flag, bits&^bit
			}
		}
		if bits != 0 {
			return dfserr.Errorf(dfserr.ErrUnsupported, "flags %#x of struct fsxattr", bits)
		}
	}
	inode := s.inodeOf(r.Node)
	if s.pages.mappable(inode) {
		if err := s.awaitStores(ctx, inode); err != nil { // write dirty pages before the new flags can forbid it
			return err
		}
	}
	_, err := s.backend.SetAttr(ctx, s.caller(&r.Header), inode, client.AttrChange{Flags: &flags})
	return err
}
