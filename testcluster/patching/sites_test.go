package patching

import (
	"context"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path"
	"sync"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/bubble"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

// site is a cluster with a directory /d.
type site struct {
	*testcluster.Cluster
	t       *testing.T
	ctx     context.Context
	c       *client.Client // for everything but the patches
	clients []*client.Client
	host    string // of the newest client
	disks   []*vfstest.Crashable
	taken   int // snapshots

	mu    sync.Mutex
	calls map[string]int           // guarded by mu; by method
	drops func(method string) bool // guarded by mu; may be nil
}

// sites copies /d/f from one cluster to another.
type sites struct {
	*site // the source
	to    *site
	p     *client.Patcher
	pair  [2]string // two equal snapshots of the file, at the source and at the copy
}

func (s *site) check(results ...any) {
	s.t.Helper()
	if err := results[len(results)-1]; err != nil {
		s.t.Fatal(err)
	}
}

// run runs a scenario on two clusters whose files have one replica.
func run(t *testing.T, servers int, scenario func(s *sites)) {
	suite.Long(t)
	bubble.Test(t, func(t *testing.T) {
		s := &sites{site: start(t, servers)}
		defer s.close()
		s.to = start(t, servers)
		defer s.to.close()
		s.restart(nil)
		scenario(s)
	})
}

func start(t *testing.T, servers int) *site {
	s := &site{t: t, ctx: t.Context(), calls: map[string]int{}}
	for range servers {
		s.disks = append(s.disks, vfstest.NewCrashable())
	}
	var err error
	s.Cluster, err = testcluster.Start(s.ctx, testcluster.Config{
		Dir: t.TempDir(), Chunkservers: servers, Faults: s.intercept,
		Master:      func(c *master.Config) { c.LogFS, c.Ballast, c.DeadAfter = vfstest.NewMem(), -1, 10*time.Second },
		Chunkserver: func(i int, c *chunkserver.Config) { c.Disks[0].FS, c.PackAfter = s.disks[i], time.Second },
		Client:      func(c *client.Config) { c.HedgeAfter = -1 },
	})
	s.check(err)
	s.c = s.dial()
	s.check(s.c.Mkdir(s.ctx, "/d", 0o755))
	s.check(s.c.Admin().SetPolicy(s.ctx, "/d", client.Policy{Replication: 1}))
	return s
}

func (s *site) close() {
	for _, c := range s.clients {
		c.Close()
	}
	s.check(s.Close())
}

func (s *site) dial() *client.Client {
	c, err := s.Client(s.ctx, "client")
	s.check(err)
	s.host, s.clients = testcluster.ClientHost(len(s.clients)), append(s.clients, c)
	return c
}

func (s *site) intercept(_ context.Context, _, method string) rpc.Fault {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls[path.Base(method)]++
	return rpc.Fault{DropRequest: s.drops != nil && s.drops(path.Base(method))}
}

func (s *site) drop(which func(method string) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drops = which
}

// count returns the calls of a method since it was last counted.
func (s *site) count(method string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer delete(s.calls, method)
	return s.calls[method]
}

// hosts returns the hosts of the servers.
func (s *site) hosts() []string {
	all := []string{testcluster.MasterHost}
	for i := range s.disks {
		all = append(all, testcluster.ChunkserverHost(i))
	}
	return all
}

// reboot cuts a chunkserver's power, and starts it with the disk that next returns.
func (s *site) reboot(i int, next func() *vfstest.Crashable) {
	s.Net.Kill(testcluster.ChunkserverHost(i))
	s.disks[i] = next()
	s.check(s.KillChunkserver(s.ctx, i))
	s.check(s.StartChunkserver(s.ctx, i))
}

// snapshot takes a snapshot, and returns the file's path in it.
func (s *site) snapshot() string {
	s.taken++
	s.check(s.c.CreateSnapshot(s.ctx, "/d", fmt.Sprint(s.taken)))
	return fmt.Sprintf("/d/.snapshot/%d/f", s.taken)
}

// attr describes an inode for the Patcher.
func (s *site) attr(name string) *client.Attr {
	s.t.Helper()
	info, err := s.clients[len(s.clients)-1].Lstat(s.ctx, name)
	s.check(err)
	return &info.Attr
}

func (s *site) open(chunkSize int64) *client.File {
	f, err := s.c.CreateFile(s.ctx, "/d/f", os.O_RDWR, 0o644, client.CreateOptions{ChunkSize: chunkSize})
	s.check(err)
	return f
}

func noise(n int64, seed int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b)
	return b
}

