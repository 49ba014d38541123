package smallfiles

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"
	"time"

	"dfs/client"
	"dfs/fusefs"
	"dfs/internal/dfs"
	"dfs/internal/namespace"
	"dfs/internal/rpc"
	"dfs/testcluster"
)

// requestTime is what the program and the kernel take for each request. Without it, a whole job
// would fit between two of the client's timers.
const requestTime = 50 * time.Microsecond

// mount calls the backend of a real mount as the kernel would. Paths are relative to the root.
type mount struct {
	*cluster
	client   *client.Client
	fs       fusefs.Backend
	host     string
	who      client.Caller
	dirs     map[string]dfs.InodeID // the names that the kernel caches
	busy     time.Duration          // the sum of requestTime
	releases sync.WaitGroup

	mu     sync.Mutex
	calls  map[string]int       // guarded by mu: to masters, by method
	faults map[string]rpc.Fault // guarded by mu: by method
}

// mount returns a new mount on a machine of its own, which trusts its cache.
func (c *cluster) mount() *mount {
	m := c.dial(true)
	m.wake()
	return m
}

func (c *cluster) dial(caches bool) *mount {
	m := &mount{
		cluster: c, host: testcluster.ClientHost(len(c.mounts)),
		dirs: map[string]dfs.InodeID{".": dfs.RootInode}, calls: map[string]int{}, faults: map[string]rpc.Fault{},
	}
	c.connect(m.host)
	c.adjust = func(cfg *client.Config) { cfg.CacheNames, cfg.Faults = caches, m.intercept }
	var err error
	m.client, err = c.Client(c.ctx, fmt.Sprint("client-", len(c.mounts)))
	c.check(err)
	m.fs, c.mounts = fusefs.SDK(m.client), append(c.mounts, m)
	return m
}

// wake makes a new or idle mount trust its cache.
func (m *mount) wake() {
	_, err := m.fs.GetAttr(m.ctx, dfs.RootInode)
	m.check(err)
	time.Sleep(300 * time.Millisecond)
}

func (m *mount) unmount() {
	m.releases.Wait()
	m.client.Close()
}

func (m *mount) intercept(_ context.Context, _, method string) rpc.Fault {
	method, ok := strings.CutPrefix(method, "/dfs.v1.Master/")
	if !ok {
		return rpc.Fault{}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.calls[method]++
	return m.faults[method]
}

// inject applies a fault to all further calls of one of the masters' methods.
func (m *mount) inject(method string, f rpc.Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.faults[method] = f
}

// callsOf returns the calls that the mount makes to masters during a function, by method.
func (m *mount) callsOf(do func()) map[string]int {
	swap := func() (old map[string]int) {
		m.mu.Lock()
		defer m.mu.Unlock()
		old, m.calls = m.calls, map[string]int{}
		return old
	}
	swap()
	do()
	return swap()
}

// waitOf returns how long a function waits for the cluster.
func (m *mount) waitOf(do func()) time.Duration {
	busy := m.busy
	took := timed(do)
	return took - (m.busy - busy)
}

func (m *mount) request() {
	time.Sleep(requestTime)
	m.busy += requestTime
}

// dir returns the inode of a directory.
func (m *mount) dir(name string) dfs.InodeID {
	if m.dirs[name] == 0 {
		m.dirs[name] = m.stat(name).Inode
	}
	return m.dirs[name]
}

func (m *mount) split(name string) (parent dfs.InodeID, base []byte) {
	return m.dir(path.Dir(name)), []byte(path.Base(name))
}

func (m *mount) lookup(name string) (fusefs.Attr, error) {
	parent, base := m.split(name)
	m.request()
	return m.fs.Lookup(m.ctx, m.who, parent, base)
}

func (m *mount) stat(name string) fusefs.Attr {
	m.t.Helper()
	a, err := m.lookup(name)
	m.check(err)
	return a
}

func (m *mount) wantAbsent(name string) {
	m.t.Helper()
	if _, err := m.lookup(name); !errors.Is(err, client.ErrNotExist) {
		m.t.Fatalf("the lookup of %s returns %v, want ErrNotExist", name, err)
	}
}

func (m *mount) list(dir string) (entries []fusefs.DirEntry) {
	for after := []byte(nil); ; after = entries[len(entries)-1].Name {
		m.request()
		page, err := m.fs.ReadDir(m.ctx, m.who, m.dir(dir), after, 1024)
		m.check(err)
		if entries = append(entries, page.Entries...); page.End {
			m.fs.Accessed(m.dir(dir))
			return entries
		}
	}
}

func (m *mount) mkdir(name string) {
	m.wantAbsent(name)
	parent, base := m.split(name)
	m.request()
	a, err := m.fs.Make(m.ctx, m.who, parent, base, client.NewNode{Mode: namespace.TypeDir | 0o755})
	m.check(err)
	m.dirs[name] = a.Inode
}

// create creates and writes a file, and leaves it open.
func (m *mount) create(f file) (fusefs.File, dfs.InodeID) {
	m.wantAbsent(f.name)
	parent, base := m.split(f.name)
	m.request()
	h, a, err := m.fs.Create(m.ctx, m.who, parent, base, client.NewNode{Mode: 0o644}, true, false)
	m.check(err)
	m.write(h, f.content(), 0)
	return h, a.Inode
}

func (m *mount) open(name string, write bool) (fusefs.File, fusefs.Attr) {
	inode := m.stat(name).Inode
	m.request()
	h, a, err := m.fs.Open(m.ctx, m.who, inode, true, write, false)
	m.check(err)
	return h, a
}

func (m *mount) write(h fusefs.File, p []byte, off int64) {
	m.request()
	switch taken, outcome := h.WriteNow(p, off); {
	case !taken:
		m.check(h.WriteAt(m.ctx, p, off, true))
	case outcome != nil:
		m.check(outcome(m.ctx))
	}
}

func (m *mount) setAttr(inode dfs.InodeID, change client.AttrChange) {
	m.request()
	_, err := m.fs.SetAttr(m.ctx, m.who, inode, change)
	m.check(err)
}

// closeFile is close(2), which waits for FLUSH, but not for RELEASE.
func (m *mount) closeFile(h fusefs.File) {
	m.request()
	m.check(h.Flush(m.ctx))
	m.releases.Go(func() {
		if err := h.Close(m.ctx); err != nil {
			m.t.Errorf("release: %v", err)
		}
	})
}

// read reads a whole file, and compares its bytes.
func (m *mount) read(f file) {
	m.t.Helper()
	h, a := m.open(f.name, false)
	p := make([]byte, f.size+1)
	m.request()
	n, err := h.ReadAt(m.ctx, p, 0)
	m.check(err)
	m.fs.Accessed(a.Inode)
	if m.closeFile(h); !bytes.Equal(p[:n], f.content()) {
		m.t.Fatalf("%s has %d wrong bytes, want %d", f.name, n, f.size)
	}
}

// sync waits until the cluster has all of the mount's changes.
func (m *mount) sync() {
	m.releases.Wait()
	m.check(m.fs.Flush(m.ctx))
}
