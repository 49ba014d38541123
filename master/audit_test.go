package master

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/auth"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/join"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// audited returns the lines of an audit log without time and address: user, operation, paths,
// permissions and outcome.
func audited(t *testing.T, file string) (lines []string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		f := map[string]string{}
		for field := range strings.SplitSeq(strings.TrimSuffix(line, "\n"), "\t") {
			key, value, _ := strings.Cut(field, "=")
			f[key] = value
		}
		lines = append(lines, strings.Join([]string{f["ugi"], f["cmd"], f["src"], f["dst"], f["perm"], f["allowed"], f["error"], f["member"]}, " "))
	}
	return lines
}

func compareLines(t *testing.T, got, want []string) {
	t.Helper()
	for i := range max(len(got), len(want)) {
		g, w := "nothing", "nothing"
		if i < len(got) {
			g = got[i]
		}
		if i < len(want) {
			w = want[i]
		}
		if g != w {
			t.Errorf("line %d\n got %s\nwant %s", i+1, g, w)
		}
	}
}

// TestAuditLog makes calls by inode, as mounts do, and by path, as programs do.
func TestAuditLog(t *testing.T) {
	file := filepath.Join(t.TempDir(), "audit.log")
	inBubble(t, func(t *testing.T, w *world) {
		ctx, root, ann := w.ctx(), &dfsv1.Caller{}, &dfsv1.Caller{Uid: 1000, Gid: 100}
		header := func(c *dfsv1.Caller) *dfsv1.MutationHeader {
			h := w.header()
			h.Caller = c
			return h
		}
		ref := func(inode uint64, name string) *dfsv1.Ref {
			return &dfsv1.Ref{Inode: inode, Path: []byte(name), NoFollow: true}
		}
		var want []string
		expect := func(err error, refused bool, line string) {
			t.Helper()
			if (err != nil) != refused {
				t.Errorf("%s: %v", line, err)
			}
			want = append(want, line)
		}
		made, err := w.client.Create(ctx, &dfsv1.CreateRequest{Header: header(root), Parent: inode(1), Name: []byte("d"), Mode: 0o040755})
		expect(err, false, "0 mkdir /d null 0:0:0755 true null null")
		d := made.GetAttr().GetInode()
		made, err = w.client.Create(ctx, &dfsv1.CreateRequest{Header: header(root), Parent: inode(d), Name: []byte("f"), Mode: 0o100644, Open: true})
		expect(err, false, "0 create /d/f null 0:0:0644 true null null")
		f := made.GetAttr().GetInode()
		_, err = w.client.Create(ctx, &dfsv1.CreateRequest{Header: header(root), Parent: path("/d"), Name: []byte("f"), Mode: 0o100644})
		expect(err, false, "0 openwrite /d/f null 0:0:0644 true null null")
		made, err = w.client.Create(ctx, &dfsv1.CreateRequest{Header: header(root), Parent: path("/d"), Name: []byte("sub"), Mode: 0o040755})
		expect(err, false, "0 mkdir /d/sub null 0:0:0755 true null null")
		sub := made.GetAttr().GetInode() // its path can be found only in the tree
		_, err = w.client.Create(ctx, &dfsv1.CreateRequest{Header: header(root), Parent: inode(sub), Name: []byte("n"), Mode: 0o010644})
		expect(err, false, "0 mknod /d/sub/n null 0:0:0644 true null null")
		made, err = w.client.Create(ctx, &dfsv1.CreateRequest{Header: header(root), Parent: path("/d/sub"), Name: []byte("p"), Mode: 0o100644})
		expect(err, false, "0 create /d/sub/p null 0:0:0644 true null null")
		_, err = w.client.ReadDir(ctx, &dfsv1.ReadDirRequest{Caller: ann, Ref: inode(sub), Session: w.session})
		expect(err, false, "1000 readdir /d/sub null null true null null")
		_, err = w.client.Open(ctx, &dfsv1.OpenRequest{Caller: ann, Ref: inode(made.GetAttr().GetInode()), Read: true})
		expect(err, false, "1000 open /d/sub/p null null true null null") // known from the listing
		time.Sleep(time.Second)                                           // the log reads the tree at the time when it writes
		_, err = w.client.Create(ctx, &dfsv1.CreateRequest{Header: header(ann), Parent: inode(d), Name: []byte("g"), Mode: 0o100644})
		expect(err, true, "1000 create /d/g null null false PERMISSION null")
		_, err = w.client.Create(ctx, &dfsv1.CreateRequest{
			Header: header(root), Parent: path("/"),
			Name: []byte("l"), Mode: 0o120777, SymlinkTarget: []byte("../x y"),
		})
		expect(err, false, `0 symlink /l "../x y" 0:0:0777 true null null`)

		_, err = w.client.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: ann, Ref: ref(d, "f")})
		expect(err, false, "1000 stat /d/f null null true null null")
		_, err = w.client.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: ann, Ref: ref(d, "h"), Lease: true, Session: w.session})
		expect(err, false, "1000 stat /d/h null null true NOT_EXIST null")
		_, err = w.client.GetAttr(ctx, &dfsv1.GetAttrRequest{Caller: ann, Ref: path("/d/f/g")})
		expect(err, true, "1000 stat /d/f/g null null true NOT_DIR null")

		uid, mode := uint32(1000), uint32(0o4711)
		_, err = w.client.SetAttr(ctx, &dfsv1.SetAttrRequest{Header: header(ann), Ref: inode(f), Mode: &mode})
		expect(err, true, "1000 chmod /d/f null ::4711 false NOT_PERMITTED null")
		_, err = w.client.SetAttr(ctx, &dfsv1.SetAttrRequest{Header: header(root), Ref: inode(f), Uid: &uid})
		expect(err, false, "0 chown /d/f null 1000:0:0644 true null null")
		_, err = w.client.SetAttr(ctx, &dfsv1.SetAttrRequest{Header: header(ann), Ref: inode(f), MtimeNow: true})
		expect(err, false, "1000 chtimes /d/f null 1000:0:0644 true null null")

		_, err = w.client.Rename(ctx, &dfsv1.RenameRequest{
			Header: header(root), OldParent: inode(1),
			OldName: []byte("d"), NewParent: inode(1), NewName: []byte("e"),
		})
		expect(err, false, "0 rename /d /e 0:0:0755 true null null")
		_, err = w.client.Truncate(ctx, &dfsv1.TruncateRequest{Header: header(ann), Ref: inode(f), Length: 5, HandleInode: f})
		expect(err, false, "1000 truncate /e/f null 1000:0:0644 true null null")
		// A call that only carries data has no line, unless it also renames.
		_, err = w.client.WriteInline(ctx, &dfsv1.WriteInlineRequest{Header: header(ann), Inode: f, Data: []byte("x")})
		if err != nil {
			t.Error(err)
		}
		_, err = w.client.CommitLength(ctx, &dfsv1.CommitLengthRequest{Header: header(ann), Inode: f, Modified: true})
		if err != nil {
			t.Error(err)
		}
		_, err = w.client.CommitLength(ctx, &dfsv1.CommitLengthRequest{Header: header(root), Inode: f, Rename: &dfsv1.RenameRequest{
			OldParent: inode(d), OldName: []byte("f"), NewParent: inode(1), NewName: []byte("f2"),
		}})
		expect(err, false, "0 rename /e/f /f2 1000:0:0644 true null null")
		_, err = w.client.Link(ctx, &dfsv1.LinkRequest{Header: header(root), Target: inode(f), Parent: inode(d), Name: []byte("again")})
		expect(err, false, "0 link /f2 /e/again 1000:0:0644 true null null")
		_, err = w.client.Open(ctx, &dfsv1.OpenRequest{Caller: ann, Ref: inode(f), Read: true, Write: true})
		expect(err, false, "1000 openwrite /f2 null null true null null")

		_, err = w.client.Remove(ctx, &dfsv1.RemoveRequest{Header: header(ann), Parent: inode(d), Name: []byte("again")})
		expect(err, true, "1000 remove /e/again null null false PERMISSION null")
		_, err = w.client.Remove(ctx, &dfsv1.RemoveRequest{Header: header(root), Parent: path("/"), Name: []byte("e"), What: dfsv1.RemoveRequest_DIRECTORY})
		expect(err, true, "0 rmdir /e null null true NOT_EMPTY null")
		_, err = w.client.Remove(ctx, &dfsv1.RemoveRequest{Header: header(root), Parent: path("/"), Name: []byte("e"), What: dfsv1.RemoveRequest_TREE})
		expect(err, false, "0 removeall /e null null true null null")

		_, err = w.client.Remove(ctx, &dfsv1.RemoveRequest{Header: header(nil), Parent: path("/"), Name: []byte("f2")})
		expect(err, true, "65534 remove /f2 null null false PERMISSION null")
		checks, err := w.client.Fsck(ctx, &dfsv1.FsckRequest{Caller: root, Ref: path("/f2")})
		for err == nil {
			_, err = checks.Recv()
		}
		expect(err, true, "0 fsck /f2 null null true null null") // the end is an error
		w.addServers(1)
		_, err = w.client.ForgetServer(ctx, &dfsv1.ForgetServerRequest{Server: 1})
		expect(err, false, "null forget chunkserver/0000000000000001 null null true NOT_DONE null")
		if err := w.m.Close(); err != nil {
			t.Fatal(err)
		}
		compareLines(t, audited(t, file), want)
	}, func(c *Config) { c.AuditLog = file })
}

