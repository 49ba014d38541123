package master

import (
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

// raiseVersion commits a new configuration of a chunk with the same members.
func (w *world) raiseVersion(c *dfsv1.ChunkConfig) {
	l, err := w.m.lead()
	w.check(l, err)
	w.check(l.Propose(w.ctx(), &dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: &dfsv1.ReconfigureCommand{
		Chunk: c.GetChunk(), ExpectVersion: c.GetVersion(), Replicas: ids(c),
	}}}))
}

// abandonedFile creates a file whose replicas have 150 bytes. It is fenced, and closed at a length,
// as after the death of its writer. The result describes its chunk.
func (w *world) abandonedFile(name string, length int64) *dfsv1.ChunkConfig {
	l, err := w.m.lead()
	w.check(l, err)
	inode, c := w.newChunk(name, 150)
	w.raiseVersion(c)
	c = w.config(inode, 0)
	w.check(l.Propose(w.ctx(), &dfsv1.Command{Op: &dfsv1.Command_SettleTail{SettleTail: &dfsv1.SettleTailCommand{
		Inode: inode, Chunk: c.GetChunk(), Version: c.GetVersion(), Length: length,
	}}}))
	return c
}

func TestFsckNamesCutFiles(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		for name, recorded := range map[string]int64{"whole": 150, "cut": 50, "emptied": 0} {
			w.abandonedFile(name, recorded)
		}
		c := w.abandonedFile("rewritten", 5)
		count := &dfsv1.HoleCount{Chunk: c.GetChunk(), Version: c.GetVersion(), Seq: 2, ChunkLength: 150}
		l, err := w.m.lead()
		w.check(l, err)
		w.check(l.Propose(w.ctx(), &dfsv1.Command{Op: &dfsv1.Command_CommitLength{CommitLength: &dfsv1.CommitLengthRequest{
			Inode: c.GetInode(), Chunk: c.GetChunk(), Version: c.GetVersion(), Length: 5, Counts: []*dfsv1.HoleCount{count},
		}}}))
		w.newChunk("open", 150)

		stream, err := w.client.Fsck(w.ctx(), &dfsv1.FsckRequest{Caller: &dfsv1.Caller{}, Ref: path("/"), ListCut: true})
		w.check(stream, err)
		for _, want := range []struct {
			path   string
			length int64
		}{{"/cut", 50}, {"/emptied", 0}, {"/rewritten", 5}} {
			reply, err := stream.Recv()
			f := reply.GetFinding()
			if err != nil || f.GetProblem() != "cut" || string(f.GetPath()) != want.path || f.GetLength() != want.length || f.GetStoredLength() != 150 {
				t.Fatalf("fsck says %v, %v; want %+v", reply, err, want)
			}
		}
		if end, err := stream.Recv(); err != nil || end.GetTotals().GetCutFiles() != 3 {
			t.Errorf("fsck ends with %v, %v", end, err)
		}
	})
}

// The replicas of a file that is being changed may also be longer than its size.
func TestFsckCallsNoChangingFileCut(t *testing.T) {
	for name, prepare := range map[string]func(w *world, c *dfsv1.ChunkConfig, primary *fakeServer){
		"the replicas lack a truncation": func(w *world, c *dfsv1.ChunkConfig, primary *fakeServer) {
			primary.mu.Lock()
			primary.stuck = true
			primary.mu.Unlock()
			l, err := w.m.lead()
			w.check(l, err)
			truncated, err := l.Propose(w.ctx(), &dfsv1.Command{Header: w.header(), Op: &dfsv1.Command_Truncate{
				Truncate: &dfsv1.TruncateRequest{HandleInode: c.GetInode(), Length: 50},
			}})
			w.check(truncated, err)
			c.Version = truncated.GetIndex()
			w.raiseVersion(c)
		},
		"the file grows during the check": func(w *world, c *dfsv1.ChunkConfig, primary *fakeServer) {
			primary.mu.Lock()
			defer primary.mu.Unlock()
			primary.beforeStat = func() {
				primary.put(c.GetChunk(), c.GetVersion(), 200)
				if err := w.commit(c.GetInode(), c, 200, true); err != nil {
					w.t.Error(err)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, w *world) {
				w.addServers(3)
				c := w.abandonedFile("f", 150)
				prepare(w, c, w.server(ids(c)[0]))
				stream, err := w.client.Fsck(w.ctx(), &dfsv1.FsckRequest{Caller: &dfsv1.Caller{}, Ref: path("/"), ListCut: true})
				w.check(stream, err)
				if reply, err := stream.Recv(); err != nil || reply.GetTotals() == nil || reply.GetTotals().GetCutFiles() != 0 {
					t.Errorf("fsck says %v, %v", reply, err)
				}
			})
		})
	}
}
