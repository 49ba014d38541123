package group

import (
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

// All masters apply the same log and must reach the same state. Each publishes its state hash at
// some index, and the masters whose hashes differed from its own. If two agree that the third has
// diverged, that one loses its vote, discards its data and joins again. If only two can be
// compared, it is unknown which is right, and the difference is reported to the operator.

// differing returns the masters whose state is known to differ from this one's.
func (n *Node) differing() (others []string) {
	all, err := n.Masters()
	if err != nil {
		return nil // the next record will report it
	}
	for id, r := range all {
		if id != n.Dir.Identity.Node && n.FSM.HashDiffers(dfs.Index(r.GetSummed()), r.GetSum()) {
			others = append(others, FormatID(id))
		}
	}
	slices.Sort(others)
	return others
}

// ByName indexes the records by Raft member id.
func ByName(records map[uint64]*dfsv1.MasterRecord) map[string]*dfsv1.MasterRecord {
	all := make(map[string]*dfsv1.MasterRecord, len(records))
	for id, r := range records {
		all[FormatID(id)] = r
	}
	return all
}

// differing returns the masters whose state may be wrong: the diverged master if two others agree,
// and otherwise every master whose state differs from that of another.
func differing(records map[string]*dfsv1.MasterRecord) map[string]bool {
	present := func(id string) bool { return records[id] != nil && !records[id].GetRemoved() }
	if id := divergedMaster(records); present(id) {
		return map[string]bool{id: true}
	}
	all := map[string]bool{}
	for id, r := range records {
		for _, other := range r.GetDiffers() {
			if present(id) && present(other) {
				all[id], all[other] = true, true
			}
		}
	}
	return all
}

// divergedMaster returns the master whose state differs from those of two others that agree, or "".
func divergedMaster(records map[string]*dfsv1.MasterRecord) string {
	for id := range records {
		against := 0
		for other, r := range records {
			if other != id && slices.Equal(r.GetDiffers(), []string{id}) {
				against++
			}
		}
		if against >= 2 {
			return id
		}
	}
	return ""
}

// checkStates takes the vote from a diverged master and returns its id. If the leader itself has
// diverged, it transfers the leadership first.
func (l *Leader) checkStates(ctx context.Context, records map[string]*dfsv1.MasterRecord, all []raftlog.Member) (diverged string, err error) {
	if diverged = divergedMaster(records); diverged == "" {
		return "", nil
	}
	if diverged == l.Raft.ID() {
		l.Log.Error("this master's metadata has diverged from the other two; transferring leadership")
		return diverged, l.self.Transfer(ctx, "")
	}
	if slices.ContainsFunc(all, func(m raftlog.Member) bool { return m.ID == diverged && m.Voter }) {
		l.Log.Error("one master's metadata has diverged from the other two; it must copy theirs",
			"master", diverged, "addr", records[diverged].GetAddr())
		return diverged, l.Raft.Demote(ctx, diverged)
	}
	return diverged, nil
}

// stopForResync stops this master, whose state has diverged. The next start copies the others'
// state.
func (n *Node) stopForResync() error {
	err := n.Dir.MarkResync()
	if err == nil {
		err = dfserr.Errorf(dfserr.ErrCorrupt,
			"the metadata in %s has diverged from that of the other two masters. Restart this master, and it will copy theirs", n.Dir.Path())
	}
	n.Fail(err)
	return err
}
