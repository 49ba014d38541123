package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/accounts"
	"dfs/internal/auth"
	"dfs/internal/bubble"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	"dfs/master/backup"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	os.Exit(m.Run())
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// linkHost is the host from which the commands of the other site reach a cluster.
const linkHost = "127.0.2.1"

// cluster is one of two sites in virtual time. Its commands find the other at dfs://far.
type cluster struct {
	*client.Client // the test's own, for root
	t              *testing.T
	ctx            context.Context
	nodes          *testcluster.Cluster
	far            *cluster
	dir            string
	disks          []*vfstest.Crashable
	login          string
	lostServer     bool
	memory         conf.Size    // of its commands; 0 is unknown
	ahead          atomic.Int64 // of its clock
}

type setUp struct {
	tls          bool
	chunkservers int // 0 means 1
}

func newCluster(t *testing.T, s setUp) *cluster {
	c := &cluster{t: t, ctx: t.Context(), dir: t.TempDir()}
	for range max(1, s.chunkservers) {
		c.disks = append(c.disks, vfstest.NewCrashable())
	}
	clock := func() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }
	c.nodes = must(testcluster.Start(c.ctx, testcluster.Config{
		Dir: c.dir, Chunkservers: len(c.disks), Certificates: s.tls,
		Master:      func(cfg *master.Config) { cfg.Clock = clock },
		Chunkserver: func(i int, cfg *chunkserver.Config) { cfg.Disks[0].FS, cfg.Clock = c.disks[i], clock },
	}))
	if c.login = filepath.Join(c.dir, "none"); s.tls {
		c.login = must(c.nodes.Login(auth.Admin, "admin", auth.Users{}))
	}
	c.Client = must(c.dial(c.ctx, cli.Target{}, false, nil))
	t.Cleanup(func() { c.Close(); c.nodes.Close() })
	c.do(c.Mkdir(c.ctx, "/p", 0o755), c.Admin().SetSettings(c.ctx, map[string]string{"min_replicas": "1"}))
	return c
}

// mirrored runs a test after the first round of /p, which has the given files.
func mirrored(t *testing.T, s setUp, files string, test func(primary, standby *cluster)) {
	bubble.Test(t, func(t *testing.T) {
		primary, standby := newCluster(t, s), newCluster(t, s)
		primary.far, standby.far = standby, primary
		for name := range strings.FieldsSeq(files) {
			primary.put("/p/"+name, name)
		}
		standby.ok("add dfs://far/p /p", "is now a read-only copy")
		standby.round("")
		test(primary, standby)
	})
}

func (c *cluster) do(errs ...error) {
	c.t.Helper()
	if err := errors.Join(errs...); err != nil {
		c.t.Fatal(err)
	}
}

// hook decides on each unary call of a command. far says that it goes to the other site.
type hook func(far bool, method string) rpc.Fault

func (c *cluster) dial(ctx context.Context, at cli.Target, far bool, h hook) (*client.Client, error) {
	host := testcluster.ClientHost(0)
	if at.Masters, at.RunDir, at.LoginDir = c.nodes.Masters(), filepath.Join(c.dir, "none"), c.login; far {
		host = linkHost
	}
	cfg := at.Config(c.nodes.Net.Host(host))
	if cfg.Caller = &(client.Caller{}); h != nil {
		cfg.Faults = func(_ context.Context, _, method string) rpc.Fault { return h(far, path.Base(method)) }
	}
	return client.Dial(ctx, cfg)
}

// command runs a line of `dfs mirror`, and returns all that it has printed.
func (c *cluster) command(ctx context.Context, line string, h hook) (code int, out string) {
	var b strings.Builder
	env := &cli.Env{
		Out: &b, Err: &b, User: "root", Now: time.Now, Zone: time.UTC, Names: accounts.New(accounts.Table{}), ConfigDir: filepath.Join(c.dir, "config"),
		Memory: func() conf.Size { return c.memory },
		Lookup: func(name string) (string, bool) {
			return map[string]string{"DFS_MASTERS": "near"}[name], name == "DFS_MASTERS"
		},
		Dial: func(ctx context.Context, at cli.Target) (*client.Client, error) {
			if cli.HostOf(at.Masters[0]) == "far" {
				return c.far.dial(ctx, at, true, h)
			}
			return c.dial(ctx, at, false, h)
		},
	}
	words := strings.Fields(line)
	code = shell.Run(ctx, env, shell.VerbNamed(Verbs(), words[0]), words[0], words[1:])
	return code, strings.Join(strings.Fields(b.String()), " ")
}

