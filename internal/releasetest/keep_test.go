package releasetest

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/testcluster"
)

var keepAs = flag.String("keep", "", "make the directory of a release with the program of -dfs, and write it to this path, with .tar.gz and .txt; see the script keep")

// Contents of the archived cluster that its tree listing does not show.
const (
	runningDir   = "/running" // work in progress when the processes were killed
	runningFile  = runningDir + "/records"
	runningNames = runningDir + "/names"
	openFile     = runningDir + "/open" // synced, never closed
	openBytes    = 3*dfs.MiB/2 + 77
	lockedFile   = "/locked"
	lockedFirst  = 100 // locked exclusively up to lockedLast; the whole file also has a shared lock
	lockedLast   = 199

	runningEnough       = 40                     // records and names to write before everything is killed
	acknowledgedRecords = "acknowledged records" // in the .txt beside the lines of the tree
	acknowledgedNames   = "acknowledged names"
)

// pattern returns n bytes of a file from off. They differ by file and by offset, and compress well.
func pattern(seed uint64, off, n int64) []byte {
	b := make([]byte, n)
	for i := range b {
		at := off + int64(i)
		block, in := uint64(at/dfs.BlockSize), at%dfs.BlockSize
		b[i] = byte(seed + block)
		if in < 3 {
			b[i] = byte((seed<<40 + block + 1) * 0x9e3779b97f4a7c15 >> (8 * in))
		}
	}
	return b
}

// runningRecord is the i-th record of runningFile.
func runningRecord(i int64) []byte {
	return append(binary.LittleEndian.AppendUint64(nil, uint64(i)), pattern(uint64(i), 0, 100+i%900)...)
}

func runningName(i int64) string { return fmt.Sprintf("%s/%05d", runningNames, i) }

// keeper fills a cluster. Any failure ends the test.
type keeper struct {
	t   *testing.T
	ctx context.Context
	p   *testcluster.Processes
	c   *client.Client
}

func (k *keeper) must(err error) {
	k.t.Helper()
	if err != nil {
		k.t.Fatal(err)
	}
}

// TestKeep creates the data with which later releases are tested. The script keep runs it in
// the sources of the release. The soak tier checks that this tree could be kept.
func TestKeep(t *testing.T) {
	suite.Soak(t)
	suite.Need(t, suite.FUSE)
	base := cmp.Or(*keepAs, filepath.Join(t.TempDir(), "kept"))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	dir := suite.SocketDir(t)
	bin := newProgram(t).bin
	cluster := filepath.Join(dir, "cluster")
	p, err := testcluster.StartProcesses(ctx, bin, cluster, 3)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	k := &keeper{t: t, ctx: ctx, p: p}
	k.c, err = p.Client(ctx, "kept")
	k.must(err)

	k.files()
	k.names()
	k.attributes()
	k.must(p.KillMaster(ctx)) // the state moves from memory into tables
	k.must(p.StartMaster(ctx))
	k.records()
	k.coded(bin)
	mirror := k.mirrored(newProgram(t))
	k.lost()
	k.reverted(newProgram(t))
	k.must(k.c.Mkdir(ctx, runningDir, 0o755))
	mounted := k.mounted(bin, filepath.Join(dir, "mnt"))
	k.locks()

	reader, err := p.Client(ctx, "reader")
	k.must(err)
	kept, err := readTree(ctx, reader, "/", runningDir)
	k.must(err)
	k.must(reader.Close())

	records, names := k.killed(mounted)
	if records < runningEnough || names < runningEnough {
		t.Fatalf("writers ended by themselves after %d records and %d names", records, names)
	}
	kept[acknowledgedRecords], kept[acknowledgedNames] = fmt.Sprint(records), fmt.Sprint(names)
	maps.Copy(kept, mirror)
	k.must(os.RemoveAll(filepath.Join(cluster, "config")))
	k.must(os.RemoveAll(filepath.Join(cluster, "logs")))
	k.must(os.Mkdir(filepath.Join(cluster, "logs"), 0o755))
	k.must(replaceIn(filepath.Join(cluster, clusterJSON), cluster, keptDir))
	k.must(pack(cluster, base+".tar.gz"))
	k.must(os.WriteFile(base+".txt", []byte(kept.String()), 0o644))
	k.must(os.WriteFile(base+".api", []byte(promisedAPI(t).String()), 0o644))
	k.must(os.WriteFile(base+".manual", []byte(manual(t).String()), 0o644))
	k.must(os.WriteFile(base+".protocol", []byte(protocol().String()), 0o644))
	k.must(os.WriteFile(base+".commands", []byte(newProgram(t).offered(base+".tar.gz").String()), 0o644))
	t.Logf("kept %d names, %d records, %d names of which the last moment knew", len(kept), records, names)
}

