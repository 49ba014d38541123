package testcluster

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/master"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestForgottenInodes: a mount can still use a file that it created in write-back mode after its
// kernel has forgotten the inode and many more files were created.
func TestForgottenInodes(t *testing.T) {
	suite.Long(t)
	inMemory(t, Config{Certificates: true, Client: func(c *client.Config) { c.CacheNames = true }}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		mount, err := cl.Client(ctx, "mount")
		if err != nil {
			t.Fatal(err)
		}
		defer mount.Close()
		tree := mount.Inodes()
		for cached := false; !cached; _, cached = tree.Known(dfs.RootInode) {
			if _, err := tree.GetAttr(ctx, dfs.RootInode); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		dir, err := tree.Make(ctx, ann, dfs.RootInode, []byte("d"), client.NewNode{Mode: 0o040700})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // for inode numbers
		var first dfs.InodeID
		for i := range 3 * dfs.InodeSpan {
			f, a, err := tree.CreateFile(ctx, ann, dir.Inode, fmt.Appendf(nil, "f%d", i), 0o600, true, false)
			if err != nil {
				t.Fatal(err)
			}
			if err := f.Close(); err != nil {
				t.Fatal(err)
			}
			if i == 0 {
				first = a.Inode
				tree.Keep(first)
			}
		}
		tree.Drop(first)
		if _, cached := tree.Known(first); !cached {
			t.Error("nothing is known of it any more")
		}
		f, _, err := tree.OpenFile(ctx, ann, first, true, true)
		if err != nil {
			t.Fatalf("opened again: %v", err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestReadersSync: a user with only read permission can sync a file, even while a chunkserver is
// lost.
func TestReadersSync(t *testing.T) {
	inMemory(t, Config{Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		writer, err := cl.Client(ctx, "writer")
		if err != nil {
			t.Fatal(err)
		}
		defer writer.Close()
		f, err := writer.Create(ctx, "/f", 0o644)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Write(pattern(200_000, 1)); err != nil {
			t.Fatal(err)
		}
		login, err := cl.Login(auth.Client, "reader", auth.Users{First: bob.UID, Last: bob.UID})
		if err != nil {
			t.Fatal(err)
		}
		reader, err := client.Dial(ctx, client.Config{Masters: cl.Masters(), Network: cl.network(ClientHost(9)), LoginDir: login, Caller: &bob})
		if err != nil {
			t.Fatal(err)
		}
		defer reader.Close()
		r, err := reader.Open(ctx, "/f")
		if err != nil {
			t.Fatal(err)
		}
		chunks, err := writer.Admin().Chunks(ctx, "/f")
		if err != nil {
			t.Fatal(err)
		}
		if err := cl.KillChunkserver(ctx, int(chunks[0].Replicas[0].Server)-1); err != nil {
			t.Fatal(err)
		}
		if err := r.Sync(ctx); err != nil {
			t.Errorf("synced by a reader: %v", err)
		}
		if err := r.Close(); err != nil {
			t.Error(err)
		}
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	})
}

// single is a member of an in-memory cluster that may act for all users but root, and makes raw
// calls to the master.
type single struct {
	ctx     context.Context
	t       *testing.T
	pool    *rpc.Pool
	master  dfsv1.MasterClient
	session uint64
}

func newSingle(ctx context.Context, t *testing.T, cl *Cluster, name string) (m *single, leave func()) {
	t.Helper()
	m = &single{ctx: ctx, t: t}
	login, err := cl.Login(auth.Client, name, auth.AllButRoot())
	m.must(err)
	member, err := join.Find(ctx, cl.network(ClientHost(9)), login, cl.Masters())
	m.must(err)
	pool := rpc.NewPool(cl.network(ClientHost(9)), member.Dial())
	cc, err := pool.Get(cl.Masters()[0])
	m.must(err)
	m.pool, m.master = pool, dfsv1.NewMasterClient(cc)
	opened, err := m.master.OpenSession(ctx, &dfsv1.OpenSessionRequest{Client: name})
	m.must(err)
	m.session = opened.GetSession()
	return m, pool.Close
}

func (m *single) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// asRoot dials as root, through a member without limits.
func asRoot(ctx context.Context, t *testing.T, cl *Cluster) *client.Client {
	t.Helper()
	login, err := cl.Login(auth.Admin, "boss", auth.Users{})
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.Dial(ctx, client.Config{Masters: cl.Masters(), Network: cl.network(ClientHost(8)), LoginDir: login, Caller: &client.Caller{}})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestAnnouncedByNumber: a client cannot keep a file from being freed by claiming it as open, if
// the master never gave it the file and none of its users may open it. A file that the master gave
// it is kept.
func TestAnnouncedByNumber(t *testing.T) {
	inMemory(t, Config{Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		root := asRoot(ctx, t, cl)
		defer root.Close()
		spy, leave := newSingle(ctx, t, cl, "spy")
		defer leave()
		spy.must(root.Mkdir(ctx, "/closed", 0o700))
		file := func(path string) (inode, permit uint64) {
			spy.must(root.WriteFile(ctx, path, make([]byte, 100_000), 0o644))
			if strings.HasPrefix(path, "/told") {
				found, err := spy.master.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{Uid: ann.UID}, Ref: &dfsv1.Ref{Path: []byte(path[1:])}})
				spy.must(err)
				permit = found.GetAttr().GetPermit()
			}
			info, err := root.Stat(ctx, path)
			spy.must(err)
			spy.must(root.Chmod(ctx, path, 0o600))
			return uint64(info.Sys().(*client.Attr).Inode), permit
		}
		guessed, _ := file("/closed/guessed")
		alsoGuessed, _ := file("/closed/too")
		told, permit := file("/told")
		alsoTold, alsoPermit := file("/told too")
		stream, err := spy.master.KeepAlive(ctx)
		spy.must(err)
		beat := func(r *dfsv1.KeepAliveRequest) {
			r.Session = spy.session
			spy.must(stream.Send(r))
			_, err = stream.Recv()
			spy.must(err)
		}
		beat(&dfsv1.KeepAliveRequest{
			OpenInodes: []uint64{told, guessed}, OpenPermits: []uint64{permit},
			Opened: []*dfsv1.OpenedHandle{{Inode: alsoGuessed, Handle: 1}, {Inode: alsoTold, Handle: 2, Permit: alsoPermit}},
		})
		before, err := root.StatFS(ctx)
		spy.must(err)
		for _, path := range []string{"/closed/guessed", "/closed/too", "/told", "/told too"} {
			spy.must(root.Remove(ctx, path))
		}
		for range 12 {
			time.Sleep(5 * time.Second)
			beat(&dfsv1.KeepAliveRequest{})
		}
		after, err := root.StatFS(ctx)
		spy.must(err)
		if gone := before.Inodes - after.Inodes; gone != 2 {
			t.Errorf("of 4 files that were removed, 2 of which somebody says to have open without knowing more than their numbers, %d are deleted after a minute", gone)
		}
		spy.must(stream.CloseSend())
	})
}

// TestReadersComplain: a read-only client that keeps reporting the primary as silent, as from
// behind a firewall, causes no good replica to be dropped. A client that may write gets the primary
// replaced.
func TestReadersComplain(t *testing.T) {
	inMemory(t, Config{Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		root := asRoot(ctx, t, cl)
		defer root.Close()
		ws1, leave := newSingle(ctx, t, cl, "ws1")
		defer leave()
		for _, c := range []struct {
			path  string
			write bool
		}{{"/read", false}, {"/written", true}} {
			ws1.must(root.WriteFile(ctx, c.path, make([]byte, 100_000), 0o666))
			ws1.must(root.Chmod(ctx, c.path, 0o666))
			open := func() *dfsv1.ChunkConfig {
				opened, err := ws1.master.Open(ctx, &dfsv1.OpenRequest{Caller: &dfsv1.Caller{Uid: ann.UID}, Ref: &dfsv1.Ref{Path: []byte(c.path[1:])}, Read: true, Write: c.write})
				ws1.must(err)
				return opened.GetChunks()[0]
			}
			first := open()
			now := first
			for range 20 {
				r := now.GetReplicas()[0]
				_, err := ws1.master.ReportFailure(ctx, &dfsv1.ReportFailureRequest{Chunk: now.GetChunk(), Version: now.GetVersion(), Server: r.GetServer(), Permit: r.GetPermit(), Reason: "no answer"})
				ws1.must(err)
				time.Sleep(time.Second)
				now = open()
			}
			if replaced := now.GetVersion() != first.GetVersion(); replaced != c.write {
				t.Errorf("after 20 s of complaints about the primary of %s by somebody who writes there (%v), it has been replaced: %v", c.path, c.write, replaced)
			}
		}
	})
}

// logged is what a node has logged.
type logged struct {
	mu   sync.Mutex
	text bytes.Buffer // guarded by mu
}

func (l *logged) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logged) has(text string) bool { return l.count(text) > 0 }

func (l *logged) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return bytes.Count(l.text.Bytes(), []byte(text))
}

// TestBytesStayOutOfLogs: if a closed but uncommitted small file is lost, the master logs that
// without the file's data, in one line per batch.
func TestBytesStayOutOfLogs(t *testing.T) {
	var log logged
	listen := func(c *master.Config) { c.Logger = hclog.New(&hclog.LoggerOptions{Output: &log, Level: hclog.Trace}) }
	inMemory(t, Config{Certificates: true, Master: listen}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		ws1, leave := newSingle(ctx, t, cl, "ws1")
		defer leave()
		seq := uint64(0)
		header := func() *dfsv1.MutationHeader {
			seq++
			return &dfsv1.MutationHeader{Session: ws1.session, Seq: seq, Caller: &dfsv1.Caller{Uid: ann.UID}, Names: seq == 1}
		}
		made, err := ws1.master.Create(ctx, &dfsv1.CreateRequest{Header: header(), Parent: &dfsv1.Ref{}, Name: []byte("own"), Mode: 0o040755, Exclusive: true})
		ws1.must(err)
		dir, rights := made.GetAttr().GetInode(), []*dfsv1.BehindRight{{Inode: made.GetAttr().GetInode(), Number: made.GetNames()}}
		numbers, err := ws1.master.ChangeNames(ctx, &dfsv1.ChangeNamesRequest{Header: header(), Rights: rights, Reserve: true})
		ws1.must(err)
		var changes []*dfsv1.NameChange
		for i := range uint64(3) {
			changes = append(changes, &dfsv1.NameChange{Number: i + 1, Caller: &dfsv1.Caller{Uid: ann.UID}, Home: dir, Change: &dfsv1.NameChange_Write{
				Write: &dfsv1.WriteInlineRequest{Inode: numbers.GetReserved() + i, Data: []byte("the patient has")}, // into a file that is not there
			}})
		}
		_, err = ws1.master.Witness(ctx, &dfsv1.WitnessRequest{Session: ws1.session, Rights: rights, Changes: changes})
		ws1.must(err)
		time.Sleep(5 * time.Second)
		if n := log.count("failed and are lost"); n != 1 || !log.has("changes=3") || !log.has("first=write") {
			t.Errorf("the log tells of it in %d lines, or not how many and which", n)
		}
		if log.has("the patient has") {
			t.Error("the master's log has what was in the file")
		}
	})
}

// A close that overtakes the announcement of its handle must not leave the file open.
func TestCloseBeforeItsAnnouncement(t *testing.T) {
	inMemory(t, Config{Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		root := asRoot(ctx, t, cl)
		defer root.Close()
		late, leave := newSingle(ctx, t, cl, "late")
		defer leave()
		late.must(root.WriteFile(ctx, "/f", nil, 0o666))
		info, err := root.Stat(ctx, "/f")
		late.must(err)
		inodes := []uint64{uint64(info.Attr.Inode)}
		late.must(second(late.master.Close(ctx, &dfsv1.CloseRequest{Session: late.session, Inode: inodes[0], Write: true})))
		stream, err := late.master.KeepAlive(ctx)
		late.must(err)
		for i, r := range []*dfsv1.KeepAliveRequest{{OpenInodes: inodes}, {ClosedInodes: inodes}} {
			r.Session = late.session
			late.must(stream.Send(r))
			late.must(second(stream.Recv()))
			if _, written, err := root.Inodes().GetAttrShared(ctx, info.Attr.Inode); err != nil || written != (i == 0) {
				t.Errorf("after the message %v, another session writes the file: %v, %v", r, written, err)
			}
		}
		late.must(stream.CloseSend())
	})
}
