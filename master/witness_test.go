package master

import (
	"io"
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/intents"
	"dfs/master/internal/service/meta"
	dfsv1 "dfs/proto/dfs/v1"
)

// witnessWorld has the directory "/d", on which the holder has a delegation. Its one master logs
// intents both as a leader and as a follower would. No virtual time passes, so the master commits
// them only when a test makes it do so.
type witnessWorld struct {
	*delegationWorld
	file uint64 // the inode number that the holder gives to "/d/f"
}

func inWitnessBubble(t *testing.T, f func(t *testing.T, w *witnessWorld)) {
	t.Helper()
	inBubble(t, func(t *testing.T, base *world) {
		base.addServers(3)
		l, err := base.m.lead()
		wantErr(t, "lead", err, nil)
		opened, err := base.client.OpenSession(base.ctx(), &dfsv1.OpenSessionRequest{Nonce: 100, Caches: true})
		wantErr(t, "open a session", err, nil)
		base.session = opened.GetSession()
		w := &witnessWorld{delegationWorld: &delegationWorld{world: base, l: l, holder: dfs.SessionID(base.session)}}
		w.resume(1)
		h := w.header()
		h.Cache, h.Names = 1, true
		made, err := w.client.Create(w.ctx(), &dfsv1.CreateRequest{Header: h, Parent: inode(uint64(dfs.RootInode)), Name: []byte("d"), Mode: 0o040755})
		if err != nil || made.GetNames() == 0 {
			t.Fatalf("a new directory is not delegated: %v", err)
		}
		w.ino = made.GetAttr().GetInode()
		w.right = &dfsv1.BehindRight{Inode: w.ino, Number: made.GetNames()}
		reserved, err := w.client.ChangeNames(w.ctx(), &dfsv1.ChangeNamesRequest{Header: w.header(), Reserve: true})
		wantErr(t, "reserve inode numbers", err, nil)
		w.file = reserved.GetReserved()
		f(t, w)
	})
}

// creation returns the intent that creates "/d/f".
func (w *witnessWorld) creation() *dfsv1.WitnessRequest {
	return &dfsv1.WitnessRequest{Session: w.session, Rights: []*dfsv1.BehindRight{w.right}, Changes: []*dfsv1.NameChange{{
		Number: 1, Inode: w.file, Caller: &dfsv1.Caller{}, TimeNs: 1,
		Change: &dfsv1.NameChange_Create{Create: &dfsv1.CreateRequest{Parent: inode(w.ino), Name: []byte("f"), Mode: 0o100644}},
	}}}
}

// commitCreation commits the creation as the client does.
func (w *witnessWorld) commitCreation() *dfsv1.ChangeNamesReply {
	w.t.Helper()
	r := w.creation()
	reply, err := w.client.ChangeNames(w.ctx(), &dfsv1.ChangeNamesRequest{Header: w.header(), Rights: r.GetRights(), Changes: r.GetChanges()})
	wantErr(w.t, "commit the creation", err, nil)
	return reply
}

func (w *witnessWorld) logAsLeader(r *dfsv1.WitnessRequest) error {
	return second(w.l.meta.Witness(w.ctx(), r, func() []*dfsv1.Voter { return []*dfsv1.Voter{{Master: 1}, {Master: 2}, {Master: 3}} }))
}

func (w *witnessWorld) logAsFollower(r *dfsv1.WitnessRequest) {
	w.t.Helper()
	wantErr(w.t, "log as a follower", meta.Witness(w.ctx(), w.m.intents, w.m.fsm, r), nil)
}

// revoke removes the delegation from the state.
func (w *witnessWorld) revoke() {
	w.t.Helper()
	end := &dfsv1.EndNamesCommand{Rights: []*dfsv1.BehindRight{w.right}}
	wantErr(w.t, "revoke", second(w.l.Propose(w.ctx(), &dfsv1.Command{Op: &dfsv1.Command_EndNames{EndNames: end}})), nil)
}

// A close must not return on the strength of an intent that the leader will not commit.
func TestLeaderRefusesIntents(t *testing.T) {
	for name, tc := range map[string]struct {
		prepare func(w *witnessWorld)
		want    error
	}{
		"unless all is well":                 {func(*witnessWorld) {}, nil},
		"under a revoked delegation":         {(*witnessWorld).revoke, dfserr.ErrBehindLost},
		"while another master gets its vote": {func(w *witnessWorld) { w.l.Promoting.Store(true) }, dfserr.ErrBusy},
	} {
		t.Run(name, func(t *testing.T) {
			inWitnessBubble(t, func(t *testing.T, w *witnessWorld) {
				tc.prepare(w)
				wantErr(t, "the intent", w.logAsLeader(w.creation()), tc.want)
				if logged := len(w.m.intents.Of(w.holder)) > 0; logged != (tc.want == nil) {
					t.Errorf("the intent is in the log: %v", logged)
				}
			})
		})
	}
}

func TestSingleMasterTakesOnlyChanges(t *testing.T) {
	inWitnessBubble(t, func(t *testing.T, w *witnessWorld) {
		r := w.creation()
		r.Contents = []*dfsv1.NewContent{{Inode: w.file, Data: make([]byte, 5000), Created: 1, Home: w.right}}
		reply, err := w.client.Witness(w.ctx(), r)
		wantErr(t, "the intents", err, nil)
		if voters := reply.GetVoters(); len(voters) != 1 || voters[0].GetMaster() != reply.GetMaster() || !reply.GetNoContents() {
			t.Errorf("the reply is %v, want the master as the only voter, and no contents", reply)
		}
		if list := w.m.intents.Of(w.holder); len(list) != 1 || list[0].Inode != 0 {
			t.Errorf("the log has %d intents, want only that of the changes", len(list))
		}
	})
}