// clusterJSON holds the data paths of `dfs local`. In an archive, keptDir stands for the directory.
const (
	clusterJSON = "cluster.json"
	keptDir     = "@CLUSTER@"
)

func replaceIn(path, old, with string) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.WriteFile(path, []byte(strings.ReplaceAll(string(b), old, with)), 0o644)
}

// file makes a file of n bytes of pattern.
func (k *keeper) file(path string, n int64, o client.CreateOptions) {
	k.t.Helper()
	f, err := k.c.CreateFile(k.ctx, path, os.O_RDWR|os.O_EXCL, 0o644, o)
	k.must(err)
	k.write(f, 0, n)
	k.must(f.Close())
}

// write puts the pattern of a file at off.
func (k *keeper) write(f *client.File, off, n int64) {
	k.t.Helper()
	_, err := f.WriteAt(pattern(uint64(f.Inode()), off, n), off)
	k.must(err)
}

// change opens a file for do.
func (k *keeper) change(path string, do func(f *client.File)) {
	k.t.Helper()
	f, err := k.c.OpenFile(k.ctx, path, os.O_RDWR, 0)
	k.must(err)
	do(f)
	k.must(f.Close())
}

// files makes files of all lengths and histories, most in chunks of 1 MiB.
func (k *keeper) files() {
	k.must(k.c.Mkdir(k.ctx, "/files", 0o755))
	small := client.CreateOptions{ChunkSize: dfs.MinChunkSize}
	for name, n := range map[string]int64{
		"empty": 0, "byte": 1, "inline": dfs.InlineMax, "longer-than-inline": dfs.InlineMax + 1, "chunk": dfs.MiB, "chunk-and-byte": dfs.MiB + 1, "chunks": 5*dfs.MiB/2 + 13,
	} {
		k.file("/files/"+name, n, small)
	}
	k.file("/files/usual-chunks", 10_000, client.CreateOptions{})
	k.change("/files/usual-chunks", func(f *client.File) { k.write(f, dfs.DefaultChunkSize-5000, 10_000) })
	k.file("/files/hole", 3000, small)
	k.change("/files/hole", func(f *client.File) { k.write(f, 3*dfs.MiB+500_000, 9000) })
	k.file("/files/punched", 2*dfs.MiB, small)
	k.change("/files/punched", func(f *client.File) { k.must(f.Zero(k.ctx, 300_001, dfs.MiB)) })
	k.file("/files/only-a-hole", 0, small)
	k.must(k.c.Truncate(k.ctx, "/files/only-a-hole", 2*dfs.MiB+5))
	k.file("/files/shortened", 2*dfs.MiB, small)
	k.must(k.c.Truncate(k.ctx, "/files/shortened", dfs.MiB+100_001))
	k.file("/files/shortened-and-grown", 2*dfs.MiB, small)
	k.must(k.c.Truncate(k.ctx, "/files/shortened-and-grown", 70_001))
	k.must(k.c.Truncate(k.ctx, "/files/shortened-and-grown", 1_500_000))
	k.file("/files/begun-anew", dfs.MiB, small)
	k.change("/files/begun-anew", func(f *client.File) {
		k.must(f.Truncate(k.ctx, 0))
		k.write(f, 0, 20_000)
	})
	k.file("/files/overwritten", 100_000, small)
	k.change("/files/overwritten", func(f *client.File) {
		for i := range int64(40) {
			k.write(f, i*2345, 3000)
		}
		_, err := f.Append(k.ctx, []byte("the end"))
		k.must(err)
		k.must(f.Sync(k.ctx))
	})
	for _, n := range []int{0, 1, 2, 5} {
		path := fmt.Sprintf("/files/replicas-%d", n)
		k.file(path, 30_000, client.CreateOptions{ChunkSize: dfs.MinChunkSize, Replication: max(1, n)})
		k.must(k.c.SetReplication(k.ctx, path, n))
	}
	k.must(k.c.WriteFile(k.ctx, "/files/more-replicas", pattern(1, 0, 30_000), 0o600))
	k.must(k.c.SetReplication(k.ctx, "/files/more-replicas", 1))
	k.must(k.c.SetReplication(k.ctx, "/files/more-replicas", 3))
}

