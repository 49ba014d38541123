package testcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	dfsv1 "dfs/proto/dfs/v1"
)

// guarded is a cluster with certificates, and a client that acts as root.
type guarded struct {
	*Cluster
	t    *testing.T
	root *client.Client
}

func newGuarded(t *testing.T) *guarded {
	t.Helper()
	c, err := Start(t.Context(), Config{Dir: t.TempDir(), Real: true, Chunkservers: 3, Certificates: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	g := &guarded{Cluster: c, t: t}
	g.root = g.as("root", auth.Users{}, client.Caller{}, false)
	return g
}

func (g *guarded) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

// as logs in a member that may act for users, and dials as one caller.
func (g *guarded) as(name string, users auth.Users, who client.Caller, caches bool) *client.Client {
	g.t.Helper()
	dir, err := g.Login(auth.Client, name, users)
	g.must(err)
	c, err := client.Dial(g.t.Context(), client.Config{Masters: g.Masters(), LoginDir: dir, Name: name, Caller: &who, CacheNames: caches, NoLocalReads: true})
	g.must(err)
	g.t.Cleanup(func() { c.Close() })
	return c
}

// raw logs in a member that may act for all users but root, and returns a session and clients for
// raw calls.
func (g *guarded) raw(name string) (*rpc.Pool, dfsv1.MasterClient, uint64) {
	g.t.Helper()
	return g.rawFor(name, auth.AllButRoot())
}

// rawFor is like raw, for a member that may act for the given users.
func (g *guarded) rawFor(name string, users auth.Users) (*rpc.Pool, dfsv1.MasterClient, uint64) {
	g.t.Helper()
	login, err := g.Login(auth.Client, name, users)
	g.must(err)
	member, err := join.Find(g.t.Context(), nil, login, g.Masters())
	g.must(err)
	pool := rpc.NewPool(nil, member.Dial())
	g.t.Cleanup(pool.Close)
	cc, err := pool.Get(g.Masters()[0])
	g.must(err)
	m := dfsv1.NewMasterClient(cc)
	session, err := m.OpenSession(g.t.Context(), &dfsv1.OpenSessionRequest{Client: name})
	g.must(err)
	return pool, m, session.GetSession()
}

var ann, bob = client.Caller{UID: 1000, GID: 1000}, client.Caller{UID: 1001, GID: 1001}

// TestActingForUsers: a machine acts for its users. Root and users outside its range are squashed
// to nobody, who also owns the files that they create.
func TestActingForUsers(t *testing.T) {
	g := newGuarded(t)
	g.must(g.root.WriteFile(t.Context(), "/secret", []byte("root's"), 0o600))
	for _, caches := range []bool{false, true} {
		name := fmt.Sprint("caches-", caches)
		asAnn := g.as("ann-"+name, auth.AllButRoot(), ann, caches)
		asRoot := g.as("root-"+name, auth.AllButRoot(), client.Caller{}, caches)
		asBob := g.as("bob-"+name, auth.Users{First: 1000, Last: 1000}, bob, caches)
		anyone := g.as("one-"+name, auth.Users{First: 1000, Last: 1000, Groups: []uint32{1000}}, client.Caller{}, caches)
		big := bytes.Repeat([]byte(name), 300_000)
		g.must(asAnn.WriteFile(t.Context(), "/ann-"+name, big, 0o600))
		for who, c := range map[string]*client.Client{"root": asRoot, "bob": asBob} {
			for _, path := range []string{"/secret", "/ann-" + name} {
				if _, err := c.ReadFile(t.Context(), path); !errors.Is(err, fs.ErrPermission) {
					t.Errorf("%s of a machine for others reads %s: %v", who, path, err)
				}
			}
			g.must(c.WriteFile(t.Context(), "/"+who+name, big, 0o644))
			info, err := c.Stat(t.Context(), "/"+who+name)
			g.must(err)
			if a := info.Sys().(*client.Attr); a.UID != auth.Nobody || a.GID != auth.Nobody {
				t.Errorf("what %s makes belongs to %d, %d", who, a.UID, a.GID)
			}
		}
		if got, err := anyone.ReadFile(t.Context(), "/ann-"+name); err != nil || !bytes.Equal(got, big) {
			t.Errorf("a machine that counts as ann: %d bytes, %v", len(got), err)
		}
	}
}

// TestMountActsForUsers: a program that uses inodes, as a mount does, acts for several users, also
// from its cache.
func TestMountActsForUsers(t *testing.T) {
	suite.Long(t)
	g := newGuarded(t)
	mount := g.as("ws1", auth.AllButRoot(), client.Caller{}, true)
	tree := mount.Inodes()
	for i := range 50 {
		name := fmt.Appendf(nil, "d%d", i)
		dir, err := tree.Make(t.Context(), ann, dfs.RootInode, name, client.NewNode{Mode: 0o040700})
		g.must(err)
		for k, size := range []int{0, 100, 50_000} {
			name := fmt.Appendf(nil, "f%d", k)
			f, a, err := tree.CreateFile(t.Context(), ann, dir.Inode, name, 0o400, true, false)
			g.must(err)
			if a.UID != ann.UID {
				t.Fatalf("a file of ann's belongs to %d", a.UID)
			}
			content := bytes.Repeat([]byte{byte(i)}, size)
			_, err = f.WriteAt(content, 0)
			g.must(err)
			g.must(f.Close())
			f, _, err = tree.OpenFile(t.Context(), ann, a.Inode, true, false)
			g.must(err)
			got := make([]byte, size)
			if n, err := f.ReadAt(got, 0); n != size || !bytes.Equal(got, content) {
				t.Errorf("read %d of %d bytes, %v", n, size, err)
			}
			g.must(f.Close())
			if _, _, err := tree.OpenFile(t.Context(), client.Caller{}, a.Inode, true, false); !errors.Is(err, dfserr.ErrPermission) {
				t.Errorf("root opens a file of ann's: %v", err)
			}
			if _, err := tree.Lookup(t.Context(), client.Caller{}, dir.Inode, name); !errors.Is(err, dfserr.ErrPermission) {
				t.Errorf("root looks into ann's directory: %v", err)
			}
		}
	}
}

// TestNumbersOpenNothing uses the certificate of a machine that may act for all users but root, and
// checks that guessed ids give access to nothing.
func TestNumbersOpenNothing(t *testing.T) {
	g := newGuarded(t)
	g.must(g.root.Mkdir(t.Context(), "/closed", 0o700))
	big := pattern(100_000, 1)
	g.must(g.root.WriteFile(t.Context(), "/closed/small", []byte("everybody could read it"), 0o666))
	g.must(g.root.WriteFile(t.Context(), "/closed/big", big, 0o666))
	inode := func(path string) uint64 {
		info, err := g.root.Stat(t.Context(), path)
		g.must(err)
		return uint64(info.Sys().(*client.Attr).Inode)
	}
	dir, small, large := inode("/closed"), inode("/closed/small"), inode("/closed/big")
	chunks, err := g.root.Admin().Chunks(t.Context(), "/closed/big")
	g.must(err)
	chunk := chunks[0]

	pool, m, session := g.raw("spy")
	_, _, others := g.raw("other")
	seq := uint64(0)
	header := func() *dfsv1.MutationHeader {
		seq++
		return &dfsv1.MutationHeader{Session: session, Seq: seq, Caller: &dfsv1.Caller{Uid: 1000}}
	}
	at := func(inode uint64) *dfsv1.Ref { return &dfsv1.Ref{Inode: inode, Permit: 12345} }
	who := &dfsv1.Caller{Uid: 1000}
	for name, try := range map[string]func(ctx context.Context) error{
		"GetAttr": func(ctx context.Context) error {
			_, err := m.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: who, Ref: at(small)})
			return err
		},
		"ReadDir": func(ctx context.Context) error {
			_, err := m.ReadDir(ctx, &dfsv1.ReadDirRequest{Caller: who, Ref: at(dir)})
			return err
		},
		"Open": func(ctx context.Context) error {
			_, err := m.Open(ctx, &dfsv1.OpenRequest{Caller: who, Ref: at(small), Read: true})
			return err
		},
		"GetChunks": func(ctx context.Context) error {
			_, err := m.GetChunks(ctx, &dfsv1.GetChunksRequest{Caller: who, Inode: large, Count: 1})
			return err
		},
		"small file": func(ctx context.Context) error {
			_, err := m.GetChunks(ctx, &dfsv1.GetChunksRequest{Inode: small, Count: 1})
			return err
		},
		"WriteInline": func(ctx context.Context) error {
			_, err := m.WriteInline(ctx, &dfsv1.WriteInlineRequest{Header: header(), Inode: small, Data: []byte("spy")})
			return err
		},
		"AddChunk": func(ctx context.Context) error {
			_, err := m.AddChunk(ctx, &dfsv1.AddChunkRequest{Header: header(), Inode: large, Index: 1})
			return err
		},
		"Truncate": func(ctx context.Context) error {
			_, err := m.Truncate(ctx, &dfsv1.TruncateRequest{Header: header(), Ref: at(large), HandleInode: large})
			return err
		},
		"Truncate of another than named": func(ctx context.Context) error {
			_, err := m.Truncate(ctx, &dfsv1.TruncateRequest{Header: header(), HandleInode: large})
			return err
		},
		"CommitLength": func(ctx context.Context) error {
			_, err := m.CommitLength(ctx, &dfsv1.CommitLengthRequest{Header: header(), Inode: large, Modified: true})
			return err
		},
		"Link": func(ctx context.Context) error {
			_, err := m.Link(ctx, &dfsv1.LinkRequest{Header: header(), Target: at(small), Parent: &dfsv1.Ref{}, Name: []byte("mine")})
			return err
		},
		"Lock": func(ctx context.Context) error {
			_, err := m.Lock(ctx, &dfsv1.LockRequest{Header: header(), Inode: small, Lock: &dfsv1.LockSpec{Owner: 1, Exclusive: true}})
			return err
		},
		"a change of names": func(ctx context.Context) error {
			r, err := m.ChangeNames(ctx, &dfsv1.ChangeNamesRequest{Header: header(), Changes: []*dfsv1.NameChange{{Caller: who, Change: &dfsv1.NameChange_Write{
				Write: &dfsv1.WriteInlineRequest{Inode: small, Data: []byte("spy")},
			}}}})
			if refused := r.GetRefused(); len(refused) == 1 {
				err = dfserr.FromReason(refused[0].GetErrorReason(), refused[0].GetErrorText())
			}
			return err
		},
		"ReportFailure": func(ctx context.Context) error {
			_, err := m.ReportFailure(ctx, &dfsv1.ReportFailureRequest{Chunk: uint64(chunk.Chunk), Version: uint64(chunk.Version), Server: uint64(chunk.Replicas[0].Server)})
			return err
		},
		"another's session": func(ctx context.Context) error {
			_, err := m.CloseSession(ctx, &dfsv1.CloseSessionRequest{Session: others})
			return err
		},
		"a stream of another's session": func(ctx context.Context) error {
			stream, err := m.KeepAlive(ctx)
			if err == nil {
				_ = stream.Send(&dfsv1.KeepAliveRequest{Session: others}) // Recv returns the cause
				_, err = stream.Recv()
			}
			return err
		},
	} {
		if err := try(t.Context()); !errors.Is(err, dfserr.ErrStaleInode) && !errors.Is(err, dfserr.ErrNoPermit) && !errors.Is(err, dfserr.ErrUnknownSession) && !errors.Is(err, dfserr.ErrBehindLost) {
			t.Errorf("%s by number: %v", name, err)
		}
	}

	for _, r := range chunk.Replicas {
		cc, err := pool.GetServer(r.Addr, r.Server)
		g.must(err)
		c, id, version := dfsv1.NewChunkClient(cc), uint64(chunk.Chunk), uint64(chunk.Version)
		read, err := c.Read(t.Context(), &dfsv1.ReadRequest{Chunk: id, Version: version, Length: 100})
		g.must(err)
		_, readErr := read.Recv()
		_, syncErr := c.Sync(t.Context(), &dfsv1.SyncRequest{Chunk: id, Version: version})
		_, planErr := c.ReadPlan(t.Context(), &dfsv1.ReadPlanRequest{Chunk: id, Version: version, Length: 100})
		_, statErr := c.Stat(t.Context(), &dfsv1.ChunkStatRequest{Chunk: id})
		calls, err := pool.GetCalls(r.Addr, r.Server)
		g.must(err)
		smallErr := calls.Invoke(t.Context(), dfsv1.Chunk_Read_FullMethodName, &dfsv1.ReadRequest{Chunk: id, Version: version, Length: 100}, new(dfsv1.ReadFrame))
		prefetchErr := calls.Invoke(t.Context(), dfsv1.Chunk_Read_FullMethodName, &dfsv1.ReadRequest{Chunk: id, Version: version, Prefetch: 100}, new(dfsv1.ReadFrame))
		for name, err := range map[string]error{
			"Read": readErr, "Read on the call stream": smallErr, "a prefetch": prefetchErr,
			"Sync": syncErr, "ReadPlan": planErr, "Stat": statErr, "Write": writeTo(t, c, id, version),
		} {
			if !errors.Is(err, dfserr.ErrNoPermit) {
				t.Errorf("%s of a chunk by its number: %v", name, err)
			}
		}
	}
	if got, err := g.root.ReadFile(t.Context(), "/closed/big"); err != nil || !bytes.Equal(got, big) {
		t.Errorf("afterwards the file has %d bytes, %v", len(got), err)
	}
}