func (c *cluster) expect(line string, wantCode int, want string) {
	c.t.Helper()
	if code, out := c.command(c.ctx, line, nil); code != wantCode || !strings.Contains(out, want) {
		c.t.Fatalf("dfs mirror %s: exit %d, want %d and %q: %s", line, code, wantCode, want, out)
	}
}

func (c *cluster) ok(line, want string)    { c.t.Helper(); c.expect(line, 0, want) }
func (c *cluster) fails(line, want string) { c.t.Helper(); c.expect(line, 1, want) }

// round runs a round, and compares its snapshot with the source.
func (c *cluster) round(want string) {
	c.t.Helper()
	c.ok("run /p", want)
	c.has(c.snapshotPath(c.record().Pair.Own), c.far.tree("/p"))
}

// fault is what can happen to a command.
type fault int

const (
	killed fault = iota
	linkCut
	replyLost
	leaderRestarts
	farLeaderRestarts
	faults
)

// suffer runs a command, with a fault at the first call for which when returns true.
func (c *cluster) suffer(line string, f fault, when func(method string) bool) (happened bool, code int, out string) {
	ctx, kill := context.WithCancel(c.ctx)
	defer kill()
	var struck atomic.Bool
	code, out = c.command(ctx, line, func(far bool, method string) rpc.Fault {
		first := when(method) && !struck.Swap(true)
		switch {
		case f == killed && struck.Load():
			kill()
			return rpc.Fault{DropRequest: true}
		case !first:
		case f == linkCut:
			c.far.nodes.Net.Pause(linkHost)
		case f == leaderRestarts:
			c.restartLeader()
		case f == farLeaderRestarts:
			c.far.restartLeader()
		}
		return rpc.Fault{DropReply: first && f == replyLost}
	})
	c.far.nodes.Net.Resume(linkHost)
	return struck.Load(), code, out
}

// atCall chooses the n-th call of a method, or of any for "".
func atCall(name string, n int) func(string) bool {
	var calls atomic.Int64
	return func(method string) bool { return (name == "" || name == method) && calls.Add(1) == int64(n) }
}

// almostRound kills a run just before it finishes its round.
func (c *cluster) almostRound() {
	c.t.Helper()
	if _, _, out := c.suffer("run /p", killed, atCall("ChangeMirror", 2)); !c.record().Unfinished {
		c.t.Fatalf("no round is open: %s", out)
	}
}

func (c *cluster) restartLeader() {
	if err := errors.Join(c.nodes.KillMaster(c.ctx), c.nodes.StartMaster(c.ctx)); err != nil {
		c.t.Error(err)
	}
}

// cutPower makes the chunkservers lose what they have not synced.
func (c *cluster) cutPower() {
	for i, disk := range c.disks {
		c.do(c.nodes.KillChunkserver(c.ctx, i))
		c.disks[i] = disk.CrashKeepNothing()
		c.do(c.nodes.StartChunkserver(c.ctx, i))
	}
}

// loseDisk replaces the first disk by an empty one, and lets the leader declare the old one dead.
func (c *cluster) loseDisk() {
	time.Sleep(time.Minute)
	c.do(c.nodes.KillChunkserver(c.ctx, 0))
	c.disks[0], c.lostServer = vfstest.NewCrashable(), true
	c.do(c.nodes.StartChunkserver(c.ctx, 0))
	time.Sleep(time.Minute)
}

// backUp returns a function that restores the present metadata.
func (c *cluster) backUp() (restore func()) {
	file, dir := must(os.Create(filepath.Join(c.t.TempDir(), "backup"))), filepath.Join(c.dir, "master")
	from := backup.From(c.nodes.Net.Host("operator"), c.nodes.Masters(), rpc.PoolOptions{})
	defer from.Close()
	c.do(from.Take(c.ctx, file), file.Close())
	return func() {
		c.do(c.Close(), c.nodes.KillMaster(c.ctx), os.RemoveAll(dir))
		must(master.Restore(c.ctx, master.RestoreConfig{Dir: dir, File: file.Name()}))
		c.do(c.nodes.StartMaster(c.ctx))
		c.Client = must(c.dial(c.ctx, cli.Target{}, false, nil))
	}
}

// carried returns the bytes that have crossed the link to this cluster.
func (c *cluster) carried() int64 {
	sent, received := c.nodes.Net.Carried(linkHost)
	return sent + received
}

func (c *cluster) record() client.Mirror { return must(c.Admin().Mirror(c.ctx, "/p")) }

func (c *cluster) snapshots() []client.Snapshot {
	all, _, err := c.Snapshots(c.ctx, "/p")
	c.do(err)
	return all
}