// names creates all kinds of names and file types.
func (k *keeper) names() {
	k.must(k.c.Mkdir(k.ctx, "/names", 0o755))
	for i, name := range []string{
		" ", "-rf", "*?[a]", `back\slash "quoted" 'too'`, "new\nline", "tab\tand\x01control\x7f", "not UTF-8 \xff\xfe\x80", "Ünïcode é and e\u0301", "\u202eright to left", "…", "...",
		strings.Repeat("n", dfs.NameMax), strings.Repeat("é", dfs.NameMax/2), ".hidden",
	} {
		k.must(k.c.WriteFile(k.ctx, "/names/"+name, fmt.Appendf(nil, "%d", i), 0o644))
	}
	deep := "/names" + strings.Repeat("/down", 40)
	k.must(k.c.MkdirAll(k.ctx, deep, 0o750))
	k.must(k.c.WriteFile(k.ctx, deep+"/file", []byte("deep"), 0o644))
	k.must(k.c.Mkdir(k.ctx, "/names/many", 0o755))
	for i := range 40 {
		k.must(k.c.WriteFile(k.ctx, fmt.Sprintf("/names/many/%d", i), nil, 0o644))
	}

	k.must(k.c.Mkdir(k.ctx, "/links", 0o755))
	k.must(k.c.Link(k.ctx, "/files/chunks", "/links/hard"))
	k.must(k.c.Link(k.ctx, "/files/inline", "/links/hard-inline"))
	for name, target := range map[string]string{
		"relative": "../files/chunk", "absolute": "/files/chunk", "to-nothing": "no\xffwhere", "to-itself": "to-itself", "long": strings.Repeat("x/", dfs.SymlinkMax/2),
	} {
		k.must(k.c.Symlink(k.ctx, target, "/links/"+name))
	}
	for name, mode := range map[string]fs.FileMode{
		"pipe": fs.ModeNamedPipe | 0o600, "socket": fs.ModeSocket | 0o777, "terminal": fs.ModeDevice | fs.ModeCharDevice | 0o620, "disk": fs.ModeDevice | 0o660,
	} {
		rdev := uint32(0)
		if mode&fs.ModeDevice != 0 {
			rdev = uint32(unix.Mkdev(259, 70_000))
		}
		k.must(k.c.Mknod(k.ctx, "/links/"+name, mode, rdev))
	}

	k.must(k.c.MkdirAll(k.ctx, "/moved/from/below", 0o755))
	k.must(k.c.WriteFile(k.ctx, "/moved/from/below/file", []byte("moved"), 0o644))
	k.must(k.c.Rename(k.ctx, "/moved/from", "/moved/to"))
	k.must(k.c.WriteFile(k.ctx, "/moved/replaced", pattern(2, 0, 9000), 0o644))
	k.must(k.c.WriteFile(k.ctx, "/moved/replacing", pattern(3, 0, 9000), 0o644))
	k.must(k.c.Rename(k.ctx, "/moved/replacing", "/moved/replaced"))
	k.must(k.c.WriteFile(k.ctx, "/moved/this", []byte("this"), 0o644))
	k.must(k.c.Exchange(k.ctx, "/moved/this", "/moved/to"))
}

