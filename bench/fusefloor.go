package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file measures what FUSE and the page cache cost by themselves. It mounts a single file whose
// READ and WRITE handlers do nothing, with the request sizes and the read-ahead of a dfs mount.

// Opcodes and sizes from linux/fuse.h.
const (
	fuseGetattr = 3
	fuseOpen    = 14
	fuseRead    = 15
	fuseWrite   = 16
	fuseRelease = 18
	fuseFsync   = 20
	fuseFlush   = 25
	fuseInit    = 26

	fuseInHeader  = 40
	fuseOutHeader = 16
)

// floorReadahead is the read-ahead of a dfs mount, in bytes.
const floorReadahead = 4 * dfs.MiB

// fuseCosts returns the CPU seconds per GiB of reading and of writing, for a program and the
// server.
func (e *env) fuseCosts() (read, write float64, err error) {
	dev, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, 0, fmt.Errorf("opening /dev/fuse: %w", err)
	}
	defer unix.Close(dev)
	name := filepath.Join(e.dir, "fuse-floor")
	if err := os.WriteFile(name, nil, 0o644); err != nil {
		return 0, 0, err
	}
	defer os.Remove(name)
	if err := mountFile(dev, name); err != nil {
		return 0, 0, err
	}
	served := make(chan struct{})
	go func() {
		defer close(served)
		serveNothing(dev)
	}()
	defer func() {
		err = errors.Join(err, unix.Unmount(name, unix.MNT_FORCE|unix.MNT_DETACH))
		<-served
	}()
	// Other processes use the file, because one that is killed while it waits for itself never
	// exits.
	run := func(text string) (float64, error) {
		before := ownCPU()
		_, err := script(context.Background(), e.dir, text)
		return (ownCPU() - before).Seconds() * 1024 / floorMiB, err
	}
	if _, err := run(fmt.Sprintf("echo %d >/sys/class/bdi/$(stat -c %%Hd:%%Ld fuse-floor)/read_ahead_kb", floorReadahead/dfs.KiB)); err != nil {
		return 0, 0, err
	}
	if read, err = run("dd if=fuse-floor of=/dev/null bs=1M"); err != nil {
		return 0, 0, err
	}
	write, err = run(fmt.Sprintf("dd if=/dev/zero of=fuse-floor conv=notrunc,nocreat bs=1M count=%d", floorMiB))
	return read, write, err
}

// mountFile mounts the FUSE connection dev on a regular file.
func mountFile(dev int, name string) error {
	if err := unix.Mount("bench", name, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=%o,user_id=0,group_id=0", dev, unix.S_IFREG)); err != nil {
		return fmt.Errorf("mounting %s: %w", name, err)
	}
	return nil
}

// serveNothing answers requests until the file is unmounted. The file has floorMiB.
func serveNothing(dev int) {
	request, reply := make([]byte, dfs.MiB+os.Getpagesize()), make([]byte, fuseOutHeader+dfs.MiB)
	for {
		if _, err := unix.Read(dev, request); err != nil {
			if errno, _ := errors.AsType[unix.Errno](err); dfserr.IsInterrupted(errno) {
				continue
			}
			return
		}
		_, _ = unix.Write(dev, fileReply(request, reply, floorMiB*dfs.MiB)) // the kernel refuses a reply that it does not expect
	}
}

// fileReply builds, in reply, the answer to a request for a mounted file of the given length. The
// bytes of a READ are arbitrary.
func fileReply(request, reply []byte, length uint64) []byte {
	const asyncRead, bigWrites, asyncDirect, maxPages = 1 << 0, 1 << 5, 1 << 15, 1 << 22
	order := binary.NativeEndian
	clear(reply[:256])
	in, out, size := request[fuseInHeader:], reply[fuseOutHeader:], 0
	switch order.Uint32(request[4:]) {
	case fuseInit: // struct fuse_init_out
		for i, field := range []uint32{7, 31, floorReadahead, asyncRead | bigWrites | asyncDirect | maxPages, 0, dfs.MiB} {
			order.PutUint32(out[4*i:], field)
		}
		order.PutUint16(out[28:], uint16(dfs.MiB/os.Getpagesize()))
		order.PutUint16(out[16:], diskQueue) // max_background
		size = 64
	case fuseGetattr: // struct fuse_attr_out
		order.PutUint64(out, 3600) // seconds of validity
		order.PutUint64(out[24:], length)
		order.PutUint32(out[76:], unix.S_IFREG|0o644)
		size = 104
	case fuseOpen:
		size = 16
	case fuseRead:
		size = int(order.Uint32(in[16:]))
	case fuseWrite:
		order.PutUint32(out, order.Uint32(in[16:]))
		size = 8
	case fuseFlush, fuseFsync, fuseRelease:
	default:
		order.PutUint32(reply[4:], -uint32(dfserr.Errno(dfserr.ErrUnsupported)))
	}
	order.PutUint32(reply, uint32(fuseOutHeader+size))
	copy(reply[8:16], request[8:16])
	return reply[:fuseOutHeader+size]
}
