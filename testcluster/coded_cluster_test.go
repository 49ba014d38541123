package testcluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/chunkserver"
	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/vfs"
	"dfs/internal/vfs/vfstest"
	"dfs/master"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file has the cluster on which the tests of erasure coding run. Its files are coded 4+2, and
// only when a test asks for it.

const (
	codedChunkSize = 2 * dfs.MiB
	codedLength    = dfs.MiB + 70_000 // a chunk that can be coded, also after a small change of its length
	codedDeadAfter = 10 * time.Second
)

// codedCluster is a cluster whose disks can lose power, and whose servers' calls a test can hold.
type codedCluster struct {
	t    *testing.T
	ctx  context.Context
	cl   *Cluster
	c    *client.Client // acts as root
	pool *rpc.Pool

	policy   client.Policy
	raftLogs map[string]*vfstest.Crashable // by the master's address
	files    []*codedFile                  // those that exist
	made     int                           // the number of files that have been created
	// recorded has every chunk and every complete stripe that a file has had. Their logs stay as
	// garbage once no file has them.
	recorded map[dfs.ChunkID]bool

	mu    sync.Mutex
	calls map[string]int // guarded by mu; the servers' calls by the name of the method
	fault codedFault     // guarded by mu; may be nil
}

// codedFault decides about a call that a server makes. server is -1 for a call to a master.
type codedFault func(ctx context.Context, method string, server int) rpc.Fault

// codedFile is a file in a directory of its own.
type codedFile struct {
	dir, path string
	want      []byte
}

// withCodedCluster runs a scenario on seven chunkservers, unless base has another number.
func withCodedCluster(t *testing.T, base Config, scenario func(w *codedCluster)) {
	t.Helper()
	w := &codedCluster{
		policy:   client.Policy{Code: client.Code{Data: 4, Parity: 2}},
		raftLogs: map[string]*vfstest.Crashable{}, recorded: map[dfs.ChunkID]bool{}, calls: map[string]int{},
	}
	cfg := base
	cfg.Chunkservers = cmp.Or(base.Chunkservers, 7)
	cfg.disk = func(int) vfs.FS { return vfstest.NewCrashable() }
	cfg.Master = func(c *master.Config) {
		w.raftLogs[c.Listen] = cmp.Or(w.raftLogs[c.Listen], vfstest.NewCrashable()).Kill()
		c.LogFS, c.Ballast, c.DeadAfter, c.Faults = w.raftLogs[c.Listen], -1, codedDeadAfter, w.intercept
		if base.Master != nil {
			base.Master(c)
		}
	}
	cfg.Chunkserver = func(i int, c *chunkserver.Config) {
		c.PackAfter, c.Faults = -1, w.intercept
		if base.Chunkserver != nil {
			base.Chunkserver(i, c)
		}
	}
	cfg.Client = func(c *client.Config) { c.Caller = &client.Caller{} }
	defer watch(t.Name()).Stop()
	forWeeks(t, cfg, func(ctx context.Context, t *testing.T, cl *Cluster) {
		w.t, w.ctx, w.cl = t, ctx, cl
		var options rpc.PoolOptions
		if cfg.Certificates {
			admin, err := cl.admit(auth.Admin, "admin", auth.Users{})
			check(t, err)
			w.c, options = cl.dialAs(ctx, t, auth.Admin, "admin", auth.Users{}, client.Caller{}), admin.Dial()
		} else {
			w.c = cl.dial(ctx, t)
		}
		defer w.c.Close()
		w.pool = rpc.NewPool(cl.network(ClientHost(251)), options)
		defer w.pool.Close()
		scenario(w)
		cl.checkDerivedState(t)
	})
}

func (w *codedCluster) must(err error) {
	w.t.Helper()
	check(w.t, err)
}