// attributes sets every settable attribute.
func (k *keeper) attributes() {
	k.must(k.c.Mkdir(k.ctx, "/attributes", 0o755))
	for _, mode := range []fs.FileMode{0, 0o111, 0o777, fs.ModeSetuid | 0o755, fs.ModeSetgid | 0o2, fs.ModeSticky | 0o644} {
		path := fmt.Sprintf("/attributes/mode %v", mode)
		k.must(k.c.WriteFile(k.ctx, path, []byte("x"), 0o644))
		k.must(k.c.Chmod(k.ctx, path, mode))
	}
	k.must(k.c.Mkdir(k.ctx, "/attributes/shared", 0o755))
	k.must(k.c.Chmod(k.ctx, "/attributes/shared", fs.ModeSticky|fs.ModeSetgid|0o777))
	k.must(k.c.Chown(k.ctx, "/attributes/shared", 1000, 4_294_967_294))
	k.must(k.c.WriteFile(k.ctx, "/attributes/shared/inherits", nil, 0o644))
	for name, at := range map[string]time.Time{
		"before 1970": time.Unix(-86_400*365*60, 1), "after 2106": time.Date(2200, 2, 3, 4, 5, 6, 999_999_999, time.UTC), "1970": time.Unix(0, 0),
	} {
		k.must(k.c.WriteFile(k.ctx, "/attributes/"+name, nil, 0o644))
		k.must(k.c.Chtimes(k.ctx, "/attributes/"+name, at.Add(time.Nanosecond), at))
	}
	k.must(k.c.WriteFile(k.ctx, "/attributes/extended", nil, 0o644))
	for _, path := range []string{"/attributes/extended", "/attributes/shared"} {
		for name, value := range map[string]string{
			"user.text": "text", "user.empty": "", "user.bytes": "\x00\xff\n", "user.n\xffme": "1", "trusted.t": "2", "security.s": "3", "user.long": strings.Repeat("long", 15_000),
		} {
			k.must(k.c.Setxattr(k.ctx, path, name, []byte(value), client.XattrSet))
		}
		k.must(k.c.Setxattr(k.ctx, path, "user.text", []byte("another"), client.XattrReplace))
		k.must(k.c.Setxattr(k.ctx, path, "user.gone", []byte("x"), client.XattrCreate))
		k.must(k.c.Removexattr(k.ctx, path, "user.gone"))
	}
}