// TestNumbersOpenNothingElse tries the calls that TestNumbersOpenNothing omits, on world-accessible
// files below a private directory.
func TestNumbersOpenNothingElse(t *testing.T) {
	g := newGuarded(t)
	g.must(g.root.Mkdir(t.Context(), "/closed", 0o700))
	g.must(g.root.Chmod(t.Context(), "/closed", 0o700))
	g.must(g.root.Mkdir(t.Context(), "/closed/open", 0o777))
	g.must(g.root.Chmod(t.Context(), "/closed/open", 0o777))
	g.must(g.root.WriteFile(t.Context(), "/closed/open/f", []byte("everybody could read it"), 0o666))
	inode := func(path string) uint64 {
		info, err := g.root.Stat(t.Context(), path)
		g.must(err)
		return uint64(info.Sys().(*client.Attr).Inode)
	}
	dir, file := inode("/closed/open"), inode("/closed/open/f")
	_, m, session := g.raw("spy")
	seq := uint64(0)
	header := func() *dfsv1.MutationHeader {
		seq++
		return &dfsv1.MutationHeader{Session: session, Seq: seq, Caller: &dfsv1.Caller{Uid: 1000}}
	}
	at := func(inode uint64) *dfsv1.Ref { return &dfsv1.Ref{Inode: inode, Permit: 12345} }
	who, name, lock := &dfsv1.Caller{Uid: 1000}, []byte("user.x"), &dfsv1.LockSpec{Owner: 1, Exclusive: true}
	mode := uint32(0o777)
	for call, err := range map[string]error{
		"GetXattr":    second(m.GetXattr(t.Context(), &dfsv1.GetXattrRequest{Caller: who, Ref: at(file), Name: name})),
		"ListXattr":   second(m.ListXattr(t.Context(), &dfsv1.ListXattrRequest{Caller: who, Ref: at(file)})),
		"SetXattr":    second(m.SetXattr(t.Context(), &dfsv1.SetXattrRequest{Header: header(), Ref: at(file), Name: name})),
		"RemoveXattr": second(m.RemoveXattr(t.Context(), &dfsv1.RemoveXattrRequest{Header: header(), Ref: at(file), Name: name})),
		"SetAttr":     second(m.SetAttr(t.Context(), &dfsv1.SetAttrRequest{Header: header(), Ref: at(file), Mode: &mode})),
		"Create":      second(m.Create(t.Context(), &dfsv1.CreateRequest{Header: header(), Parent: at(dir), Name: []byte("new"), Mode: 0o100666})),
		"Remove":      second(m.Remove(t.Context(), &dfsv1.RemoveRequest{Header: header(), Parent: at(dir), Name: []byte("f")})),
		"Rename":      second(m.Rename(t.Context(), &dfsv1.RenameRequest{Header: header(), OldParent: at(dir), OldName: []byte("f"), NewParent: &dfsv1.Ref{}, NewName: []byte("f")})),
		"a rename with a length": second(m.CommitLength(t.Context(), &dfsv1.CommitLengthRequest{
			Header: header(), Inode: file, Rename: &dfsv1.RenameRequest{OldParent: at(dir), OldName: []byte("f"), NewParent: &dfsv1.Ref{}, NewName: []byte("f")},
		})),
		"AwaitLock": second(m.AwaitLock(t.Context(), &dfsv1.AwaitLockRequest{Session: session, Inode: file, Lock: lock, Wait: 1})),
		"GetLock":   second(m.GetLock(t.Context(), &dfsv1.GetLockRequest{Session: session, Inode: file, Lock: lock})),
		"Fsck": func() error {
			stream, err := m.Fsck(t.Context(), &dfsv1.FsckRequest{Caller: who, Ref: at(dir)})
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		}(),
	} {
		if !errors.Is(err, dfserr.ErrStaleInode) {
			t.Errorf("%s by number: %v", call, err)
		}
	}
	if got, err := g.root.ReadFile(t.Context(), "/closed/open/f"); err != nil || string(got) != "everybody could read it" {
		t.Errorf("afterwards: %q, %v", got, err)
	}
}

