package fusefs_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/testcluster"
)

// crashableDisks are the simulated disks of a cluster's chunkservers. Without any, the cluster uses
// real directories.
type crashableDisks []*vfstest.Crashable

func newCrashableDisks() crashableDisks {
	return crashableDisks{vfstest.NewCrashable(), vfstest.NewCrashable(), vfstest.NewCrashable()}
}

func (d crashableDisks) configure(i int, c *chunkserver.Config) {
	if d != nil {
		c.Disks[0].FS, c.LocalSocket = d[i], ""
	}
}

// failPower restarts all servers. The chunkservers lose everything that they have not synced.
func (d crashableDisks) failPower(ctx context.Context, c *testcluster.Cluster) error {
	err := c.KillMaster(ctx)
	for i := range d {
		err = errors.Join(err, c.KillChunkserver(ctx, i))
		d[i] = d[i].CrashKeepNothing()
	}
	err = errors.Join(err, c.StartMaster(ctx))
	for i := range d {
		err = errors.Join(err, c.StartChunkserver(ctx, i))
	}
	return err
}

// alignedBuffer returns memory that suits O_DIRECT.
func alignedBuffer(t testing.TB, size int) []byte {
	t.Helper()
	b, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Munmap(b) })
	return b
}

// writeMode is one way to give a write its flags: by open(2), fcntl(2) and pwritev2(2).
type writeMode struct{ open, setfl, rwf int }

func (m writeMode) String() string {
	return fmt.Sprintf("open=%#o,setfl=%#o,rwf=%d", m.open, m.setfl, m.rwf)
}

func (m writeMode) synchronous() bool { return m.open&unix.O_DSYNC != 0 || m.rwf != 0 }

// writeModes returns every combination. F_SETFL replaces O_DIRECT and O_APPEND with their opposite
// or leaves them as they are.
func writeModes() (all []writeMode) {
	const changeable = unix.O_DIRECT | unix.O_APPEND
	for _, access := range []int{unix.O_WRONLY, unix.O_RDWR} {
		for _, flags := range []int{0, unix.O_DIRECT, unix.O_APPEND, changeable} {
			for _, setfl := range []int{flags, flags ^ changeable} {
				for _, m := range []writeMode{{}, {open: unix.O_DSYNC}, {open: unix.O_SYNC}, {rwf: unix.RWF_DSYNC}, {rwf: unix.RWF_SYNC}} {
					all = append(all, writeMode{m.open | access | flags, setfl, m.rwf})
				}
			}
		}
	}
	return all
}

// write opens a file and writes data at its start. The file stays open until the test ends.
func (m writeMode) write(t *testing.T, path string, flags int, data []byte) {
	t.Helper()
	fd, err := unix.Open(path, m.open|flags|unix.O_CLOEXEC, 0o644)
	must(t, err)
	t.Cleanup(func() { unix.Close(fd) })
	_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, m.setfl)
	must(t, err)
	if n, err := unix.Pwritev2(fd, [][]byte{data}, 0, m.rwf); err != nil || n != len(data) {
		t.Fatalf("%v: wrote %d bytes of %d: %v", m, n, len(data), err)
	}
}

// A synchronous write to a new file survives when the mount and all servers lose power right after
// it. The sizes are those of a file that stays in its inode and of one that needs a chunk.
func TestSynchronousWritesSurvivePowerFailure(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.FUSE)
	cluster, err := start(roleCluster, t.TempDir(), "30s", "crashable")
	must(t, err)
	t.Cleanup(cluster.kill)
	mount, process := mountOf(t, cluster.said)
	data := alignedBuffer(t, 3*dfs.InlineMax)
	copy(data, bytes.Repeat([]byte("durable"), len(data)))
	sizes := []int{dfs.InlineMax, len(data)}
	for _, m := range writeModes() {
		for _, size := range sizes {
			m.write(t, filepath.Join(mount, fmt.Sprint(m, ",size=", size)), unix.O_CREAT, data[:size])
		}
	}
	process.kill()
	must(t, cluster.command("powerfail", 0))

	mount, _ = mountOf(t, cluster.said)
	for _, m := range writeModes() {
		for _, size := range sizes {
			if !m.synchronous() {
				continue
			}
			name := fmt.Sprint(m, ",size=", size)
			if got, err := os.ReadFile(filepath.Join(mount, name)); err != nil || !bytes.Equal(got, data[:size]) {
				t.Errorf("%s: %d bytes are left after the power failure (%v)", name, len(got), err)
			}
		}
	}
}

// countedSync is a backend that counts the syncs of opened files, and returns the count as the
// value of the extended attribute user.syncs.
type countedSync struct {
	fusefs.Backend
	syncs atomic.Int64
}

func (b *countedSync) Open(ctx context.Context, who client.Caller, inode dfs.InodeID, read, write, appends bool) (fusefs.File, fusefs.Attr, error) {
	f, a, err := b.Backend.Open(ctx, who, inode, read, write, appends)
	return countedSyncFile{f, &b.syncs}, a, err
}

func (b *countedSync) GetXattr(ctx context.Context, who client.Caller, inode dfs.InodeID, name string) ([]byte, error) {
	if name != "user.syncs" {
		return b.Backend.GetXattr(ctx, who, inode, name)
	}
	return strconv.AppendInt(nil, b.syncs.Load(), 10), nil
}

type countedSyncFile struct {
	fusefs.File
	syncs *atomic.Int64
}

func (f countedSyncFile) Sync(ctx context.Context) error {
	f.syncs.Add(1)
	return f.File.Sync(ctx)
}

// A synchronous write costs one sync, whether the kernel or the mount starts it, and other writes
// cost none.
func TestOneSyncPerSynchronousWrite(t *testing.T) {
	suite.Long(t)
	mount, _ := mountOf(t, masters(t), "counted_sync")
	path := filepath.Join(freshDir(t, mount), "f")
	must(t, os.WriteFile(path, nil, 0o644))
	syncs := func() int {
		b := make([]byte, 20)
		n, err := unix.Getxattr(path, "user.syncs", b)
		must(t, err)
		count, err := strconv.Atoi(string(b[:n]))
		must(t, err)
		return count
	}
	data := alignedBuffer(t, 512)
	for _, m := range writeModes() {
		least, most := 0, 0
		if m.synchronous() {
			least, most = 1, 1
			if m.setfl&^m.open&unix.O_DIRECT != 0 {
				most = 2 // see writeRules.sync
			}
		}
		before := syncs()
		m.write(t, path, 0, data)
		if n := syncs() - before; n < least || n > most {
			t.Errorf("%v: %d syncs, want %d to %d", m, n, least, most)
		}
	}
}
