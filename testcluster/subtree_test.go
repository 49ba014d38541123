package testcluster

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// TestSubtreeLimit tests a machine that may act for root but is confined to /home/own. The cases
// share a cluster.
func TestSubtreeLimit(t *testing.T) {
	g := newGuarded(t)
	ctx := t.Context()
	for _, dir := range []string{"/home/own/left", "/home/other", "/etc"} {
		g.must(g.root.MkdirAll(ctx, dir, 0o777))
	}
	g.must(g.root.WriteFile(ctx, "/home/secret", pattern(100_000, 1), 0o666))
	g.must(g.root.Symlink(ctx, "../secret", "/home/own/out"))
	t.Run("every method", func(t *testing.T) { testEveryMethodWithin(&guarded{g.Cluster, t, g.root}) })
	t.Run("programs", func(t *testing.T) { testProgramsWithin(&guarded{g.Cluster, t, g.root}) })
	t.Run("by its own wish", func(t *testing.T) { testRequestedLimit(&guarded{g.Cluster, t, g.root}) })
}

func pathRef(path string) *dfsv1.Ref { return &dfsv1.Ref{Path: []byte(path)} }

// testEveryMethodWithin calls each master method on something outside the subtree. The machine used
// to be confined to /home, and still has the session and the permits from then.
func testEveryMethodWithin(g *guarded) {
	t, ctx, root := g.t, g.t.Context(), &dfsv1.Caller{}
	_, m, former := g.rawFor("ws1", auth.Users{First: 1, Last: 9999, Path: "/home"}) // Login counts no admissions: its users tell them apart
	find := func(path string) *dfsv1.Ref {
		r, err := m.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: root, Ref: pathRef(path)})
		g.must(err)
		return &dfsv1.Ref{Inode: r.GetAttr().GetInode(), Permit: r.GetAttr().GetPermit()}
	}
	secret := find("home/secret")
	chunks, err := m.GetChunks(ctx, &dfsv1.GetChunksRequest{Inode: secret.Inode, Permit: secret.Permit, Count: 1})
	g.must(err)
	chunk := chunks.GetChunks()[0]

	pool, m, session := g.rawFor("ws1", auth.Users{Path: "/home/own"})
	home, own, left := find("home"), find("home/own"), find("home/own/left")
	g.must(g.root.Rename(ctx, "/home/own/left", "/home/left"))
	seq := uint64(0)
	h := func() *dfsv1.MutationHeader {
		seq++
		return &dfsv1.MutationHeader{Session: session, Seq: seq, Caller: &dfsv1.Caller{Within: []byte("/home")}}
	}
	is := func(got, want error) {
		t.Helper()
		if !errors.Is(got, want) {
			t.Errorf("%v, want %v", got, want)
		}
	}
	outside := func(_ any, err error) { t.Helper(); is(err, dfserr.ErrOutside) }
	untold := func(_ any, err error) { t.Helper(); is(err, dfserr.ErrStaleInode) }
	attrs := func(path string) *client.Attr {
		info, err := g.root.Stat(ctx, path)
		g.must(err)
		return info.Sys().(*client.Attr)
	}
	out, x, lock, mode := pathRef("home/own/out"), []byte("user.x"), &dfsv1.LockSpec{Exclusive: true}, uint32(0)

	rows := map[string]func(){
		"CloseSession": func() {
			is(second(m.CloseSession(ctx, &dfsv1.CloseSessionRequest{Session: former})), dfserr.ErrUnknownSession)
		},
		"Close": func() {
			is(second(m.Close(ctx, &dfsv1.CloseRequest{Session: former, Inode: secret.Inode})), dfserr.ErrUnknownSession)
		},
		"KeepAlive": func() { // announcing a handle does not keep the file from being freed
			g.must(g.root.WriteFile(ctx, "/home/gone", nil, 0o666))
			gone := attrs("/home/gone").Inode
			stream, err := m.KeepAlive(ctx)
			g.must(err)
			g.must(stream.Send(&dfsv1.KeepAliveRequest{Session: session, OpenInodes: []uint64{uint64(gone)}}))
			g.must(second(stream.Recv()))
			g.must(g.root.Remove(ctx, "/home/gone"))
			for end := time.Now().Add(30 * time.Second); second(g.root.Inodes().GetAttr(ctx, gone)) == nil; time.Sleep(10 * time.Millisecond) {
				if time.Now().After(end) {
					t.Fatal("a file outside is kept by its number")
				}
			}
		},
		"GetAttr": func() {
			for _, ref := range []*dfsv1.Ref{out, pathRef("etc"), pathRef("absent"), left} {
				outside(m.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: root, Ref: ref}))
			}
			outside(m.GetAttr(ctx, &dfsv1.GetAttrRequest{Ref: pathRef("etc")}))
			outside(m.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{Within: []byte("/etc")}, Ref: pathRef("etc")}))
			untold(m.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: root, Ref: secret}))
		},
		"ReadDir": func() {
			outside(m.ReadDir(ctx, &dfsv1.ReadDirRequest{Caller: root, Ref: left}))
			for _, c := range []struct {
				ref         *dfsv1.Ref
				after, want string
			}{{nil, "", "home"}, {home, "", "own"}, {home, "own", ""}} {
				r, err := m.ReadDir(ctx, &dfsv1.ReadDirRequest{Caller: root, Ref: c.ref, After: []byte(c.after)})
				if e := r.GetEntries(); err != nil || string(e.GetNames()) != c.want || !r.GetEnd() || r.GetDir().GetNlink() != 3 || slices.Max(append(e.GetNlink(), 0)) > 3 {
					t.Errorf("listed: %v, %v, want %q", r, err, c.want)
				}
			}
		},
		"GetXattr":  func() { outside(m.GetXattr(ctx, &dfsv1.GetXattrRequest{Caller: root, Ref: out, Name: x})) },
		"ListXattr": func() { outside(m.ListXattr(ctx, &dfsv1.ListXattrRequest{Caller: root, Ref: out})) },
		"Watch":     func() { outside(m.Watch(ctx, &dfsv1.WatchRequest{Caller: root, Ref: home})) },
		"Create": func() {
			outside(m.Create(ctx, &dfsv1.CreateRequest{Header: h(), Parent: own, Name: []byte("out"), Truncate: true}))
			outside(m.Create(ctx, &dfsv1.CreateRequest{Header: h(), Parent: home, Unnamed: true, Open: true}))
			r := &dfsv1.CreateRequest{Header: h(), Parent: pathRef("home/own"), Name: []byte("d"), Mode: 0o040755}
			r.Header.Names, r.Header.Covers = true, []uint64{secret.Inode, home.Inode, own.Inode}
			made, err := m.Create(ctx, r)
			if c := made.GetChanged(); err != nil || made.GetNames() != 0 || len(c) != 1 || c[0].GetInode() != own.Inode {
				t.Errorf("made: %v, %v, want no right, and the attributes of its own directory alone", made, err)
			}
		},
		"Remove": func() {
			outside(m.Remove(ctx, &dfsv1.RemoveRequest{Header: h(), Parent: home, Name: []byte("own"), What: dfsv1.RemoveRequest_TREE}))
		},
		"Rename": func() {
			outside(m.Rename(ctx, &dfsv1.RenameRequest{Header: h(), OldParent: own, OldName: []byte("out"), NewParent: left, NewName: x}))
		},
		"Link": func() {
			outside(m.Link(ctx, &dfsv1.LinkRequest{Header: h(), Target: out, Parent: own, Name: x}))
			untold(m.Link(ctx, &dfsv1.LinkRequest{Header: h(), Target: secret, Parent: own, Name: x}))
		},
		"SetAttr": func() { outside(m.SetAttr(ctx, &dfsv1.SetAttrRequest{Header: h(), Ref: home, Mode: &mode})) },
		"Truncate": func() {
			outside(m.Truncate(ctx, &dfsv1.TruncateRequest{Header: h(), Ref: out}))
			untold(m.Truncate(ctx, &dfsv1.TruncateRequest{Header: h(), Ref: own, HandleInode: secret.Inode}))
		},
		"SetXattr":    func() { outside(m.SetXattr(ctx, &dfsv1.SetXattrRequest{Header: h(), Ref: home, Name: x})) },
		"RemoveXattr": func() { outside(m.RemoveXattr(ctx, &dfsv1.RemoveXattrRequest{Header: h(), Name: x})) },
		"Batch": func() {
			outside(m.Batch(ctx, &dfsv1.BatchRequest{Header: h(), Conditions: []*dfsv1.Condition{{Kind: dfsv1.Condition_ABSENT, Ref: pathRef("absent")}}}))
			outside(m.Batch(ctx, &dfsv1.BatchRequest{Header: h(), Changes: []*dfsv1.BatchChange{
				{Change: &dfsv1.BatchChange_Remove{Remove: &dfsv1.RemoveRequest{Header: h(), Parent: home, Name: []byte("secret")}}},
			}}))
		},
		"ChangeNames": func() {
			outside(m.ChangeNames(ctx, &dfsv1.ChangeNamesRequest{Header: h(), Reserve: true}))
			is(second(m.ChangeNames(ctx, &dfsv1.ChangeNamesRequest{Header: h(), Intents: true})), dfserr.ErrInvalid)
		},
		"Accessed": func() {
			for path, ref := range map[string]*dfsv1.Ref{"/home/secret": secret, "/home": home, "/home/own": own} {
				before := attrs(path).Atime
				g.must(second(m.Accessed(ctx, &dfsv1.AccessedRequest{Accesses: []*dfsv1.Access{{Inode: ref.Inode, Permit: ref.Permit, AtNs: time.Now().UnixNano()}}})))
				if same := attrs(path).Atime.Equal(before); same == (ref == own) {
					t.Errorf("the access time of %s stays: %v", path, same)
				}
			}
		},
		"Open": func() {
			outside(m.Open(ctx, &dfsv1.OpenRequest{Caller: root, Ref: out, Read: true}))
			untold(m.Open(ctx, &dfsv1.OpenRequest{Caller: root, Ref: secret}))
			if r, err := m.Open(ctx, &dfsv1.OpenRequest{Caller: root, Session: session, Ref: pathRef("/"), Read: true}); err != nil || r.GetAttr().GetNlink() != 3 {
				t.Errorf("the root is opened with %d links, %v: it tells what is beside the way down", r.GetAttr().GetNlink(), err)
			}
			is(second(m.Create(ctx, &dfsv1.CreateRequest{Header: h(), Parent: pathRef("/"), Name: []byte("home"), Mode: 0o40755, MakeParents: true, Open: true})), dfserr.ErrInvalid)
		},
		"WriteInline": func() {
			untold(m.WriteInline(ctx, &dfsv1.WriteInlineRequest{Header: h(), Inode: secret.Inode, Permit: secret.Permit}))
		},
		"GetChunks": func() { untold(m.GetChunks(ctx, &dfsv1.GetChunksRequest{Inode: secret.Inode, Permit: secret.Permit})) },
		"AddChunk": func() {
			untold(m.AddChunk(ctx, &dfsv1.AddChunkRequest{Header: h(), Inode: secret.Inode, Permit: secret.Permit}))
		},
		"CommitLength": func() {
			untold(m.CommitLength(ctx, &dfsv1.CommitLengthRequest{Header: h(), Inode: secret.Inode, Permit: secret.Permit}))
			f, err := m.Create(ctx, &dfsv1.CreateRequest{Header: h(), Parent: own, Name: []byte("f")})
			g.must(err)
			outside(m.CommitLength(ctx, &dfsv1.CommitLengthRequest{
				Header: h(), Inode: f.GetAttr().GetInode(), Permit: f.GetAttr().GetPermit(), Rename: &dfsv1.RenameRequest{OldParent: own, OldName: []byte("f"), NewParent: home, NewName: x},
			}))
		},
		"ReportFailure": func() {
			r := chunk.GetReplicas()[0]
			is(second(m.ReportFailure(ctx, &dfsv1.ReportFailureRequest{Chunk: chunk.GetChunk(), Server: r.GetServer(), Permit: r.GetPermit()})), dfserr.ErrNoPermit)
		},
		"Lock": func() {
			outside(m.Lock(ctx, &dfsv1.LockRequest{Header: h(), Inode: uint64(dfs.RootInode), Lock: lock}))
			untold(m.Lock(ctx, &dfsv1.LockRequest{Header: h(), Inode: secret.Inode, Permit: secret.Permit, Lock: lock}))
			g.must(second(m.Lock(ctx, &dfsv1.LockRequest{Header: h(), Inode: own.Inode, Permit: own.Permit, Lock: lock})))
		},
		"AwaitLock": func() {
			outside(m.AwaitLock(ctx, &dfsv1.AwaitLockRequest{Session: session, Inode: home.Inode, Permit: home.Permit, Lock: lock, Wait: 1}))
		},
		"GetLock": func() {
			outside(m.GetLock(ctx, &dfsv1.GetLockRequest{Session: session, Inode: left.Inode, Permit: left.Permit, Lock: lock}))
		},
		"Fsck": func() {
			stream, err := m.Fsck(ctx, &dfsv1.FsckRequest{Caller: root})
			g.must(err)
			r, err := stream.Recv()
			if sums := r.GetTotals(); err != nil || sums.GetSymlinks() != 1 || sums.GetBytes() != 0 {
				t.Errorf("checked: %v, %v, want its link, and not the file outside", r, err)
			}
		},
	}
	for _, aboutNoFile := range []string{"OpenSession", "StatFs", "ClusterReport", "ListMasters", "MakeKey", "ListKeys", "RemoveKey"} {
		rows[aboutNoFile] = func() {}
	}
	cc, err := pool.Get(g.Masters()[0])
	g.must(err)
	// The machine's own keys are confined to its subtree, and it cannot access those of other
	// machines.
	newKey := func(by dfsv1.MasterClient, path string) (*dfsv1.KeyInfo, error) {
		seq++
		r, err := by.MakeKey(ctx, &dfsv1.MakeKeyRequest{Caller: &dfsv1.Caller{}, Nonce: pattern(32, seq), Path: []byte(path), LifeMs: 3_600_000})
		return r.GetKey(), err
	}
	_, elsewhere, _ := g.rawFor("wide", auth.Users{})
	wide, err := newKey(elsewhere, "/etc")
	g.must(err)
	rows["MakeKey"] = func() {
		for _, path := range []string{"", "/home", "/etc"} {
			if k, err := newKey(m, path); err == nil && string(k.GetPath()) != "/home/own" || err != nil && path == "" {
				t.Errorf("a key for %q: %v, %v", path, k, err)
			}
		}
	}
	rows["ListKeys"] = func() {
		r, err := m.ListKeys(ctx, &dfsv1.ListKeysRequest{Caller: root})
		if err != nil || slices.ContainsFunc(r.GetKeys(), func(k *dfsv1.KeyInfo) bool { return k.GetId() == wide.GetId() }) {
			t.Errorf("keys: %v, %v", r, err)
		}
	}
	rows["RemoveKey"] = func() {
		is(second(m.RemoveKey(ctx, &dfsv1.RemoveKeyRequest{Caller: root, Id: wide.GetId()})), dfserr.ErrNotExist)
	}
	rows["Witness"] = func() { outside(m.Witness(ctx, &dfsv1.WitnessRequest{})) }
	rows["StoreContent"] = func() { outside(m.StoreContent(ctx, &dfsv1.StoreContentRequest{})) }
	rows["Summary"] = func() { outside(m.Summary(ctx, &dfsv1.SummaryRequest{Caller: root, Ref: left})) }
	rows["ListMirrors"] = func() { outside(m.ListMirrors(ctx, &dfsv1.ListMirrorsRequest{Caller: root, Ref: home})) }
	rows["ListClients"] = func() { is(second(m.ListClients(ctx, &dfsv1.ListClientsRequest{Caller: root})), dfserr.ErrPermission) }
	rows["ListOpenFiles"] = func() {
		is(second(m.ListOpenFiles(ctx, &dfsv1.ListOpenFilesRequest{Caller: root, Ref: home})), dfserr.ErrPermission)
	}
	clauses := []*dfsv1.ExpiryClause{{AgeNs: int64(time.Hour)}}
	rows["SetExpiry"] = func() {
		outside(m.SetExpiry(ctx, &dfsv1.SetExpiryRequest{Header: h(), Ref: home, Clauses: clauses, Home: []byte("root")}))
	}
	rows["PlanExpiry"] = func() {
		outside(m.PlanExpiry(ctx, &dfsv1.PlanExpiryRequest{Caller: root, Ref: home, Clauses: clauses}))
	}
	rows["ListExpiry"] = func() {
		g.must(g.root.Admin().SetExpiry(ctx, "/home", []client.ExpiryClause{{Age: time.Hour}}, client.ExpiryOptions{TrashUser: "root"}))
		defer func() { g.must(g.root.Admin().RemoveExpiry(ctx, "/home")) }()
		outside(m.ListExpiry(ctx, &dfsv1.ListExpiryRequest{Caller: root, Ref: home}))
		if r, err := m.ListExpiry(ctx, &dfsv1.ListExpiryRequest{Caller: root}); err != nil || len(r.GetRules()) > 0 {
			t.Errorf("the rules of other directories: %v, %v", r, err)
		}
	}
	rows["GetPolicy"] = func() { outside(m.GetPolicy(ctx, &dfsv1.GetPolicyRequest{Caller: root, Ref: left})) }
	addSnapshotRows(g, rows, m, h)
	methods := dfsv1.File_dfs_v1_master_proto.Services().ByName("Master").Methods()
	for i := range methods.Len() {
		name := string(methods.Get(i).Name())
		if row := rows[name]; row != nil {
			row()
			continue
		}
		stream, err := cc.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/dfs.v1.Master/"+name)
		g.must(err)
		if err = stream.SendMsg(&emptypb.Empty{}); err == nil || errors.Is(err, io.EOF) {
			err = stream.RecvMsg(&emptypb.Empty{})
		}
		if !errors.Is(err, dfserr.ErrNoAccess) {
			t.Errorf("%s has no row, and is not for administrators alone: %v", name, err)
		}
	}
}

