package master

import (
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

func TestFsckNamesCutFiles(t *testing.T) {
	inBubble(t, func(t *testing.T, w *world) {
		w.addServers(3)
		l, err := w.m.lead()
		w.check(l, err)
		// Each file has 150 bytes, and is fenced and closed as after the death of its writer.
		for name, recorded := range map[string]int64{"whole": 150, "cut": 50, "emptied": 0} {
			inode, c := w.newChunk(name, 150)
			w.check(l.Propose(w.ctx(), &dfsv1.Command{Op: &dfsv1.Command_Reconfigure{Reconfigure: &dfsv1.ReconfigureCommand{
				Chunk: c.GetChunk(), ExpectVersion: c.GetVersion(), Replicas: ids(c),
			}}}))
			w.check(l.Propose(w.ctx(), &dfsv1.Command{Op: &dfsv1.Command_SettleTail{SettleTail: &dfsv1.SettleTailCommand{
				Inode: inode, Chunk: c.GetChunk(), Version: w.config(inode, 0).GetVersion(), Length: recorded,
			}}}))
		}
		w.newChunk("open", 150)

		stream, err := w.client.Fsck(w.ctx(), &dfsv1.FsckRequest{Caller: &dfsv1.Caller{}, Ref: path("/"), ListCut: true})
		w.check(stream, err)
		for _, want := range []struct {
			path   string
			length int64
		}{{"/cut", 50}, {"/emptied", 0}} {
			reply, err := stream.Recv()
			f := reply.GetFinding()
			if err != nil || f.GetProblem() != "cut" || string(f.GetPath()) != want.path || f.GetLength() != want.length || f.GetStoredLength() != 150 {
				t.Fatalf("fsck says %v, %v; want %+v", reply, err, want)
			}
		}
		if end, err := stream.Recv(); err != nil || end.GetTotals().GetCutFiles() != 2 {
			t.Errorf("fsck ends with %v, %v", end, err)
		}
	})
}