// TestAuditChanges: each write-back change has a line with its own user, time and outcome.
func TestAuditChanges(t *testing.T) {
	file := filepath.Join(t.TempDir(), "audit.log")
	inBubble(t, func(t *testing.T, w *world) {
		d := w.mkdir("d").GetAttr().GetInode()
		ann, mode := &dfsv1.Caller{Uid: 1000, Gid: 100}, uint32(0o600)
		change := func(at time.Duration, c *dfsv1.NameChange) *dfsv1.NameChange {
			c.Caller, c.TimeNs = ann, time.Now().Add(at).UnixNano()
			return c
		}
		r := &dfsv1.ChangeNamesRequest{Changes: []*dfsv1.NameChange{
			change(-time.Second, &dfsv1.NameChange{
				Inode:  77,
				Change: &dfsv1.NameChange_Create{Create: &dfsv1.CreateRequest{Parent: inode(d), Name: []byte("a"), Mode: 0o100640}},
			}),
			change(0, &dfsv1.NameChange{Change: &dfsv1.NameChange_Write{Write: &dfsv1.WriteInlineRequest{Inode: 77, Data: []byte("x")}}}),
			change(0, &dfsv1.NameChange{Change: &dfsv1.NameChange_Rename{Rename: &dfsv1.RenameRequest{
				OldParent: inode(d),
				OldName:   []byte("a"), NewParent: inode(d), NewName: []byte("b"),
			}}}),
			change(0, &dfsv1.NameChange{Change: &dfsv1.NameChange_SetAttr{SetAttr: &dfsv1.SetAttrRequest{Ref: inode(77), Mode: &mode}}}),
			change(0, &dfsv1.NameChange{Change: &dfsv1.NameChange_Rename{Rename: &dfsv1.RenameRequest{
				OldParent: inode(d),
				OldName:   []byte("b"), NewParent: inode(d), NewName: []byte("c"),
			}}}),
			change(time.Hour, &dfsv1.NameChange{Change: &dfsv1.NameChange_Remove{Remove: &dfsv1.RemoveRequest{Parent: inode(d), Name: []byte("b")}}}),
		}}
		now := time.Now()
		w.m.audit.Call(w.ctx(), rpc.Answered{Request: r, Reply: &dfsv1.ChangeNamesReply{Refused: []*dfsv1.RefusedChange{
			{At: 4, ErrorReason: dfserr.Reason(dfserr.ErrBehindLost)}, {At: 5, ErrorReason: dfserr.Reason(dfserr.ErrPermission)},
		}}}, nil)
		w.m.audit.Call(w.ctx(), rpc.Answered{Request: r, Err: dfserr.ErrNotLeader}, nil) // the client will resend it
		if err := w.m.Close(); err != nil {
			t.Fatal(err)
		}
		compareLines(t, audited(t, file), []string{
			"0 mkdir /d null 0:0:0755 true null null",
			"1000 create /d/a null 1000:100:0640 true null null",
			"1000 rename /d/a /d/b null true null null",
			"1000 chmod /d/b null ::0600 true null null",
			"1000 rename /d/b /d/c null true BEHIND_LOST null",
			"1000 remove /d/b null null false PERMISSION null",
		})
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		lines := strings.Split(string(text), "\n")
		for line, at := range map[int]time.Time{1: now.Add(-time.Second), 2: now, 5: now} { // a time in the future is capped
			if want := "time=" + at.UTC().Format("2006-01-02T15:04:05.000000Z"); !strings.HasPrefix(lines[line], want) {
				t.Errorf("want %s of %s", want, lines[line])
			}
		}
	}, func(c *Config) { c.AuditLog = file })
}