func second[R any](_ R, err error) error { return err }

// writeTo sends one mutation without a permit, and returns what the chunkserver says.
func writeTo(t *testing.T, c dfsv1.ChunkClient, chunk, version uint64) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	stream, err := c.Write(ctx)
	if err != nil {
		return err
	}
	data := []byte("spy")
	_ = stream.Send(&dfsv1.WriteFrame{Header: &dfsv1.WriteHeader{
		Tag: 1, Chunk: chunk, Version: version, Kind: dfsv1.MutationKind_WRITE, Length: int64(len(data)), Writer: 1, Request: 1, Crcs: []uint32{dfs.CRC(data)},
	}, Data: data}) // Recv returns the cause
	ack, err := stream.Recv()
	if err != nil {
		return err
	}
	return dfserr.FromReason(ack.GetErrorReason(), ack.GetErrorText())
}

// TestStolenChunkserver checks that a chunkserver's certificate gives no access to chunks of which
// it has no replica.
func TestStolenChunkserver(t *testing.T) {
	g := newGuarded(t)
	asAnn := g.as("ws1", auth.AllButRoot(), ann, false)
	big := bytes.Repeat([]byte("ann's "), 100_000)
	g.must(asAnn.WriteFile(t.Context(), "/f", big, 0o600))
	g.must(asAnn.SetReplication(t.Context(), "/f", 2))
	var chunk client.ChunkInfo
	for chunk.Replicas = nil; len(chunk.Replicas) != 2; {
		chunks, err := asAnn.Admin().Chunks(t.Context(), "/f")
		g.must(err)
		chunk = chunks[0]
		time.Sleep(10 * time.Millisecond)
	}
	stolen := 0
	for slices.ContainsFunc(chunk.Replicas, func(r client.ReplicaInfo) bool { return r.Server == dfs.ServerID(stolen+1) }) {
		stolen++
	}
	member, err := g.admit(auth.Chunkserver, dfs.ServerID(stolen+1).String(), auth.Users{})
	g.must(err)
	pool := rpc.NewPool(nil, member.Dial())
	t.Cleanup(pool.Close)

	cc, err := pool.Get(g.Masters()[0])
	g.must(err)
	m, id, version := dfsv1.NewMasterClient(cc), uint64(chunk.Chunk), uint64(chunk.Version)
	told, err := m.ReportFailure(t.Context(), &dfsv1.ReportFailureRequest{Chunk: id, Version: version, Server: uint64(chunk.Replicas[0].Server), Reporter: uint64(stolen + 1), Reason: "a lie"})
	g.must(err)
	if c := told.GetConfig(); c.GetVersion() != version || len(c.GetSeed()) > 0 || len(c.GetReplicas()[0].GetPermit()) > 0 {
		t.Errorf("the master believes a lie about a chunk, or tells more than where it is: %v", c)
	}
	for _, reporter := range []uint64{0, uint64(chunk.Replicas[0].Server)} {
		if _, err := m.ReportFailure(t.Context(), &dfsv1.ReportFailureRequest{Chunk: id, Reporter: reporter}); err == nil {
			t.Errorf("it reports as %d", reporter)
		}
	}
	if _, err := dfsv1.NewClusterClient(cc).AcquireLease(t.Context(), &dfsv1.AcquireLeaseRequest{Server: uint64(stolen + 1), Chunk: id}); !errors.Is(err, dfserr.ErrNotPrimary) {
		t.Errorf("a lease: %v", err)
	}

	forged := told.GetConfig()
	forged.Version += 1000
	forged.Replicas = append([]*dfsv1.ServerAddr{{Server: uint64(stolen + 1), Addr: "127.0.0.1:1"}}, forged.GetReplicas()...)
	for _, r := range chunk.Replicas {
		cc, err := pool.GetServer(r.Addr, r.Server)
		g.must(err)
		c := dfsv1.NewChunkClient(cc)
		read, err := c.Read(t.Context(), &dfsv1.ReadRequest{Chunk: id, Version: version, Length: 100})
		g.must(err)
		_, readErr := read.Recv()
		fetch, err := c.FetchLog(t.Context(), &dfsv1.FetchLogRequest{Chunk: id, Version: version, Whole: true})
		g.must(err)
		_, fetchErr := fetch.Recv()
		_, statErr := c.Stat(t.Context(), &dfsv1.ChunkStatRequest{Chunk: id})
		_, commitErr := c.Committed(t.Context(), &dfsv1.CommittedRequest{Chunk: id, Version: version, Unprepared: uint64(stolen + 1)})
		_, prepareErr := c.Prepare(t.Context(), &dfsv1.PrepareRequest{Config: forged, Primary: uint64(stolen + 1), Activation: 1})
		_, catchErr := c.CatchUp(t.Context(), &dfsv1.CatchUpRequest{Config: forged, Source: uint64(stolen + 1), Whole: true, Activation: 1})
		_, writeErr := c.Sync(t.Context(), &dfsv1.SyncRequest{Chunk: id, Version: version})
		_, confirmErr := c.ConfirmSync(t.Context(), &dfsv1.ConfirmSyncRequest{Config: forged})
		_, headersErr := c.ReadHeaders(t.Context(), &dfsv1.ReadHeadersRequest{Chunk: id, LastSeq: 1})
		for name, err := range map[string]error{
			"ConfirmSync": confirmErr, "ReadHeaders": headersErr,
			"Read": readErr, "FetchLog": fetchErr, "Stat": statErr, "Committed": commitErr, "Prepare": prepareErr, "CatchUp": catchErr, "Sync": writeErr,
		} {
			if !errors.Is(err, dfserr.ErrNoPermit) && !errors.Is(err, dfserr.ErrNoAccess) && !errors.Is(err, dfserr.ErrNotPrimary) {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	if got, err := asAnn.ReadFile(t.Context(), "/f"); err != nil || !bytes.Equal(got, big) {
		t.Errorf("afterwards the file has %d bytes, %v", len(got), err)
	}
}

// TestStolenChunkserverElse: a chunkserver reports for no other, and forwards no write to a chunk
// of which it has no replica.
func TestStolenChunkserverElse(t *testing.T) {
	g := newGuarded(t)
	big := bytes.Repeat([]byte("root's "), 20_000)
	g.must(g.root.WriteFile(t.Context(), "/f", big, 0o600))
	g.must(g.root.SetReplication(t.Context(), "/f", 2))
	var chunk client.ChunkInfo
	eventually(t, time.Minute, "two replicas", func() bool {
		chunks, err := g.root.Admin().Chunks(t.Context(), "/f")
		g.must(err)
		chunk = chunks[0]
		return len(chunk.Replicas) == 2
	})
	own := client.ServerID(6) // the sum of all
	for _, r := range chunk.Replicas {
		own -= r.Server
	}
	member, err := g.admit(auth.Chunkserver, own.String(), auth.Users{})
	g.must(err)
	pool := rpc.NewPool(nil, member.Dial())
	t.Cleanup(pool.Close)
	cc, err := pool.Get(g.Masters()[0])
	g.must(err)
	m, other := dfsv1.NewClusterClient(cc), chunk.Replicas[0].Server
	if _, err := m.Ping(t.Context(), &dfsv1.PingRequest{Server: uint64(other)}); !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("Ping for another: %v", err)
	}
	if _, err := m.ReportListing(t.Context(), &dfsv1.ReportListingRequest{Server: uint64(other)}); !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("ReportListing for another: %v", err)
	}
	if _, err := m.ReplicaCopied(t.Context(), &dfsv1.ReplicaCopiedRequest{Server: uint64(other), Chunk: uint64(chunk.Chunk), Version: uint64(chunk.Version), Error: "x"}); !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("ReplicaCopied for another: %v", err)
	}
	report, err := m.ReportChunks(t.Context())
	g.must(err)
	_ = report.Send(&dfsv1.ChunkReport{Server: uint64(other)}) // CloseAndRecv returns the cause
	if _, err := report.CloseAndRecv(); !errors.Is(err, dfserr.ErrNoAccess) {
		t.Errorf("ReportChunks for another: %v", err)
	}
	for _, r := range chunk.Replicas {
		cc, err := pool.GetServer(r.Addr, r.Server)
		g.must(err)
		stream, err := dfsv1.NewChunkClient(cc).Forward(t.Context())
		g.must(err)
		data := []byte("not root's")
		g.must(stream.Send(&dfsv1.ForwardFrame{Header: &dfsv1.ForwardHeader{
			Chunk: uint64(chunk.Chunk), Version: uint64(chunk.Version), Seq: 1000, Kind: dfsv1.MutationKind_WRITE, Length: int64(len(data)), Writer: 1, Request: 1, Crcs: []uint32{dfs.CRC(data)}, Activation: 1,
		}, Data: data}))
		ack, err := stream.Recv()
		if err == nil {
			err = dfserr.FromReason(ack.GetErrorReason(), ack.GetErrorText())
		}
		if err == nil {
			t.Errorf("Forward is taken by %s", r.Addr)
		}
		t.Logf("Forward: %v", err)
	}
	if got, err := g.root.ReadFile(t.Context(), "/f"); err != nil || !bytes.Equal(got, big) {
		t.Errorf("afterwards the file has %d bytes, %v", len(got), err)
	}
}