func (c *cluster) snapshotPath(id client.Index) string {
	c.t.Helper()
	found, ok := (&site{snapshots: c.snapshots()}).snapshot(id)
	if !ok {
		c.t.Fatalf("there is no snapshot %d", id)
	}
	return "/p/.snapshot/" + found.Name
}

func (c *cluster) put(name, text string) {
	c.t.Helper()
	c.do(c.MkdirAll(c.ctx, path.Dir(name), 0o755), c.WriteFile(c.ctx, name, []byte(text), 0o644))
}

// write writes n random bytes into a file with small chunks.
func (c *cluster) write(name string, off int64, n int) error {
	f, err := c.CreateFile(c.ctx, name, os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: dfs.MinChunkSize})
	if err != nil {
		return err
	}
	_, err = f.WriteAt(noise(n), off)
	return errors.Join(err, f.Sync(c.ctx), f.Close())
}

var noises atomic.Int64

// noise returns other bytes at each call.
func noise(n int) []byte {
	var seed [32]byte
	copy(seed[:], fmt.Sprint(noises.Add(1)))
	data := make([]byte, n)
	_, _ = rand.NewChaCha8(seed).Read(data)
	return data
}

// visit calls each for a path and everything below it.
func (c *cluster) visit(name string, a *client.Attr, each func(string, *client.Attr)) {
	if a == nil {
		a = &must(c.Stat(c.ctx, name)).Attr
	}
	if each(name, a); a.Mode.IsDir() {
		for _, e := range must(c.ReadDir(c.ctx, name)) {
			c.visit(name+"/"+e.Name(), &e.Attr, each)
		}
	}
}

// tree describes all that a mirror must copy, by relative path.
func (c *cluster) tree(root string) map[string]string {
	all, first := map[string]string{}, map[client.InodeID]string{}
	c.visit(root, nil, func(name string, a *client.Attr) {
		rel := strings.TrimPrefix(name, root)
		if other, ok := first[a.Inode]; ok {
			all[rel] = "a link to " + other
			return
		}
		first[a.Inode] = rel
		text := fmt.Sprintf("%v %d:%d links=%d time=%d %q %d flags=%x acl=%x/%x", a.Mode, a.UID, a.GID, a.Nlink, a.Mtime.UnixNano(), a.Target, a.Rdev, a.Flags, a.ACL, a.DefaultACL)
		if a.Xattrs > 0 && a.Mode&fs.ModeSymlink == 0 {
			for _, key := range must(c.Listxattr(c.ctx, name)) {
				text += fmt.Sprintf(" %s=%x", key, must(c.Getxattr(c.ctx, name, key)))
			}
		}
		if a.Mode.IsRegular() {
			text += c.contents(name, a.Size)
		}
		all[rel] = text
	})
	return all
}

// contents describes a file's bytes and holes.
func (c *cluster) contents(name string, size int64) string {
	f := must(c.Open(c.ctx, name))
	defer f.Close()
	var bounds []int64
	data := make([]byte, size)
	read := func(from, to int64) error {
		if n := len(bounds); n > 0 && bounds[n-1] == from {
			bounds[n-1] = to
		} else {
			bounds = append(bounds, from, to)
		}
		_, err := f.ReadAt(data[from:to], from)
		return err
	}
	if size > dfs.InlineMax {
		c.do(f.EachData(c.ctx, 0, size, read))
	} else if size > 0 { // an inline file cannot have holes
		c.do(read(0, size))
	}
	text := fmt.Sprintf(" size=%d crc=%x", size, crc32.ChecksumIEEE(data))
	if !slices.Equal(bounds, []int64{0, size}) {
		text += fmt.Sprint(" data=", bounds)
	}
	return text
}

func (c *cluster) has(root string, want map[string]string) {
	c.t.Helper()
	c.compare(root, want, c.tree(root))
}

func (c *cluster) compare(root string, want, got map[string]string) {
	c.t.Helper()
	for name, text := range got {
		// After a truncation, either inode may count no holes, and EachData then finds none.
		if strings.HasPrefix(text, want[name]+" data=") || strings.HasPrefix(want[name], text+" data=") {
			got[name] = want[name]
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		c.t.Fatalf("%s differs (-want +got):\n%s", root, diff)
	}
}

// keeps checks that some snapshot has a tree.
func (c *cluster) keeps(want map[string]string) {
	c.t.Helper()
	for _, s := range slices.Backward(c.snapshots()) {
		if cmp.Equal(want, c.tree("/p/.snapshot/"+s.Name)) {
			return
		}
	}
	c.t.Fatalf("no snapshot has %v", want)
}