// testProgramsWithin uses the directory by paths, and by inodes as a mount does.
func testProgramsWithin(g *guarded) {
	t, ctx := g.t, g.t.Context()
	g.must(g.root.Mkdir(ctx, "/home/other/ws2", 0o755))
	c, data := g.as("ws2", auth.Users{Path: "/home/other/ws2"}, client.Caller{}, true), pattern(200_000, 2)
	g.must(c.MkdirAll(ctx, "/home/other/ws2/a/b", 0o755))
	g.must(c.WriteFile(ctx, "/home/other/ws2/a/b/f", data, 0o600))
	if got, err := c.ReadFile(ctx, "/home/other/ws2/a/b/f"); err != nil || !bytes.Equal(got, data) {
		t.Errorf("read %d bytes, %v", len(got), err)
	}
	var seen []string
	g.must(fs.WalkDir(c.FS(ctx), ".", func(_ string, d fs.DirEntry, err error) error {
		if err == nil {
			seen = append(seen, d.Name())
		}
		return err
	}))
	if got := strings.Join(seen[1:], " "); got != "home other ws2 a b f" {
		t.Errorf("a walk comes to %s", got)
	}
	for _, err := range []error{second(c.ReadFile(ctx, "/home/secret")), c.RemoveAll(ctx, "/home"), c.MkdirAll(ctx, "/new/dir", 0o755)} {
		if !errors.Is(err, client.ErrOutside) || !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), `"/home/other/ws2"`) {
			t.Errorf("refused with %v", err)
		}
	}
	tree, dir := c.Inodes(), dfs.RootInode
	for _, name := range []string{"home", "other", "ws2"} {
		a, err := tree.Lookup(ctx, client.Caller{}, dir, []byte(name))
		g.must(err)
		dir = a.Inode
	}
	for _, name := range []string{"x", "y", "z"} { // without a limit, all but the first would use write-back
		f, _, err := tree.CreateFile(ctx, client.Caller{}, dir, []byte(name), 0o600, true, false)
		g.must(err)
		g.must(errors.Join(second(f.WriteAt(data, 0)), f.Close()))
		if got, err := g.root.ReadFile(ctx, "/home/other/ws2/"+name); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%s has %d bytes, %v", name, len(got), err)
		}
	}
}

// testRequestedLimit: a request may specify its own limit, as a gateway's requests do.
func testRequestedLimit(g *guarded) {
	_, m, _ := g.rawFor("door", auth.Users{})
	for within, want := range map[string]error{"": nil, "/": nil, "//etc/": nil, "/home": dfserr.ErrOutside, "etc": dfserr.ErrInvalid} {
		if _, err := m.GetAttr(g.t.Context(), &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{Within: []byte(within)}, Ref: pathRef("etc")}); !errors.Is(err, want) {
			g.t.Errorf("within %q: %v, want %v", within, err, want)
		}
	}
	// Nor does a client without a limit learn of an inode by saying that a change covers it.
	_, m, session := g.raw("ws3")
	info, err := g.root.Stat(g.t.Context(), "/home/secret")
	g.must(err)
	h := &dfsv1.MutationHeader{Session: session, Seq: 1, Covers: []uint64{uint64(info.Sys().(*client.Attr).Inode)}}
	if r, err := m.Create(g.t.Context(), &dfsv1.CreateRequest{Header: h, Name: []byte("made")}); err != nil || len(r.GetChanged()) > 0 {
		g.t.Errorf("told of %v, %v", r.GetChanged(), err)
	}
}