// A client of release 0.8.0 sends a single master its intents through ChangeNames. It waits for its
// commits after ErrInvalid, and the changes must then apply.
func TestIntentsInChangeNamesAreRefused(t *testing.T) {
	inWitnessBubble(t, func(t *testing.T, w *witnessWorld) {
		r := w.creation()
		old := &dfsv1.ChangeNamesRequest{Header: &dfsv1.MutationHeader{Session: w.session}, Intents: true, Rights: r.GetRights(), Changes: r.GetChanges()}
		wantErr(t, "the intents", second(w.client.ChangeNames(w.ctx(), old)), dfserr.ErrInvalid)
		wantErr(t, "the file before the commit", second(w.l.Inode(dfs.InodeID(w.file))), dfserr.ErrStaleInode)
		w.commitCreation()
		wantErr(t, "the file after the commit", second(w.l.Inode(dfs.InodeID(w.file))), nil)
	})
}

// A single master of release 0.8.0 has stored the request itself as the intent.
func TestUnwitnessedIntentsAreCommitted(t *testing.T) {
	inWitnessBubble(t, func(t *testing.T, w *witnessWorld) {
		r := w.creation()
		data, err := proto.Marshal(&dfsv1.ChangeNamesRequest{
			Header: &dfsv1.MutationHeader{Session: w.session}, Intents: true, Rights: r.GetRights(), Changes: r.GetChanges(),
		})
		wantErr(t, "encode", err, nil)
		wantErr(t, "add", w.m.intents.Add(nil, intents.Intent{Session: w.holder, Number: 1, Data: data}), nil)
		wantErr(t, "commit the intents", w.l.meta.CommitAllIntents(w.ctx()), nil)
		wantErr(t, "the file", second(w.l.Inode(dfs.InodeID(w.file))), nil)
	})
}

// A new voter lacks the present intents, and could lead without them.
func TestIntentsAreCommittedForANewVoter(t *testing.T) {
	inWitnessBubble(t, func(t *testing.T, w *witnessWorld) {
		wantErr(t, "the intent", w.logAsLeader(w.creation()), nil)
		wantErr(t, "end the intents", w.l.meta.EndIntents(w.ctx()), nil)
		wantErr(t, "the file", second(w.l.Inode(dfs.InodeID(w.file))), nil)
	})
}

// A new leader has an intent that its predecessor would have refused. If it proposed that, the
// state machine would count the change as applied, and the client would never learn of its loss.
func TestReplayLeavesRefusalsToTheClient(t *testing.T) {
	inWitnessBubble(t, func(t *testing.T, w *witnessWorld) {
		w.revoke()
		w.logAsFollower(w.creation())
		wantErr(t, "commit the intents", w.l.meta.CommitAllIntents(w.ctx()), nil)
		if reply := w.commitCreation(); len(reply.GetRefused()) != 1 {
			t.Errorf("the client is not told that its change is lost: %v", reply)
		}
	})
}

// The content of an intent must not undo what has happened to the file since.
func TestVoidContentIsNotCommitted(t *testing.T) {
	const content = 5000
	for name, tc := range map[string]struct {
		meanwhile func(w *witnessWorld)
		want      int64
	}{
		"nothing has happened":     {func(*witnessWorld) {}, content},
		"the delegation has ended": {(*witnessWorld).revoke, 0},
		"the file was truncated": {func(w *witnessWorld) {
			wantErr(w.t, "truncate", second(w.client.Truncate(w.ctx(), &dfsv1.TruncateRequest{Header: w.header(), Ref: inode(w.file)})), nil)
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWitnessBubble(t, func(t *testing.T, w *witnessWorld) {
				w.commitCreation()
				w.logAsFollower(&dfsv1.WitnessRequest{Session: w.session, Contents: []*dfsv1.NewContent{
					{Inode: w.file, Data: make([]byte, content), Created: 1, Home: w.right},
				}})
				tc.meanwhile(w)
				wantErr(t, "commit the intents", w.l.meta.CommitAllIntents(w.ctx()), nil)
				if n, err := w.l.Inode(dfs.InodeID(w.file)); err != nil || n.Length != tc.want {
					t.Errorf("the file has %d bytes, want %d: %v", n.Length, tc.want, err)
				}
			})
		})
	}
}

// After a restart, a master's state may be older than the sessions in its file of intents.
func TestLaggingStateKeepsIntents(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		v, err := w.m.fsm.View()
		wantErr(t, "view", err, nil)
		defer v.Close()
		ended, future := dfs.SessionID(w.session-1), dfs.SessionID(v.Index()+1)
		for _, id := range []dfs.SessionID{ended, future} {
			wantErr(t, "add", w.m.intents.Add(nil, intents.Intent{Session: id, Number: 1, Witnessed: true}), nil)
		}
		meta.DropDoneIntents(w.m.intents, v)
		if got := w.m.intents.Sessions(); len(got) != 1 || got[0] != future {
			t.Errorf("the sessions %v have intents, want only %d", got, future)
		}
	})
}

// A master that is still in an earlier term may yet log intents for the old leader, so its list is
// not complete.
func TestCollectionNeedsTheNewTerm(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		conn, err := w.pool.Get(w.cfg.Listen)
		wantErr(t, "connect", err, nil)
		collect := func(term uint64) error {
			stream, err := dfsv1.NewClusterClient(conn).CollectIntents(w.ctx(), &dfsv1.CollectIntentsRequest{ClusterId: uint64(w.m.ClusterID()), Term: term})
			if err != nil {
				return err
			}
			return second(stream.Recv())
		}
		wantErr(t, "in the master's term", collect(w.m.node.Term()), io.EOF)
		wantErr(t, "in a later term", collect(w.m.node.Term()+1), dfserr.ErrBusy)
	})
}