// TestEveryCallDecided: each new RPC must be listed here, with or without an audit line.
func TestEveryCallDecided(t *testing.T) {
	ops := map[string]string{
		"GetAttr": "stat", "ReadDir": "readdir", "GetXattr": "getxattr", "ListXattr": "listxattr",
		"Create": "create", "Remove": "remove", "Rename": "rename", "Link": "link",
		"SetAttr": "chtimes", "Truncate": "truncate", "SetXattr": "setxattr", "RemoveXattr": "removexattr", "Open": "open", "Fsck": "fsck",
		"ForgetServer": "forget", "DrainServer": "drain", "Rebalance": "rebalance",
		"Revert": "revert", "SetSettings": "settings", "RemoveMaster": "removemaster",
		"HandOver": "handover", "Backup": "backup", "MakeToken": "token", "RevokeToken": "revoke", "Expel": "expel",
		"MakeKey": "makekey", "RemoveKey": "removekey", "Summary": "summary", "SetQuota": "quota",
		"CreateSnapshot": "createsnapshot", "DeleteSnapshot": "deletesnapshot", "RenameSnapshot": "renamesnapshot", "ListSnapshots": "listsnapshots",
		"MeasureSnapshots": "measuresnapshots",
		"DiffSnapshots":    "diffsnapshots", "AdoptChunks": "adopt", "AllowSnapshots": "disallowsnapshot", "ScheduleSnapshots": "schedule",
		"SetExpiry": "setexpiry", "PlanExpiry": "planexpiry", "ListExpiry": "",
		"ChangeMirror": "mirror", "ListMirrors": "",
		"ClearLosses": "clearlosses", "ListLosses": "", "ListClients": "", "ListOpenFiles": "",
		"SetPolicy": "setpolicy", "GetPolicy": "getpolicy", "ListPolicies": "", "PolicyStatus": "",
		"ChangeNames": "", "Batch": "", "Witness": "", // a line for each change, once it is committed
	}
	for m := range strings.FieldsSeq("OpenSession CloseSession KeepAlive StatFs Accessed Close WriteInline StoreContent GetChunks AddChunk CommitLength ReportFailure Lock AwaitLock GetLock Watch ClusterReport ListMembers ListTokens ListQuotas ListSnapshotDirs ListSettings ListMasters ListKeys CheckKey KeepKeys CheckSignature") {
		ops[m] = "" // it carries data, leases or metrics
	}
	methods := dfsv1.File_dfs_v1_master_proto.Services().ByName("Master").Methods()
	for i := range methods.Len() {
		name := string(methods.Get(i).Name())
		want, decided := ops[name]
		if !decided {
			t.Errorf("%s: is it to have a line in the audit log?", name)
		}
		request := requests()[name]
		if request == nil || request.ProtoReflect().Descriptor().FullName() != methods.Get(i).Input().FullName() {
			t.Errorf("%s has no request here", name)
			continue
		}
		file := filepath.Join(t.TempDir(), "audit.log")
		m := &Master{cfg: Config{AuditLog: file}, log: testLogger(t)}
		if err := m.openAudit(); err != nil {
			t.Fatal(err)
		}
		m.audit.Call(context.Background(), rpc.Answered{Method: "/dfs.v1.Master/" + name, Request: request}, nil)
		m.audit.Call(context.Background(), rpc.Answered{Method: "/dfs.v1.Master/" + name, Request: request, Err: dfserr.ErrNoAccess}, nil)
		if err := m.audit.Close(); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, line := range audited(t, file) {
			fields := strings.Fields(line) // dst may have spaces
			got = append(got, fields[1]+" "+fields[len(fields)-3])
		}
		expect := []string{want + " true", want + " false"}
		if want == "" {
			expect = []string{strings.ToLower(name) + " false"}
		}
		if !slices.Equal(got, expect) {
			t.Errorf("%s: %q, want %q", name, got, expect)
		}
	}
	if extra := slices.Sorted(maps.Keys(ops)); len(extra) != methods.Len() {
		t.Errorf("%d calls are decided, there are %d", len(extra), methods.Len())
	}
}