// serverAt returns the chunkserver with an address, or -1.
func (w *codedCluster) serverAt(addr string) int {
	for i := range w.cl.Chunkservers() {
		if strings.HasPrefix(listenerOf(addr), ChunkserverHost(i)+":") {
			return i
		}
	}
	return -1
}

// intercept is the rpc.FaultFunc of all servers.
func (w *codedCluster) intercept(ctx context.Context, addr, method string) rpc.Fault {
	method = path.Base(method)
	w.mu.Lock()
	w.calls[method]++
	fault := w.fault
	w.mu.Unlock()
	if fault == nil {
		return rpc.Fault{}
	}
	return fault(ctx, method, w.serverAt(addr))
}

func (w *codedCluster) setFault(fault codedFault) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fault = fault
}

// count returns how many calls of a method the servers have made.
func (w *codedCluster) count(method string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.calls[method]
}

// await waits until problem returns nil.
func (w *codedCluster) await(what string, problem func() error) {
	w.t.Helper()
	const limit = 5 * time.Minute
	for end, pause := time.Now().Add(limit), 50*time.Millisecond; ; pause = min(2*pause, 2*time.Second) {
		err := problem()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			w.t.Fatalf("waited %v for %s: %v", limit, what, err)
		}
		time.Sleep(pause)
	}
}

// create writes a replicated file.
func (w *codedCluster) create(length int) *codedFile {
	w.t.Helper()
	w.made++
	dir := fmt.Sprint("/d", w.made)
	f := &codedFile{dir: dir, path: dir + "/f", want: pattern(length, uint64(w.made))}
	w.must(w.c.Mkdir(w.ctx, dir, 0o777))
	file, err := w.c.CreateFile(w.ctx, f.path, os.O_RDWR, 0o666, client.CreateOptions{ChunkSize: codedChunkSize})
	w.must(err)
	w.must(errors.Join(second(file.Write(f.want)), file.Sync(w.ctx), file.Close()))
	w.files = append(w.files, f)
	w.layout(f)
	return f
}

// coded returns a new coded file of one chunk.
func (w *codedCluster) coded() *codedFile {
	w.t.Helper()
	f := w.create(codedLength)
	w.code(f)
	return f
}

func (w *codedCluster) setPolicy(f *codedFile) {
	w.t.Helper()
	w.must(w.c.Admin().SetPolicy(w.ctx, f.dir, w.policy))
}

// code gives a file's directory a policy until the file is coded.
func (w *codedCluster) code(f *codedFile) {
	w.t.Helper()
	w.setPolicy(f)
	w.awaitCoded(f)
	w.must(w.c.Admin().UnsetPolicy(w.ctx, f.dir))
}

func (w *codedCluster) awaitCoded(f *codedFile) {
	w.t.Helper()
	w.await("the coding of "+f.path, func() error {
		all, err := w.configs(f)
		if err == nil && slices.ContainsFunc(all, func(c *dfsv1.ChunkConfig) bool { return c.GetStripe() == nil }) {
			err = errors.New("a chunk has replicas")
		}
		return err
	})
}

func (w *codedCluster) remove(f *codedFile) {
	w.t.Helper()
	w.must(w.c.Remove(w.ctx, f.path))
	w.files = slices.DeleteFunc(w.files, func(other *codedFile) bool { return other == f })
}

