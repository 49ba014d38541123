package fusefs

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"reflect"
	"syscall"
	"unsafe"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/dfserr"
)

// The kernel lets a directory of a mount be mounted elsewhere with other owners (MOUNT_ATTR_IDMAP
// of mount_setattr(2), as container runtimes do) only if the INIT exchange has allowed it, by a
// flag that bazil does not know. So for such a mount the exchange is made here.
//
// With that flag no request of the mount names its user, but for whose is to be what it makes. So
// the kernel alone checks permissions, and the mount asks the cluster as root.

// Flags of the INIT exchange: FUSE_INIT_EXT, and FUSE_ALLOW_IDMAP among those that it adds.
const (
	initExt    = 1 << 30
	allowIDMap = 1 << (40 - 32)
)

// mountMapped is fuse.Mount with that flag, for root.
func mountMapped(dir string, options []fuse.MountOption) (*fuse.Conn, error) {
	conf := reflect.New(reflect.TypeOf(fuse.MountOption(nil)).In(0).Elem())
	texts := map[string]string{}
	*field[map[string]string](conf, "options") = texts
	flags := field[fuse.InitFlags](conf, "initFlags")
	*flags = fuse.InitAsyncDIO | fuse.InitSetxattrExt | fuse.InitBigWrites | fuse.InitParallelDirOps
	for _, o := range options {
		if err, _ := reflect.ValueOf(o).Call([]reflect.Value{conf})[0].Interface().(error); err != nil {
			return nil, err
		}
	}
	var list []string
	for name, value := range texts {
		list = append(list, name+"="+value)
	}
	fd, err := mountDevice(dir, list)
	if err != nil {
		return nil, err
	}
	conn := &fuse.Conn{}
	c := reflect.ValueOf(conn)
	*field[*os.File](c, "dev") = os.NewFile(uintptr(fd), "/dev/fuse")
	*field[fuse.Protocol](c, "proto") = fuse.Protocol{Major: 7, Minor: 33}
	*field[fuse.InitFlags](c, "flags"), err = allowMaps(fd, *flags, *field[uint32](conf, "maxReadahead"), *field[uint16](conf, "maxBackground"), *field[uint16](conf, "congestionThreshold"))
	if err != nil {
		return nil, errors.Join(err, Unmount(dir, true), conn.Close())
	}
	return conn, nil
}

// field returns an unexported field of what v points to. TestInitFlags checks the names.
func field[T any](v reflect.Value, name string) *T {
	return (*T)(unsafe.Pointer(v.Elem().FieldByName(name).UnsafeAddr()))
}

// allowMaps answers the kernel's INIT, and returns which flags both sides know.
func allowMaps(fd int, flags fuse.InitFlags, readahead uint32, background, congestion uint16) (fuse.InitFlags, error) {
	in := make([]byte, 8192) // FUSE_MIN_READ_BUFFER
	n, err := unix.Read(fd, in)
	if err != nil {
		return 0, fmt.Errorf("reading from /dev/fuse: %w", err)
	}
	const headerSize, initSize = 40, 20 // up to flags2
	ne := binary.NativeEndian
	if n < headerSize+initSize || ne.Uint32(in[headerSize+16:])&allowIDMap == 0 {
		return 0, dfserr.Errorf(dfserr.ErrUnsupported, "idmap needs Linux 6.12 or newer")
	}
	flags &= fuse.InitFlags(ne.Uint32(in[headerSize+12:]))
	out := newReply(64)
	out.u32(7)
	out.u32(33)
	out.u32(readahead)
	out.u32(uint32(flags) | initExt)
	out.b = ne.AppendUint16(ne.AppendUint16(out.b, background), congestion)
	out.u32(blksize) // the most that bazil takes in one write
	out.u32(0)       // times have nanoseconds
	out.u32(0)
	out.u32(allowIDMap)
	out.b = append(out.b, make([]byte, 28)...)
	ne.PutUint32(out.b, uint32(len(out.b)))
	copy(out.b[8:16], in[8:16])
	_, err = unix.Write(fd, out.b)
	return flags, err
}

// give makes whoever a request names the owner of what it has just made on a mapped mount. There is
// no way to do so in one step.
func (s *Server) give(ctx context.Context, h *fuse.Header, a Attr) (Attr, error) {
	if !s.mapped {
		return a, nil
	}
	change := client.AttrChange{UID: &h.Uid, GID: &h.Gid}
	dir, err := s.backend.GetAttr(ctx, s.inodeOf(h.Node))
	if err != nil {
		return a, err
	}
	if dir.Mode&syscall.S_ISGID != 0 {
		change.GID = nil // it has that of the directory
	}
	return s.backend.SetAttr(ctx, client.Caller{}, a.Inode, change)
}
