package fusefs

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/wire"
	"dfs/internal/dfserr"
)

// This file mounts the file system and performs the INIT exchange. Root calls mount(2), and other
// users go through HelperName (fusermount.go).

// connection is a mount's connection to the kernel. Both descriptors are non-blocking. A thread
// that blocks in read(2) holds its processor until the Go scheduler notices, once per request; a
// goroutine that waits in the network poller does not.
type connection struct {
	wire.Negotiated
	conn   *fuse.Conn
	fd     int      // its descriptor
	dev    *os.File // the mount's own duplicate of fd
	device uint64   // st_dev of the file system; 0 if unknown
}

// connect mounts the file system on dir.
func connect(dir string, opts Options) (c connection, err error) {
	if _, err := os.Stat("/dev/fuse"); err != nil {
		return c, fmt.Errorf("%w: /dev/fuse is missing; load the kernel's fuse module with: modprobe fuse", dfserr.ErrUnsupported)
	}
	mount := mountAsUser
	if opts.mount != nil {
		mount = opts.mount
	} else if os.Geteuid() == 0 {
		mount = mountAsRoot
	}
	fd, err := mount(dir, &opts)
	if err != nil {
		return c, fmt.Errorf("mounting on %s: %w", dir, err)
	}
	negotiated, err := answerInit(fd, &opts)
	if err != nil {
		unix.Close(fd) // Closing comes first, so that unmounting cannot wait for a reply.
	} else {
		c, err = connectionOn(fd, negotiated)
	}
	if err != nil {
		return c, fmt.Errorf("mounting on %s: %w", dir, errors.Join(err, Unmount(dir, true)))
	}
	c.device, _ = wire.DeviceOf(unix.AT_FDCWD, dir) // Only tuning needs it.
	return c, nil
}

// connectionOn returns the connection on a descriptor whose INIT request has been answered. After
// an error the descriptor is closed.
func connectionOn(fd int, negotiated wire.Negotiated) (connection, error) {
	// bazil's file must look blocking to NewFile. It would otherwise be in Go's poller too, which
	// would report each request twice. Both descriptors share the flag.
	err := unix.SetNonblock(fd, false)
	c := connection{Negotiated: negotiated, conn: wire.NewConn(os.NewFile(uintptr(fd), "/dev/fuse"), negotiated), fd: fd}
	dup := -1
	if err = cmp.Or(err, unix.SetNonblock(fd, true)); err == nil {
		dup, err = unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 3)
	}
	if err != nil {
		return c, errors.Join(err, c.conn.Close())
	}
	c.dev = os.NewFile(uintptr(dup), "/dev/fuse")
	return c, nil
}

// kernelOptions returns the options of the fuse file system that all mounts have.
func kernelOptions(opts *Options) string {
	list := fmt.Sprintf("default_permissions,max_read=%d", wire.MaxData)
	if opts.AllowOther {
		list += ",allow_other"
	}
	for _, label := range opts.SELinux {
		list += "," + label
	}
	return list
}

// mountAsRoot mounts the file system, and returns its descriptor of /dev/fuse.
func mountAsRoot(dir string, opts *Options) (int, error) {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("open /dev/fuse: %w", err)
	}
	data := fmt.Sprintf("fd=%d,rootmode=40000,user_id=%d,group_id=%d,%s", fd, os.Getuid(), os.Getgid(), kernelOptions(opts))
	var flags uintptr
	for flag, on := range map[uintptr]bool{
		unix.MS_RDONLY: opts.ReadOnly, unix.MS_NOSUID: opts.NoSetuid,
		unix.MS_NODEV: opts.NoDevices, unix.MS_NOEXEC: opts.NoExec, unix.MS_NOSYMFOLLOW: opts.NoSymlinks,
	} {
		if on {
			flags |= flag
		}
	}
	if err := unix.Mount(cmp.Or(opts.Source, "dfs"), dir, "fuse.dfs", flags, data); err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// wantedFlags returns the features that the mount requests.
func wantedFlags(opts *Options) wire.InitFlags {
	flags := wire.InitAsyncRead | wire.InitHandleKillPrivV2 | wire.InitAtomicTrunc | wire.InitAutoInvalData | wire.InitDontMask |
		wire.InitAsyncDIO | wire.InitSetxattrExt | wire.InitBigWrites | wire.InitParallelDirOps | wire.InitExportSupport | wire.InitDirectMmap |
		wire.InitHasResend | wire.InitHasSyncFS
	if opts.ACL {
		flags |= wire.InitPosixACL
	}
	if !opts.LocalLocks {
		flags |= wire.InitFlockLocks | wire.InitPOSIXLocks
	}
	if opts.Mapped {
		flags |= wire.InitAllowIDMap
	}
	return flags
}

// answerInit answers the kernel's INIT request, and returns what it has negotiated.
func answerInit(fd int, opts *Options) (n wire.Negotiated, err error) {
	request := make([]byte, wire.InitSize)
	if _, err := unix.Read(fd, request); err != nil {
		return n, fmt.Errorf("reading from /dev/fuse: %w", err)
	}
	reply, n, err := wire.AnswerInit(request, wire.InitConfig{
		Flags: wantedFlags(opts), MaxReadahead: opts.MaxReadahead, MaxBackground: maxBackground, Congestion: congestion, PageSize: os.Getpagesize(),
	})
	switch {
	case err != nil:
		return n, dfserr.Errorf(dfserr.ErrUnsupported, "%v", err)
	case opts.Mapped && n.Flags&wire.InitAllowIDMap == 0:
		return n, dfserr.Errorf(dfserr.ErrUnsupported, "idmap needs Linux 6.12 or newer")
	}
	_, err = unix.Write(fd, reply)
	return n, err
}