// change opens a file, changes it, and syncs and closes it.
func (w *codedCluster) change(c *client.Client, f *codedFile, do func(*client.File) error) error {
	file, err := c.OpenFile(w.ctx, f.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	if err = do(file); err == nil {
		err = file.Sync(w.ctx)
	}
	return errors.Join(err, file.Close())
}

// patched returns the bytes of a file after a write.
func patched(b []byte, off int, data []byte) []byte {
	b = slices.Concat(b, make([]byte, max(0, off+len(data)-len(b))))
	copy(b[off:], data)
	return b
}

// overwrite changes some bytes of a file.
func (w *codedCluster) overwrite(f *codedFile, off int) error {
	data := pattern(5000, uint64(f.want[off])+1000)
	err := w.change(w.c, f, func(file *client.File) error { return second(file.WriteAt(data, int64(off))) })
	if err == nil {
		f.want = patched(f.want, off, data)
	}
	return err
}

// verify reads a file, and returns the one of the allowed contents that it has.
func (w *codedCluster) verify(path string, allowed ...[]byte) []byte {
	w.t.Helper()
	got, err := w.c.ReadFile(w.ctx, path)
	w.must(err)
	if !slices.ContainsFunc(allowed, func(b []byte) bool { return bytes.Equal(got, b) }) {
		w.t.Fatalf("%s has wrong bytes: %s", path, difference(got, allowed[0]))
	}
	return got
}

// verifyWithout reads a file while the servers of some of its fragments are down.
func (w *codedCluster) verifyWithout(f *codedFile, fragments ...int) {
	w.t.Helper()
	servers := w.layout(f).pick(fragments...)
	w.cl.kills(w.ctx, w.t, servers...)
	w.verify(f.path, f.want)
	w.cl.starts(w.ctx, w.t, servers...)
}

// configs asks the leader for the chunks of a file.
func (w *codedCluster) configs(f *codedFile) ([]*dfsv1.ChunkConfig, error) {
	info, err := w.c.Stat(w.ctx, f.path)
	if err != nil {
		return nil, err
	}
	conn, err := w.pool.Get(w.cl.Masters()[max(0, w.cl.leader())])
	if err != nil {
		return nil, err
	}
	reply, err := dfsv1.NewMasterClient(conn).GetChunks(w.ctx, &dfsv1.GetChunksRequest{Inode: uint64(info.Attr.Inode), Count: 64, Caller: &dfsv1.Caller{}})
	for _, c := range reply.GetChunks() {
		w.recorded[dfs.ChunkID(c.GetChunk())], w.recorded[dfs.ChunkID(c.GetStripe().GetId())] = true, true
	}
	return reply.GetChunks(), err
}

// chunkLayout says where a chunk is.
type chunkLayout struct {
	*dfsv1.ChunkConfig
	log     dfs.ChunkID // the id of its stripe, or else its own
	servers []int       // of its fragments or its replicas
}

func (w *codedCluster) layoutOf(c *dfsv1.ChunkConfig) chunkLayout {
	l := chunkLayout{ChunkConfig: c, log: dfs.ChunkID(cmp.Or(c.GetStripe().GetId(), c.GetChunk()))}
	for _, r := range c.GetReplicas() {
		l.servers = append(l.servers, w.serverAt(r.GetAddr()))
	}
	return l
}

// layout returns the layout of a file's first chunk.
func (w *codedCluster) layout(f *codedFile) chunkLayout {
	w.t.Helper()
	var all []*dfsv1.ChunkConfig
	w.await("the chunks of "+f.path, func() (err error) {
		all, err = w.configs(f)
		return err
	})
	return w.layoutOf(all[0])
}

// pick returns the servers of some fragments.
func (l chunkLayout) pick(fragments ...int) (servers []int) {
	for _, i := range fragments {
		servers = append(servers, l.servers[i])
	}
	return servers
}

// id returns the id of a fragment's server.
func (l chunkLayout) id(fragment int) dfs.ServerID {
	return dfs.ServerID(l.GetReplicas()[fragment].GetServer())
}

// outside returns the servers that have no part of a chunk.
func (w *codedCluster) outside(l chunkLayout) (servers []int) {
	for i := range w.cl.Chunkservers() {
		if !slices.Contains(l.servers, i) {
			servers = append(servers, i)
		}
	}
	return servers
}

func (w *codedCluster) chunkClient(server int) dfsv1.ChunkClient {
	w.t.Helper()
	addr := ChunkserverHost(server) + ":7410"
	w.pool.Forget(addr) // the server may have restarted
	conn, err := w.pool.Get(addr)
	w.must(err)
	return dfsv1.NewChunkClient(conn)
}

func (w *codedCluster) disk(server int) *vfstest.Crashable {
	return w.cl.Disk(server).(*vfstest.Crashable)
}

func logFile(id dfs.ChunkID) string { return fmt.Sprintf("chunks/%02x/%s", uint8(id), id) }

// checkStored returns an error unless each server that a chunk lists has its log.
func (w *codedCluster) checkStored(l chunkLayout) error {
	for _, server := range l.servers {
		if server < 0 {
			return fmt.Errorf("%s lists a server without an address", l.log)
		}
		if _, err := w.disk(server).Stat(logFile(l.log)); err != nil {
			return fmt.Errorf("the record of %s lists server %d, which has no such log", l.log, server)
		}
	}
	return nil
}

// checkDisks returns an error unless the running servers have exactly the logs that the records of
// the files list, apart from garbage.
func (w *codedCluster) checkDisks() error {
	listed := map[dfs.ChunkID][]int{}
	for _, f := range w.files {
		all, err := w.configs(f)
		if err != nil {
			return err
		}
		for _, c := range all {
			l := w.layoutOf(c)
			if err := w.checkStored(l); err != nil {
				return err
			}
			listed[dfs.ChunkID(c.GetChunk())] = nil
			listed[l.log] = l.servers
		}
	}
	for server := range w.cl.Chunkservers() {
		if !w.running(server) {
			continue
		}
		for _, name := range replicaFiles(w.t, w.disk(server)) {
			id, _ := strconv.ParseUint(path.Base(name), 16, 64) // any other name gives 0
			if servers, current := listed[dfs.ChunkID(id)]; id == 0 || !w.recorded[dfs.ChunkID(id)] || current && !slices.Contains(servers, server) {
				return fmt.Errorf("server %d has the log %s, which no record lists", server, name)
			}
		}
	}
	return nil
}

func (w *codedCluster) running(server int) bool {
	w.cl.mu.Lock()
	defer w.cl.mu.Unlock()
	return w.cl.servers[server] != nil
}

// checkRepaired returns an error unless the leader has nothing to repair or to delete.
func (w *codedCluster) checkRepaired() error {
	r, err := w.c.Admin().ClusterReport(w.ctx)
	if err == nil && (!r.RepairsScanned || r.UnderReplicated+r.Missing+r.Corrupt+r.RepairsRunning > 0) {
		err = fmt.Errorf("scanned %v, under-replicated %d, missing %d, corrupt %d, copies %d",
			r.RepairsScanned, r.UnderReplicated, r.Missing, r.Corrupt, r.RepairsRunning)
	}
	return err
}

// settle waits until all chunks are whole and nothing is left over, and then reads all files.
func (w *codedCluster) settle() {
	w.t.Helper()
	w.await("the cluster to settle", func() error {
		if err := w.checkRepaired(); err != nil {
			return err
		}
		return w.checkDisks()
	})
	for _, f := range w.files {
		w.verify(f.path, f.want)
	}
}

// cutPower stops chunkservers, which lose all that they have not synced.
func (w *codedCluster) cutPower(servers ...int) {
	for _, i := range servers {
		disk := w.disk(i)
		w.cl.Net.Kill(ChunkserverHost(i)) // so that the server acknowledges nothing after the crash
		w.cl.disks[i] = disk.CrashKeepNothing()
		w.cl.kills(w.ctx, w.t, i)
	}
}

// killLeader ends the leader's process, and returns its number. With powerCut its Raft log loses
// what is not synced.
func (w *codedCluster) killLeader(powerCut bool) int {
	i := w.cl.leader()
	w.cl.killMaster(i)
	if addr := w.cl.Masters()[i]; powerCut {
		w.raftLogs[addr] = w.raftLogs[addr].CrashKeepNothing()
	}
	return i
}
