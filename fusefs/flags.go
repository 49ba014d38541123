package fusefs

import (
	"context"
	"encoding/binary"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs/internal/wire"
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
func aboutFlags(r *wire.IoctlRequest) bool {
	return r.Cmd == unix.FS_IOC_GETFLAGS || r.Cmd == ioctlGetXflags || (r.Cmd == unix.FS_IOC_SETFLAGS || r.Cmd == ioctlSetXflags) && len(r.In) >= 4
}

// ioctl answers an ioctl that gets or sets flags.
func (s *Server) ioctl(ctx context.Context, r *wire.IoctlRequest) error {
	out := wire.NewReply(16 + int(r.OutSize))
	out.Bytes = append(out.Bytes, make([]byte, 16+r.OutSize)...) // struct fuse_ioctl_out: success
	var err error
	if r.Cmd == unix.FS_IOC_SETFLAGS || r.Cmd == ioctlSetXflags {
		err = s.setFlags(ctx, r)
	} else {
		err = s.getFlags(ctx, r, out.Bytes[wire.OutHeaderSize+16:])
	}
	if err == nil {
		s.send(&r.Header, out)
	}
	return err
}

func (s *Server) getFlags(ctx context.Context, r *wire.IoctlRequest, out []byte) error {
	a, err := s.backend.GetAttr(ctx, s.inodeOf(r.Node))
	bits := uint32(a.Flags)
	if r.Cmd == ioctlGetXflags {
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

func (s *Server) setFlags(ctx context.Context, r *wire.IoctlRequest) error {
	bits := binary.NativeEndian.Uint32(r.In)
	flags := client.Flags(bits)
	if r.Cmd == ioctlSetXflags {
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
	if s.pages.Mappable(inode) {
		if err := s.awaitStores(ctx, inode); err != nil { // write dirty pages before the new flags can forbid it
			return err
		}
	}
	_, err := s.backend.SetAttr(ctx, s.caller(&r.Header), inode, client.AttrChange{Flags: &flags})
	return err
}
