package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/async"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// A simulated hard disk is ext4 on a loop device, whose file is mounted through FUSE. Its server
// delays each request as a disk without a cache would. The server is a process of its own, because
// one that is killed while it waits for itself never exits.

const (
	diskBytes    = 64 * dfs.GiB
	diskSeek     = time.Second / 120
	diskByteTime = 5 * time.Nanosecond // 200 MB/s
	diskQueue    = 128                 // requests
)

// mountedDisk is a simulated disk with its file system.
type mountedDisk struct {
	dir  string
	stop func() error
	work func() ([3]float64, error) // the flushes, seeks and busy seconds so far
}

// mountHardDisk mounts a new simulated disk on dir, with a copy of what dir holds. The file image
// stores its blocks, and wide makes its transfers slower by wideSlowdown. The caller must call
// d.stop, also after an error.
func mountHardDisk(ctx context.Context, image, dir string, wide bool) (d mountedDisk, err error) {
	d = mountedDisk{dir: dir, stop: func() error { return nil }}
	if _, err := script(ctx, "/", `mkdir -p "$DIR"; touch "$IMAGE.slow"; truncate -s $BYTES "$IMAGE"
		mkfs.ext4 -q -d "$DIR" -J size=64 -E lazy_journal_init=1 "$IMAGE"`, "DIR="+dir, "IMAGE="+image, fmt.Sprint("BYTES=", int64(diskBytes))); err != nil {
		return d, err
	}
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return d, fmt.Errorf("opening /dev/fuse: %w", err)
	}
	dev, slow := os.NewFile(uintptr(fd), "/dev/fuse"), image+".slow"
	server := exec.Command("/proc/self/exe", "-serve-disk", image, fmt.Sprint("-wide=", wide))
	server.ExtraFiles, server.Stderr, server.SysProcAttr = []*os.File{dev}, os.Stderr, &syscall.SysProcAttr{Setpgid: true}
	input, err := server.StdinPipe()
	output, outputErr := server.StdoutPipe()
	if err = cmp.Or(err, outputErr, mountFile(fd, slow)); err == nil {
		err = server.Start()
	}
	if err = errors.Join(err, dev.Close()); err != nil {
		return d, err
	}
	d.work = func() (w [3]float64, err error) {
		if _, err = fmt.Fprintln(input); err == nil {
			_, err = fmt.Fscanln(output, &w[0], &w[1], &w[2])
		}
		return w, err
	}
	d.stop = func() error {
		return errors.Join(unix.Unmount(dir, unix.MNT_DETACH), input.Close(), server.Wait(), unix.Unmount(slow, unix.MNT_DETACH))
	}
	// A loop device that mount(8) creates ends with its file system.
	_, err = script(ctx, "/", `mount -t ext4 -o loop,noinit_itable "$SLOW" "$DIR"; rmdir "$DIR/lost+found"
		loop=$(findmnt -no SOURCE "$DIR"); losetup --direct-io=on $loop; blockdev --setra 256 $loop`, "DIR="+dir, "SLOW="+slow)
	return d, err
}

// serveHardDisk serves the FUSE connection on descriptor 3 until standard input ends. It
// answers each line with the disk's work so far.
func serveHardDisk(image string, wide bool) error {
	blocks, err := os.OpenFile(image, os.O_RDWR, 0)
	if err = cmp.Or(err, unix.SetNonblock(3, true)); err != nil {
		return err
	}
	defer blocks.Close()
	d := &hardDisk{dev: os.NewFile(3, "/dev/fuse"), blocks: blocks, arrived: make(chan diskRequest, diskQueue), byteTime: diskByteTime}
	if wide {
		d.byteTime *= wideSlowdown
	}
	go d.receive() // both end with the process
	go d.sweep()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(d.flushes.Load(), d.seeks.Load(), time.Duration(d.busy.Load()).Seconds())
	}
	return d.dev.Close()
}

// hardDisk is the server of a simulated disk.
type hardDisk struct {
	dev, blocks *os.File
	arrived     chan diskRequest
	byteTime    time.Duration

	flushes, seeks, busy atomic.Int64 // busy is in nanoseconds
}

// diskRequest is a FUSE READ or WRITE.
type diskRequest []byte

func (r diskRequest) off() uint64  { return binary.NativeEndian.Uint64(r[fuseInHeader+8:]) }
func (r diskRequest) size() uint64 { return uint64(binary.NativeEndian.Uint32(r[fuseInHeader+16:])) }

// receive queues reads and writes, and answers other requests at once.
func (d *hardDisk) receive() {
	request, reply := make([]byte, dfs.MiB+os.Getpagesize()), make([]byte, 256)
	for {
		n, err := d.dev.Read(request)
		if err != nil {
			return
		}
		switch binary.NativeEndian.Uint32(request[4:]) {
		case fuseRead, fuseWrite:
			d.arrived <- slices.Clone(request[:n])
		case fuseFsync:
			d.flushes.Add(1)
			fallthrough
		default:
			_, _ = d.dev.Write(fileReply(request, reply, diskBytes)) // the kernel refuses a reply that it does not expect
		}
	}
}

// sweep serves the queue in ascending order of offsets, and then starts again from the lowest.
func (d *hardDisk) sweep() {
	var queue []diskRequest
	var head uint64
	var doneAt time.Time
	reply := make([]byte, fuseOutHeader+dfs.MiB)
	for {
		if len(queue)+len(d.arrived) == 0 {
			queue = append(queue, <-d.arrived)
			doneAt = time.Now()
		}
		for len(d.arrived) > 0 {
			queue = append(queue, <-d.arrived)
		}
		// The distance to an offset behind the head wraps around, and is then the longest.
		slices.SortFunc(queue, func(a, b diskRequest) int { return cmp.Compare(a.off()-head, b.off()-head) })
		r := queue[0]
		gap := min(r.off()-head, uint64(diskSeek/d.byteTime)) // the head passes over a short gap
		if gap < r.off()-head {
			d.seeks.Add(1)
		}
		cost := time.Duration(gap+r.size()) * d.byteTime
		d.busy.Add(int64(cost))
		queue, head, doneAt = queue[1:], r.off()+r.size(), doneAt.Add(cost)
		message := d.transfer(r, reply)
		_ = async.Sleep(context.Background(), time.Until(doneAt)) // that context never ends
		_, _ = d.dev.Write(message)                               // it fails only after the connection has ended
	}
}

// transfer reads or writes the blocks of a request, and builds its reply in buf.
func (d *hardDisk) transfer(r diskRequest, buf []byte) []byte {
	order, reply := binary.NativeEndian, fileReply(r, buf, diskBytes)
	var err error
	if order.Uint32(r[4:]) == fuseRead {
		_, err = d.blocks.ReadAt(reply[fuseOutHeader:], int64(r.off()))
	} else {
		_, err = d.blocks.WriteAt(r[len(r)-int(r.size()):], int64(r.off()))
	}
	if err != nil {
		order.PutUint32(reply, fuseOutHeader)
		order.PutUint32(reply[4:], -uint32(dfserr.Errno(err)))
		return reply[:fuseOutHeader]
	}
	return reply
}
