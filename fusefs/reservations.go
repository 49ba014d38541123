package fusefs

import (
	"context"
	"encoding/binary"
	"fmt"
	"path"
	"strconv"
	"strings"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfserr"
)

// The driver for Kubernetes has no login, so the mount holds its reservations
// (docs/design/locks.md#reservations). The driver asks by reading extended attributes, for which
// the kernel locks no inode. Only processes with CAP_SYS_ADMIN can read the trusted namespace.
const (
	reservedName    = "trusted.dfs.reserved"   // its value has the keys, each as eight bytes in big-endian order
	reservePrefix   = "trusted.dfs.reserve."   // the path of the link follows
	renewPrefix     = "trusted.dfs.renew."     // likewise
	unreservePrefix = "trusted.dfs.unreserve." // the name of the link follows
)

// maxXattr is the most that the kernel returns for an attribute, in bytes.
const maxXattr = 64 << 10

// Reserve makes the mount that contains the directory tree call client.Inodes.Reserve for it. links
// is a path from the top of the mount. Like Unreserve and Reserved, it returns ErrUnsupported for a
// mount of release 0.8.0 or earlier.
func Reserve(tree, links string, key uint64, renew bool) error {
	prefix := reservePrefix
	if renew {
		prefix = renewPrefix
	}
	_, err := askMount(tree, prefix+path.Join(links, client.ReservationName(key)), nil)
	return err
}

// Unreserve ends a reservation of the mount on dir.
func Unreserve(dir string, key uint64) error {
	_, err := askMount(dir, unreservePrefix+client.ReservationName(key), nil)
	return err
}

// Reserved returns the keys of the reservations that the mount on dir has.
func Reserved(dir string) (keys []uint64, err error) {
	value, err := askMount(dir, reservedName, make([]byte, maxXattr))
	for ; len(value) >= 8; value = value[8:] {
		keys = append(keys, binary.BigEndian.Uint64(value))
	}
	return keys, err
}

func askMount(dir, name string, buf []byte) ([]byte, error) {
	n, err := unix.Getxattr(dir, name, buf)
	switch {
	case wire.UnknownAttribute(err):
		return nil, dfserr.ErrUnsupported
	case err != nil:
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return buf[:min(n, len(buf))], nil
}

// reservationXattr answers GETXATTR for the names above. ok is false for other names.
func (s *Server) reservationXattr(ctx context.Context, r *fuse.GetxattrRequest) (ok bool, err error) {
	var value []byte
	if link, ok := strings.CutPrefix(r.Name, reservePrefix); ok {
		err = s.reserve(ctx, link, client.Reservation{Tree: s.inodeOf(r.Node)})
	} else if link, ok := strings.CutPrefix(r.Name, renewPrefix); ok {
		err = s.reserve(ctx, link, client.Reservation{Tree: s.inodeOf(r.Node), Renew: true})
	} else if name, ok := strings.CutPrefix(r.Name, unreservePrefix); ok {
		var key uint64
		if key, err = reservationKey(name); err == nil {
			err = s.backend.Unreserve(ctx, key)
		}
	} else if r.Name == reservedName {
		for _, key := range s.backend.Reserved() {
			value = binary.BigEndian.AppendUint64(value, key)
		}
	} else {
		return false, nil
	}
	if err != nil {
		return true, err
	}
	return true, s.sendXattr(&r.Header, r.Size, value)
}

// reserve completes a reservation from the path of its link, and takes it.
func (s *Server) reserve(ctx context.Context, link string, r client.Reservation) (err error) {
	if r.Key, err = reservationKey(path.Base(link)); err != nil {
		return err
	}
	r.Links = s.root
	for name := range strings.SplitSeq(path.Dir(link), "/") {
		dir, err := s.backend.Lookup(ctx, client.Caller{}, r.Links, []byte(name))
		if err != nil {
			return err
		}
		r.Links = dir.Inode
		s.backend.Refers(dir.Inode, true)
		defer s.backend.Refers(dir.Inode, false)
	}
	return s.backend.Reserve(ctx, r)
}

// reservationKey is the inverse of client.ReservationName.
func reservationKey(name string) (uint64, error) {
	key, err := strconv.ParseUint(name, 16, 64)
	if err != nil {
		return 0, dfserr.Errorf(dfserr.ErrInvalid, "reservation %q", name)
	}
	return key, nil
}
