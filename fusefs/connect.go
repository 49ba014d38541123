package fusefs

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"strconv"
	"strings"
	"unsafe"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfserr"
)

// This file mounts the file system and performs the INIT exchange. For ordinary users bazil does
// both, through HelperName. For root this file does, because root needs no helper and can then
// request flags beyond the 32 that bazil knows.

// initExt is FUSE_INIT_EXT: 32 more flags follow.
const initExt = 1 << 30

// Flags in the second word.
const (
	directMmap = 1 << (36 - 32) // FUSE_DIRECT_IO_ALLOW_MMAP, Linux 6.6
	allowIDMap = 1 << (40 - 32) // FUSE_ALLOW_IDMAP, Linux 6.12
)

// connection is a mount's connection to the kernel. Both descriptors are non-blocking. A thread
// that blocks in read(2) holds its processor until the Go scheduler notices, once per request; a
// goroutine that waits in the network poller does not.
type connection struct {
	conn  *fuse.Conn
	fd    int      // its descriptor
	dev   *os.File // the mount's own duplicate of fd
	flags uint32   // negotiated flags that bazil does not know

	device uint64 // st_dev of the file system; 0 if unknown
}

// connect mounts the file system on dir.
func connect(dir string, opts Options) (c connection, err error) {
	if _, err := os.Stat("/dev/fuse"); err != nil {
		return c, fmt.Errorf("%w: /dev/fuse is missing; load the kernel's fuse module with: modprobe fuse", dfserr.ErrUnsupported)
	}
	if os.Geteuid() == 0 {
		c, err = mountAsRoot(dir, opts)
	} else {
		c, err = mountAsUser(dir, opts)
	}
	if err != nil {
		return c, fmt.Errorf("mounting on %s: %w", dir, err)
	}
	dup, err := unix.FcntlInt(uintptr(c.fd), unix.F_DUPFD_CLOEXEC, 3)
	if err == nil {
		err = unix.SetNonblock(dup, true) // affects the open file, which both descriptors share
	}
	if err != nil {
		return c, errors.Join(fmt.Errorf("/dev/fuse: %w", err), Unmount(dir, true), c.conn.Close())
	}
	c.dev = os.NewFile(uintptr(dup), "/dev/fuse")
	c.device, _ = wire.DeviceOf(unix.AT_FDCWD, dir) // Only tuning needs it.
	return c, nil
}

// wantedFlags returns the flags in the first word that the mount requests.
func wantedFlags(opts *Options) fuse.InitFlags {
	flags := fuse.InitAsyncRead | fuse.InitHandleKillPrivV2 | fuse.InitAtomicTrunc | fuse.InitAutoInvalData | fuse.InitDontMask |
		fuse.InitAsyncDIO | fuse.InitSetxattrExt | fuse.InitBigWrites | fuse.InitParallelDirOps | fuse.InitExportSupport
	if opts.ACL {
		flags |= fuse.InitPosixACL
	}
	if !opts.LocalLocks {
		flags |= fuse.InitFlockLocks | fuse.InitPOSIXLocks
	}
	return flags
}

// congestion is the number of background requests at which the kernel reduces read-ahead.
const congestion = 96

func mountAsRoot(dir string, opts Options) (c connection, err error) {
	if c.fd, err = unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0); err != nil {
		return c, fmt.Errorf("open /dev/fuse: %w", err)
	}
	data := fmt.Sprintf("fd=%d,rootmode=40000,user_id=%d,group_id=%d,default_permissions", c.fd, os.Getuid(), os.Getgid())
	if opts.AllowOther {
		data += ",allow_other"
	}
	var flags uintptr
	for flag, on := range map[uintptr]bool{
		unix.MS_RDONLY: opts.ReadOnly, unix.MS_NOSUID: opts.NoSetuid,
		unix.MS_NODEV: opts.NoDevices, unix.MS_NOEXEC: opts.NoExec,
	} {
		if on {
			flags |= flag
		}
	}
	if err := unix.Mount(cmp.Or(opts.Source, "dfs"), dir, "fuse.dfs", flags, data); err != nil {
		return c, errors.Join(err, unix.Close(c.fd))
	}
	c.conn = &fuse.Conn{}
	*field[*os.File](reflect.ValueOf(c.conn), "dev") = os.NewFile(uintptr(c.fd), "/dev/fuse")
	if err := c.answerInit(&opts); err != nil {
		return c, errors.Join(err, Unmount(dir, true), c.conn.Close())
	}
	return c, nil
}

