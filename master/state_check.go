package master

import (
	"context"
	"path/filepath"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/kv"
	"dfs/master/raftlog"
	dfsv1 "dfs/proto/dfs/v1"
)

// All masters apply the same log, and must come to the same state. Each tells the others what hash
// its state had at some index, and whose was another one. When two agree that the third differs,
// that one loses its vote, removes what it has, and joins anew. Where only two can be compared
// nobody knows which is right, and a person is told.

// differing returns the masters that are known to have had another state than this one.
func (m *Master) differing() (others []string) {
	all, err := m.masters()
	if err != nil {
		return nil // it is enough to say so the next time
	}
	for id, r := range all {
		if id != m.dir.ident.Node && m.fsm.Differs(dfs.Index(r.GetSummed()), r.GetSum()) {
			others = append(others, masterID(id))
		}
	}
	slices.Sort(others)
	return others
}

// byName has the records by the masters' names in the log.
func byName(records map[uint64]*dfsv1.MasterRecord) map[string]*dfsv1.MasterRecord {
	all := make(map[string]*dfsv1.MasterRecord, len(records))
	for id, r := range records {
		all[masterID(id)] = r
	}
	return all
}

// differing returns which masters' states differ from that of another.
func differing(records map[string]*dfsv1.MasterRecord) map[string]bool {
	all := map[string]bool{}
	for id, r := range records {
		for _, other := range r.GetDiffers() {
			all[id], all[other] = true, true
		}
	}
	return all
}

// divergedMaster returns the master whose state differs from those of two others, which agree; "": none.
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

// checkStates takes its vote from a master whose state is not that of the others, and returns it.
// This one hands the lead over first.
func (l *leader) checkStates(ctx context.Context, records map[string]*dfsv1.MasterRecord, all []raftlog.Member) (odd string, err error) {
	if odd = divergedMaster(records); odd == "" {
		return "", nil
	}
	if odd == l.node.ID() {
		l.log.Error("the state of this master differs from that of the two others: another one is to lead")
		return odd, l.node.HandOver(ctx, "")
	}
	if slices.ContainsFunc(all, func(m raftlog.Member) bool { return m.ID == odd && m.Voter }) {
		l.log.Error("the state of one master differs from that of the two others: it is to copy theirs", "master", odd, "addr", records[odd].GetAddr())
		return odd, l.node.TakeVote(ctx, odd)
	}
	return odd, nil
}

// stopForResync ends this master, whose state is not that of the others. The next start copies theirs.
func (m *Master) stopForResync() error {
	err := m.dir.markResync()
	if err == nil {
		err = dfserr.Errorf(dfserr.ErrCorrupt, "the state in %s differs from that of the two other masters. Start this one again: it copies theirs", m.cfg.Dir)
	}
	m.fail(err)
	return err
}

// discardForResync removes what is to be copied from other masters. The state stays aside while there is
// room.
func (m *Master) discardForResync() error {
	if !m.dir.ident.Anew {
		return nil
	}
	m.log.Warn("the state differs from that of the other masters: it is set aside, and theirs is copied", "aside", filepath.Join(m.dir.statePath(), kv.SetAside))
	logFS, err := m.logFS()
	if err != nil {
		return err
	}
	if err := kv.Discard(m.dir.statePath()); err != nil {
		return err
	}
	if err := raftlog.Discard(logFS, logDir); err != nil {
		return err
	}
	return m.dir.emptied()
}