// TestAuditMembers: a member is logged by the name in its certificate, and a call that is refused
// before its handler has a line too.
func TestAuditMembers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "audit.log")
	cfg := Config{
		Dir: filepath.Join(t.TempDir(), "m"), Listen: "127.0.0.1:0",
		KeyDir: t.TempDir(), AuditLog: file, Ballast: -1, MinFree: 1 << 20, Logger: testLogger(t),
	}
	m, err := New(cfg)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(err)
	must(m.Start(t.Context()))
	defer m.Close()
	enter := func(role auth.Role, name, as string, users auth.Users) dfsv1.MasterClient {
		t.Helper()
		token, err := m.MakeToken(t.Context(), TokenOptions{Role: role, Name: name, Life: time.Hour, Joins: 1, Users: users})
		must(err)
		member, err := join.Join(t.Context(), nil, []string{m.Addr()}, token, as)
		must(err)
		pool := rpc.NewPool(nil, member.Dial())
		t.Cleanup(pool.Close)
		cc, err := pool.GetCalls(m.Addr(), 0)
		must(err)
		return dfsv1.NewMasterClient(cc)
	}
	ann, bob := enter(auth.Admin, "ann", "", auth.Users{}), enter(auth.Client, "bob", "", auth.AllButRoot())
	enter(auth.Chunkserver, "", dfs.ServerID(1).String(), auth.Users{})
	refused := func(_ any, err error) {
		t.Helper()
		wantErr(t, "refused", err, dfserr.ErrNoAccess)
	}
	_, err = bob.GetAttr(t.Context(), &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{Uid: 5}, Ref: path("/")})
	must(err)
	_, err = bob.GetAttr(t.Context(), &dfsv1.GetAttrRequest{Caller: &dfsv1.Caller{}, Ref: path("/")})
	must(err)
	refused(bob.Expel(t.Context(), &dfsv1.ExpelRequest{Role: "admin", Name: "ann"}))
	backup, err := bob.Backup(t.Context(), &dfsv1.BackupRequest{})
	must(err)
	refused(backup.Recv())
	_, err = ann.MakeToken(t.Context(), &dfsv1.MakeTokenRequest{Role: "client", Name: "eve", LifeMs: 60_000, Joins: 1, Users: "1000-1999"})
	must(err)
	_, err = ann.Expel(t.Context(), &dfsv1.ExpelRequest{Role: "client", Name: "bob"})
	must(err)
	for err = dfserr.ErrUnavailable; errors.Is(err, dfserr.ErrUnavailable); { // the connection ends first
		_, err = bob.GetAttr(t.Context(), &dfsv1.GetAttrRequest{Ref: inode(1)})
	}
	refused(nil, err)
	refused(bob.GetChunks(t.Context(), &dfsv1.GetChunksRequest{Inode: 9}))
	must(m.Close())
	compareLines(t, audited(t, file), []string{
		"null join admin/ann null null true null null",
		"null join client/bob null null true null null",
		"null join chunkserver/0000000000000001 null null true null null",
		"5 stat / null null true null client/bob",
		"65534 stat / null null true null client/bob", // bob may not act for root
		"null expel admin/ann null null false NO_ACCESS client/bob",
		"null backup null null null false NO_ACCESS client/bob",
		"null token client/eve 1000-1999 null true null admin/ann",
		"null expel client/bob null null true null admin/ann",
		"null strangers 1 null null false NO_ACCESS client/bob", // those that follow are counted, for another line a minute later
	})
	text, err := os.ReadFile(file)
	must(err)
	if n := strings.Count(string(text), "\tip=127.0.0.1\t"); n != 10 {
		t.Errorf("%d lines have an address", n)
	}
}