// TestExpelledAtOnce: chunkservers refuse an expelled client's reads soon after 'dfs admin expel'
// returns, because they learn of it with their next heartbeats.
func TestExpelledAtOnce(t *testing.T) {
	inMemory(t, Config{Certificates: true}, func(ctx context.Context, t *testing.T, cl *Cluster) {
		boss := asRoot(ctx, t, cl)
		defer boss.Close()
		ws1, leave := newSingle(ctx, t, cl, "ws1")
		defer leave()
		ws1.must(boss.WriteFile(ctx, "/f", make([]byte, 100_000), 0o644))
		opened, err := ws1.master.Open(ctx, &dfsv1.OpenRequest{Caller: &dfsv1.Caller{Uid: ann.UID}, Ref: &dfsv1.Ref{Path: []byte("f")}, Read: true})
		ws1.must(err)
		k := opened.GetChunks()[0]
		r := k.GetReplicas()[0]
		read := func() error {
			server, err := ws1.pool.GetServer(r.GetAddr(), client.ServerID(r.GetServer()))
			if err != nil {
				return err
			}
			stream, err := dfsv1.NewChunkClient(server).Read(ctx, &dfsv1.ReadRequest{Chunk: k.GetChunk(), Version: k.GetVersion(), Length: 100, Permit: r.GetPermit()})
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		}
		ws1.must(read())
		ws1.must(boss.Admin().RevokeMember(ctx, "client", "ws1"))
		eventually(t, 5*time.Second, "the client reads no more from a chunkserver", func() bool { return errors.Is(read(), dfserr.ErrNoAccess) })
	})
}