// records appends records, in chunks that they do not fill to the end, from several writers.
func (k *keeper) records() {
	k.must(k.c.Mkdir(k.ctx, recordsDir, 0o755))
	k.file(recordsDir+"/long", 0, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	k.change(recordsDir+"/long", func(f *client.File) {
		for i, n := range []int64{1, 700_000, 400_000, client.MaxRecord, 5} {
			_, err := f.AppendRecord(k.ctx, pattern(uint64(i), 0, n))
			k.must(err)
		}
	})
	k.file(recordsDir+"/many", 0, client.CreateOptions{})
	var wg sync.WaitGroup
	for writer := range int64(4) {
		wg.Go(func() {
			f, err := k.c.OpenFile(k.ctx, recordsDir+"/many", os.O_RDWR, 0)
			for i := int64(0); i < 25 && err == nil; i++ {
				_, err = f.AppendRecord(k.ctx, runningRecord(writer<<32+i))
			}
			if err = errors.Join(err, f.Close()); err != nil {
				k.t.Error(err)
			}
		})
	}
	wg.Wait()
}

// lost writes while a chunkserver is away, so that it returns with stale replicas.
func (k *keeper) lost() {
	k.must(k.c.Mkdir(k.ctx, "/lost", 0o755))
	k.file("/lost/before", dfs.MiB+4, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	k.file("/lost/removed", 50_000, client.CreateOptions{})
	k.must(k.p.KillChunkserver(k.ctx, 1))
	k.change("/lost/before", func(f *client.File) { k.write(f, dfs.MiB-300, 100_000) })
	k.file("/lost/meanwhile", 60_000, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	k.must(k.c.Remove(k.ctx, "/lost/removed"))
	k.must(k.p.StartChunkserver(k.ctx, 1))
	k.file("/lost/after", 60_000, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
}

// mounted uses a mount for the operations that have their own log commands, and returns the mount's
// processes. A guard comes before its worker, so that it cannot replace that after a kill.
func (k *keeper) mounted(bin, dir string) (pids []int) {
	k.must(os.Mkdir(dir, 0o755))
	cmd := exec.CommandContext(k.ctx, bin, "mount", strings.Join(k.p.Masters(), ","), dir)
	cmd.Stderr = os.Stderr
	k.must(cmd.Start())
	k.t.Cleanup(func() {
		_ = cmd.Process.Kill() // already killed, unless the test failed
		_ = cmd.Wait()
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			k.t.Error(err)
		}
	})
	for {
		if _, err := os.Stat(filepath.Join(dir, ".dfs")); err == nil {
			break
		}
		k.must(k.ctx.Err())
		time.Sleep(20 * time.Millisecond)
	}
	home := filepath.Join(dir, "mounted")
	k.must(os.MkdirAll(home+"/a/b", 0o755))
	for i := range 60 {
		name := fmt.Sprintf("%s/a/%d", home, i)
		k.must(os.WriteFile(name, pattern(uint64(i), 0, int64(i)*200), 0o644))
		switch i % 5 {
		case 1:
			k.must(os.Rename(name, fmt.Sprintf("%s/a/b/%d", home, i)))
		case 2:
			k.must(os.Remove(name))
		case 3:
			k.must(os.Link(name, name+"-again"))
		}
	}
	k.must(os.Symlink("a/b", home+"/link"))
	k.must(unix.Mknod(home+"/pipe", unix.S_IFIFO|0o640, 0))
	k.must(unix.Setxattr(home+"/a", "user.of", []byte("the kernel"), 0))
	k.must(os.Chtimes(home+"/a/b", time.Unix(1, 2), time.Unix(3, 4)))
	f, err := os.Create(home + "/behind")
	k.must(err)
	for i := range int64(20) {
		_, err := f.WriteAt(pattern(9, i*70_000, 50_000), i*70_000)
		k.must(err)
	}
	k.must(f.Truncate(1_300_000))
	k.must(f.Sync())
	k.must(f.Close())
	tree := dir + runningDir + "/tree/below"
	k.must(os.MkdirAll(tree, 0o755))
	for i := range 300 { // more than are reclaimed in one step
		k.must(os.WriteFile(fmt.Sprintf("%s/%d", tree, i), nil, 0o644))
	}
	config, err := os.ReadFile(filepath.Join(dir, ".dfs", "config"))
	k.must(err)
	_, rest, _ := strings.Cut(string(config), "\npid = ")
	var worker int
	_, err = fmt.Sscan(rest, &worker)
	k.must(err)
	return slices.Compact([]int{cmd.Process.Pid, worker})
}

// locks takes locks and never releases them.
func (k *keeper) locks() {
	k.file(lockedFile, 1000, client.CreateOptions{})
	f, err := k.c.OpenFile(k.ctx, lockedFile, os.O_RDWR, 0)
	k.must(err)
	_, err = f.Lock(k.ctx, client.SharedLock)
	k.must(err)
	_, err = f.LockRange(k.ctx, client.ExclusiveLock, lockedFirst, lockedLast)
	k.must(err)
}

// killed kills all processes while several writers work, and returns how many records and names had
// been acknowledged.
func (k *keeper) killed(mounted []int) (records, names int64) {
	k.must(k.c.MkdirAll(k.ctx, runningNames, 0o755))
	open, err := k.c.CreateFile(k.ctx, openFile, os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	k.must(err)
	_, err = open.WriteAt(pattern(0, 0, openBytes), 0)
	k.must(err)
	k.must(open.Sync(k.ctx))
	unlinked, err := k.c.Create(k.ctx, runningDir+"/unlinked", 0o644)
	k.must(err)
	k.write(unlinked, 0, 10_000)
	k.must(k.c.Remove(k.ctx, runningDir+"/unlinked"))
	log, err := k.c.CreateFile(k.ctx, runningFile, os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	k.must(err)

	ctx, cancel := context.WithCancel(k.ctx)
	defer cancel()
	var acknowledged [2]atomic.Int64
	enough := make(chan struct{}, len(acknowledged))
	var wg sync.WaitGroup
	for i, write := range []func(n int64) error{
		func(n int64) error { _, err := log.AppendRecord(ctx, runningRecord(n)); return err },
		func(n int64) error { return k.c.WriteFile(ctx, runningName(n), fmt.Append(nil, n), 0o644) },
	} {
		wg.Go(func() {
			said := sync.OnceFunc(func() { enough <- struct{}{} })
			defer said()
			for n := int64(0); write(n) == nil; n++ {
				if acknowledged[i].Add(1) == runningEnough {
					said()
				}
			}
		})
	}
	for range acknowledged {
		<-enough
	}
	k.must(k.c.RemoveAll(k.ctx, runningDir+"/tree")) // most of it is still to be reclaimed
	pids := mounted
	for _, role := range []string{"master", "chunkserver"} {
		for _, n := range k.p.Nodes(role) {
			pids = append(pids, n.PID)
		}
	}
	for _, pid := range pids {
		k.must(syscall.Kill(pid, syscall.SIGKILL))
	}
	k.must(k.p.Close()) // returns when they are gone
	cancel()
	wg.Wait()
	return acknowledged[0].Load(), acknowledged[1].Load()
}