// requests returns a request of each method.
func requests() map[string]proto.Message {
	ref := &dfsv1.Ref{Path: []byte("/a")}
	return map[string]proto.Message{
		"GetAttr": &dfsv1.GetAttrRequest{Ref: ref}, "ReadDir": &dfsv1.ReadDirRequest{Ref: ref},
		"GetXattr":  &dfsv1.GetXattrRequest{Ref: ref, Name: []byte("user.a")},
		"ListXattr": &dfsv1.ListXattrRequest{Ref: ref},
		"Create":    &dfsv1.CreateRequest{Parent: ref, Name: []byte("b"), Mode: 0o100644}, "Remove": &dfsv1.RemoveRequest{Parent: ref},
		"Rename": &dfsv1.RenameRequest{}, "Link": &dfsv1.LinkRequest{},
		"SetAttr": &dfsv1.SetAttrRequest{Ref: ref}, "Truncate": &dfsv1.TruncateRequest{Ref: ref},
		"SetXattr": &dfsv1.SetXattrRequest{Ref: ref}, "RemoveXattr": &dfsv1.RemoveXattrRequest{Ref: ref},
		"Open": &dfsv1.OpenRequest{Ref: ref}, "Fsck": &dfsv1.FsckRequest{Ref: ref},
		"ForgetServer": &dfsv1.ForgetServerRequest{}, "DrainServer": &dfsv1.DrainServerRequest{},
		"Rebalance": &dfsv1.RebalanceRequest{}, "Backup": &dfsv1.BackupRequest{}, "Revert": &dfsv1.RevertRequest{Ref: ref},
		"CreateSnapshot": &dfsv1.CreateSnapshotRequest{Ref: ref}, "DeleteSnapshot": &dfsv1.DeleteSnapshotRequest{Ref: ref},
		"RenameSnapshot": &dfsv1.RenameSnapshotRequest{Ref: ref}, "ListSnapshots": &dfsv1.ListSnapshotsRequest{Ref: ref},
		"MeasureSnapshots": &dfsv1.MeasureSnapshotsRequest{Ref: ref},
		"ListSnapshotDirs": &dfsv1.ListSnapshotDirsRequest{}, "DiffSnapshots": &dfsv1.DiffSnapshotsRequest{Ref: ref},
		"AllowSnapshots": &dfsv1.AllowSnapshotsRequest{Ref: ref}, "ScheduleSnapshots": &dfsv1.ScheduleSnapshotsRequest{Ref: ref},
		"AdoptChunks": &dfsv1.AdoptChunksRequest{Source: ref},
		"MakeToken":   &dfsv1.MakeTokenRequest{}, "Expel": &dfsv1.ExpelRequest{},
		"Witness": &dfsv1.WitnessRequest{}, "StoreContent": &dfsv1.StoreContentRequest{},
		"ChangeNames": &dfsv1.ChangeNamesRequest{}, "OpenSession": &dfsv1.OpenSessionRequest{},
		"CloseSession": &dfsv1.CloseSessionRequest{}, "KeepAlive": &dfsv1.KeepAliveRequest{},
		"StatFs": &dfsv1.StatFsRequest{}, "Accessed": &dfsv1.AccessedRequest{},
		"Close": &dfsv1.CloseRequest{}, "WriteInline": &dfsv1.WriteInlineRequest{},
		"GetChunks": &dfsv1.GetChunksRequest{}, "AddChunk": &dfsv1.AddChunkRequest{},
		"CommitLength": &dfsv1.CommitLengthRequest{}, "ReportFailure": &dfsv1.ReportFailureRequest{},
		"Lock": &dfsv1.LockRequest{}, "AwaitLock": &dfsv1.AwaitLockRequest{},
		"MakeKey": &dfsv1.MakeKeyRequest{}, "ListKeys": &dfsv1.ListKeysRequest{},
		"RemoveKey": &dfsv1.RemoveKeyRequest{}, "CheckKey": &dfsv1.CheckKeyRequest{}, "KeepKeys": &dfsv1.KeepKeysRequest{},
		"CheckSignature": &dfsv1.CheckSignatureRequest{},
		"Batch":          &dfsv1.BatchRequest{}, "Watch": &dfsv1.WatchRequest{},
		"GetLock": &dfsv1.GetLockRequest{}, "ClusterReport": &dfsv1.ClusterReportRequest{}, "ListMembers": &dfsv1.ListMembersRequest{},
		"ListTokens": &dfsv1.ListTokensRequest{}, "RevokeToken": &dfsv1.RevokeTokenRequest{},
		"ListMasters": &dfsv1.ListMastersRequest{}, "RemoveMaster": &dfsv1.RemoveMasterRequest{Master: "node2"}, "HandOver": &dfsv1.HandOverRequest{},
		"Summary": &dfsv1.SummaryRequest{}, "SetQuota": &dfsv1.SetQuotaRequest{}, "ListQuotas": &dfsv1.ListQuotasRequest{},
		"SetExpiry": &dfsv1.SetExpiryRequest{Ref: ref}, "PlanExpiry": &dfsv1.PlanExpiryRequest{Ref: ref}, "ListExpiry": &dfsv1.ListExpiryRequest{},
		"ChangeMirror": &dfsv1.ChangeMirrorRequest{Ref: ref}, "ListMirrors": &dfsv1.ListMirrorsRequest{},
		"ClearLosses": &dfsv1.ClearLossesRequest{Ref: ref}, "ListLosses": &dfsv1.ListLossesRequest{Ref: ref},
		"ListClients": &dfsv1.ListClientsRequest{}, "ListOpenFiles": &dfsv1.ListOpenFilesRequest{Ref: ref},
		"SetPolicy": &dfsv1.SetPolicyRequest{Ref: ref, Policy: &dfsv1.StoragePolicy{}}, "GetPolicy": &dfsv1.GetPolicyRequest{Ref: ref},
		"ListPolicies": &dfsv1.ListPoliciesRequest{}, "PolicyStatus": &dfsv1.PolicyStatusRequest{},
		"ListSettings": &dfsv1.ListSettingsRequest{},
		"SetSettings":  &dfsv1.SetSettingsRequest{Values: []*dfsv1.SetSettingsRequest_Value{{Name: "fence", Value: "auto"}}},
	}
}