// TestRangeMeansItsUsers: a machine that may act for users 1000-1999 cannot access what none of
// them can, whatever groups it claims for them, by path or by claiming an open file.
func TestRangeMeansItsUsers(t *testing.T) {
	g := newGuarded(t)
	big := bytes.Repeat([]byte("the director's\n"), 10_000)
	g.must(g.root.Mkdir(t.Context(), "/home", 0o755))
	g.must(g.root.Mkdir(t.Context(), "/home/director", 0o770)) // with a private group, as on most systems
	g.must(g.root.WriteFile(t.Context(), "/home/director/letter", big, 0o660))
	g.must(g.root.WriteFile(t.Context(), "/home/letter", big, 0o660))
	for _, path := range []string{"/home/director", "/home/director/letter", "/home/letter"} {
		g.must(g.root.Chown(t.Context(), path, 5000, 5000))
	}
	some := auth.Users{First: 1000, Last: 1999}
	lab := g.as("lab", some, client.Caller{UID: 1000, GID: 1000, Groups: []uint32{5000}}, false)
	if got, err := lab.ReadFile(t.Context(), "/home/director/letter"); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("a machine for users 1000-1999 reads %d bytes of a file of user 5000's and his group's: %v", len(got), err)
	}
	if err := lab.WriteFile(t.Context(), "/home/director/letter", []byte("changed"), 0o660); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("and writes to it: %v", err)
	}

	for _, c := range []struct {
		name   string
		within []auth.Range
		want   error
	}{{"lab2", nil, dfserr.ErrPermission}, {"lab3", []auth.Range{{First: 5000, Last: 5000}}, nil}} {
		some.Within = c.within
		_, m, session := g.rawFor(c.name, some)
		who := &dfsv1.Caller{Uid: 1000, Gid: 1000, Groups: []uint32{5000}}
		file, err := m.GetAttr(t.Context(), &dfsv1.GetAttrRequest{Caller: who, Ref: &dfsv1.Ref{Path: []byte("home/letter")}})
		g.must(err)
		_, err = m.GetChunks(t.Context(), &dfsv1.GetChunksRequest{
			Session: session, Caller: who, Inode: file.GetAttr().GetInode(), Permit: file.GetAttr().GetPermit(), Count: 1, ForWrite: true,
		})
		if !errors.Is(err, c.want) {
			t.Errorf("%s says that it has the file open: %v, want %v", c.name, err, c.want)
		}
	}
}