// write writes n bytes at each offset of the file, which gets chunkSize if it is new.
func (s *site) write(chunkSize, n int64, offsets ...int64) {
	f := s.open(chunkSize)
	for i, off := range offsets {
		s.check(f.WriteAt(noise(n, 7*s.taken+i), off))
	}
	s.check(f.Sync(s.ctx))
	s.check(f.Close())
}

func (s *site) chunks() []client.ChunkInfo {
	all, err := s.c.Admin().Chunks(s.ctx, "/d/f")
	s.check(err)
	return all
}

// describe returns all that must be equal in a copy. Only a closed file has reliable holes.
func (s *site) describe(name string, holes bool) string {
	s.t.Helper()
	info, err := s.c.Lstat(s.ctx, name)
	s.check(err)
	a := info.Attr
	text := fmt.Sprintln(a.Mode, a.UID, a.GID, a.Mtime, a.Target, a.Rdev, a.Flags, a.ACL.Entries(), a.DefaultACL.Entries())
	names, err := s.c.Listxattr(s.ctx, name)
	s.check(err)
	for _, x := range names {
		value, err := s.c.Getxattr(s.ctx, name, x)
		s.check(err)
		text += fmt.Sprintln(x, crc32.ChecksumIEEE(value))
	}
	if !a.Mode.IsRegular() {
		return text
	}
	f, err := s.c.Open(s.ctx, name)
	s.check(err)
	defer f.Close()
	sum, err := f.Checksum(s.ctx)
	s.check(err)
	var bounds []int64
	if holes {
		s.check(f.EachData(s.ctx, 0, a.Size, func(from, to int64) error {
			if n := len(bounds); n > 0 && bounds[n-1] == from {
				bounds[n-1] = to
			} else {
				bounds = append(bounds, from, to)
			}
			return nil
		}))
	}
	return text + fmt.Sprintln(a.Size, sum, bounds)
}

// restart begins a new run, with clients of its own.
func (s *sites) restart(pace client.Pacer) { s.p = client.NewPatcher(s.dial(), s.to.dial(), pace) }

func (s *sites) wantEqual(from, to string, holes bool) {
	s.t.Helper()
	if want, got := s.describe(from, holes), s.to.describe(to, holes); got != want {
		s.t.Fatalf("%s is\n%sand its copy is\n%s", from, want, got)
	}
}

// apply creates or patches the copy.
func (s *sites) apply(ctx context.Context, target string) (err error) {
	var base *client.PatchBase
	if s.pair[0] != "" {
		base = &client.PatchBase{From: s.attr(s.pair[0]), To: s.to.attr(s.pair[1])}
	}
	if _, err = s.to.c.Lstat(ctx, "/d/f"); err != nil {
		_, err = s.p.Create(ctx, s.attr(target), s.to.attr("/d"), "f")
	} else {
		_, err = s.p.Patch(ctx, s.attr(target), s.to.attr("/d/f"), base)
	}
	return err
}

// carried returns the bytes that the run has moved over the link.
func (s *sites) carried() int64 {
	sent, received := s.Net.Carried(s.host)
	return sent + received
}

// round copies a new snapshot, checks the result, and returns the bytes on the link.
func (s *sites) round(holes bool) int64 {
	s.t.Helper()
	target, before := s.snapshot(), s.carried()
	s.check(s.apply(s.ctx, target))
	s.pair = [2]string{target, s.to.snapshot()}
	s.wantEqual(s.pair[0], s.pair[1], holes)
	return s.carried() - before
}

// verify compares the whole copy with the pair, which must change nothing. It returns the bytes on
// the link.
func (s *sites) verify() int64 {
	s.t.Helper()
	before := s.carried()
	if changed, err := s.p.Patch(s.ctx, s.attr(s.pair[0]), s.to.attr("/d/f"), nil); changed || err != nil {
		s.t.Fatalf("comparing %s in full: changed %v, %v", s.pair[0], changed, err)
	}
	return s.carried() - before
}

func (s *site) atMost(what string, got, limit int64) {
	s.t.Helper()
	if s.t.Logf("%s: %d", what, got); got > limit {
		s.t.Errorf("%s: want at most %d", what, limit)
	}
}