// answerInit answers the kernel's INIT request, and stores the negotiated version and flags in
// bazil's Conn.
func (c *connection) answerInit(opts *Options) error {
	const oldest, newest = 17, 33 // minor versions of the protocol that bazil reads
	in := make([]byte, 8192)      // FUSE_MIN_READ_BUFFER; fields that an older kernel omits stay 0
	if _, err := unix.Read(c.fd, in); err != nil {
		return fmt.Errorf("reading from /dev/fuse: %w", err)
	}
	ne := binary.NativeEndian
	minor, offered := min(ne.Uint32(in[wire.InHeaderSize+4:]), newest), ne.Uint32(in[wire.InHeaderSize+12:])
	flags, more := wantedFlags(opts)&fuse.InitFlags(offered), uint32(directMmap)
	if opts.Mapped {
		more |= allowIDMap
	}
	c.flags = more & ne.Uint32(in[wire.InHeaderSize+16:])
	switch {
	case minor < oldest:
		return dfserr.Errorf(dfserr.ErrUnsupported, "the kernel supports FUSE 7.%d, but dfs requires 7.%d", minor, oldest)
	case opts.Mapped && c.flags&allowIDMap == 0:
		return dfserr.Errorf(dfserr.ErrUnsupported, "idmap needs Linux 6.12 or newer")
	}
	conn := reflect.ValueOf(c.conn)
	*field[fuse.Protocol](conn, "proto"), *field[fuse.InitFlags](conn, "flags") = fuse.Protocol{Major: 7, Minor: minor}, flags
	out := wire.NewReply(64)
	out.U32(7)
	out.U32(minor)
	out.U32(opts.MaxReadahead)
	out.U32(uint32(flags) | offered&initExt)
	out.Bytes = ne.AppendUint16(ne.AppendUint16(out.Bytes, maxBackground), congestion)
	out.U32(blksize) // max_write: the most that bazil accepts
	out.U32(0)       // time_gran: nanoseconds
	out.U32(0)
	out.U32(c.flags)
	out.Bytes = append(out.Bytes, make([]byte, 28)...)
	ne.PutUint32(out.Bytes, uint32(len(out.Bytes)))
	copy(out.Bytes[8:16], in[8:16])
	_, err := unix.Write(c.fd, out.Bytes)
	return err
}

func mountAsUser(dir string, opts Options) (c connection, err error) {
	options := []fuse.MountOption{
		fuse.FSName(opts.Source), fuse.Subtype("dfs"), fuse.DefaultPermissions(), initFlags(wantedFlags(&opts)),
		fuse.MaxReadahead(opts.MaxReadahead), fuse.MaxBackground(maxBackground), fuse.CongestionThreshold(congestion),
	}
	if opts.ReadOnly {
		options = append(options, fuse.ReadOnly())
	}
	if opts.AllowOther {
		options = append(options, fuse.AllowOther())
	}
	before, said := fuseDescriptors(), listenToHelper()
	c.conn, err = fuse.Mount(dir, options...)
	if words := said(); err != nil {
		if words != "" {
			err = dfserr.Errorf(dfserr.ErrPermission, "%s", words)
		}
		return c, fmt.Errorf("%w; to mount without root, you need the fuse3 package, access to /dev/fuse and a mount point that you own; -o allow_other also requires user_allow_other in /etc/fuse.conf", err)
	}
	for c.fd = range fuseDescriptors() {
		if !before[c.fd] {
			return c, nil
		}
	}
	return c, errors.Join(dfserr.Errorf(dfserr.ErrUnsupported, "the connection to /dev/fuse was not found among this process's descriptors"), c.conn.Close())
}

// listenToHelper captures the mount helper's output, which bazil sends to the standard logger,
// until the caller calls the returned function.
func listenToHelper() (said func() string) {
	var words bytes.Buffer
	out, flags := log.Writer(), log.Flags()
	log.SetOutput(&words)
	log.SetFlags(0)
	return func() string {
		log.SetOutput(out)
		log.SetFlags(flags)
		return strings.TrimSpace(strings.ReplaceAll(words.String(), "mount helper error: ", ""))
	}
}

// fuseDescriptors returns this process's descriptors of /dev/fuse.
func fuseDescriptors() map[int]bool {
	fds := map[int]bool{}
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return fds
	}
	for _, e := range entries {
		if target, err := os.Readlink("/proc/self/fd/" + e.Name()); err == nil && target == "/dev/fuse" {
			if fd, err := strconv.Atoi(e.Name()); err == nil {
				fds[fd] = true
			}
		}
	}
	return fds
}

// initFlags is a mount option that bazil has no function for: it sets flags of the INIT exchange in
// bazil's unexported configuration.
func initFlags(flags fuse.InitFlags) fuse.MountOption {
	t := reflect.TypeOf(fuse.MountOption(nil))
	return reflect.MakeFunc(t, func(args []reflect.Value) []reflect.Value {
		*field[fuse.InitFlags](args[0], "initFlags") |= flags
		return []reflect.Value{reflect.Zero(t.Out(0))}
	}).Interface().(fuse.MountOption)
}

// field returns an unexported field of what v points to. TestInitFlags checks the names.
func field[T any](v reflect.Value, name string) *T {
	return (*T)(unsafe.Pointer(v.Elem().FieldByName(name).UnsafeAddr()))
}