// TestLoginAgain: changing a machine's limits with a new token and 'dfs login' does not disrupt its
// programs. They continue at once, with their open files and locks.
func TestLoginAgain(t *testing.T) {
	suite.Long(t)
	g := newGuarded(t)
	admin, err := g.Login(auth.Admin, "boss", auth.Users{})
	g.must(err)
	boss, err := client.Dial(t.Context(), client.Config{Masters: g.Masters(), LoginDir: admin, Caller: &client.Caller{}})
	g.must(err)
	t.Cleanup(func() { boss.Close() })
	dir := t.TempDir()
	login := func(users client.Users) {
		text, err := boss.Admin().CreateJoinToken(t.Context(), client.TokenOptions{Role: string(auth.Client), Name: "ws1", Life: time.Hour, Joins: 1, Users: &users})
		g.must(err)
		token, err := auth.ParseToken(text)
		g.must(err)
		m, err := join.Join(t.Context(), nil, g.Masters(), token, "")
		g.must(err)
		g.must(m.Save(join.FileIn(dir, m)))
	}
	login(client.Users{First: 1000, Last: 1999})
	big := bytes.Repeat([]byte("ann's "), 20_000)
	for _, caches := range []bool{false, true} {
		name := fmt.Sprint("/caches-", caches)
		c, err := client.Dial(t.Context(), client.Config{Masters: g.Masters(), LoginDir: dir, Caller: &ann, CacheNames: caches, NoLocalReads: true})
		g.must(err)
		t.Cleanup(func() { c.Close() })
		g.must(c.WriteFile(t.Context(), name, big, 0o600))
		f, err := c.OpenFile(t.Context(), name, os.O_RDWR, 0)
		g.must(err)
		login(client.Users{First: 1000, Last: 2999})
		if _, err := f.WriteAt(big, int64(len(big))); err != nil {
			t.Errorf("caches %v: a file that was open is written: %v", caches, err)
		}
		if err := errors.Join(f.Sync(t.Context()), f.Close()); err != nil {
			t.Errorf("caches %v: and closed: %v", caches, err)
		}
		if got, err := c.ReadFile(t.Context(), name); err != nil || len(got) != 2*len(big) {
			t.Errorf("caches %v: it has %d bytes, %v", caches, len(got), err)
		}
		if err := c.WriteFile(t.Context(), name+"-new", big, 0o600); err != nil {
			t.Errorf("caches %v: another file: %v", caches, err)
		}
	}
}

// TestReadOnlyClient: a read-only machine can change nothing at the master or at chunkservers, and
// gets a clear error. It reads, opens and locks as on a read-only NFS export.
func TestReadOnlyClient(t *testing.T) {
	g := newGuarded(t)
	big := bytes.Repeat([]byte("everybody's "), 20_000)
	g.must(g.root.WriteFile(t.Context(), "/f", big, 0o666))
	g.must(g.root.Chmod(t.Context(), "/f", 0o666))
	for name, users := range map[string]auth.Users{"ws1": auth.AllButRoot(), "backup": {}} {
		users.ReadOnly = true
		who := ann
		if users.Everybody() {
			who = client.Caller{}
		}
		c := g.as(name, users, who, true)
		if got, err := c.ReadFile(t.Context(), "/f"); err != nil || !bytes.Equal(got, big) {
			t.Errorf("%s reads %d bytes, %v", name, len(got), err)
		}
		for what, err := range map[string]error{
			"write": c.WriteFile(t.Context(), "/f", big, 0o666), "make": c.WriteFile(t.Context(), "/new", nil, 0o666), "mkdir": c.Mkdir(t.Context(), "/d", 0o777),
			"remove": c.Remove(t.Context(), "/f"), "rename": c.Rename(t.Context(), "/f", "/g"), "chmod": c.Chmod(t.Context(), "/f", 0o600), "truncate": c.Truncate(t.Context(), "/f", 0),
		} {
			if !errors.Is(err, syscall.EROFS) || !strings.Contains(err.Error(), "has read-only access") {
				t.Errorf("%s, %s: %v", name, what, err)
			}
		}
		f, err := c.Open(t.Context(), "/f")
		g.must(err)
		g.must(f.Close())
	}

	// With the permits that it gets it reads from chunkservers, and does not write.
	pool, m, session := g.rawFor("spy", auth.Users{ReadOnly: true})
	opened, err := m.Open(t.Context(), &dfsv1.OpenRequest{Caller: &dfsv1.Caller{}, Ref: &dfsv1.Ref{Path: []byte("f")}, Read: true, Session: session})
	g.must(err)
	for exclusive, want := range map[bool]error{false: nil, true: syscall.EBADF} {
		_, err := m.Lock(t.Context(), &dfsv1.LockRequest{
			Header: &dfsv1.MutationHeader{Session: session, Seq: 1, Caller: &dfsv1.Caller{}}, Inode: opened.GetAttr().GetInode(), Permit: opened.GetAttr().GetPermit(),
			Lock: &dfsv1.LockSpec{Owner: 1, Exclusive: exclusive},
		})
		if !errors.Is(err, want) {
			t.Errorf("a lock, exclusive: %v: %v", exclusive, err)
		}
	}
	k := opened.GetChunks()[0]
	r := k.GetReplicas()[0]
	server, err := pool.GetServer(r.GetAddr(), client.ServerID(r.GetServer()))
	g.must(err)
	stream, err := dfsv1.NewChunkClient(server).Write(t.Context())
	g.must(err)
	data := []byte("spoilt")
	g.must(stream.Send(&dfsv1.WriteFrame{Header: &dfsv1.WriteHeader{
		Chunk: k.GetChunk(), Version: k.GetVersion(), Kind: dfsv1.MutationKind_WRITE, Length: int64(len(data)), Writer: 1, Request: 1, Crcs: []uint32{dfs.CRC(data)}, Permit: r.GetPermit(),
	}, Data: data}))
	ack, err := stream.Recv()
	if err == nil {
		err = dfserr.FromReason(ack.GetErrorReason(), ack.GetErrorText())
	}
	if !errors.Is(err, dfserr.ErrNoPermit) {
		t.Errorf("a chunkserver is written to: %v", err)
	}
}
