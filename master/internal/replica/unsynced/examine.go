package unsynced

import (
	"cmp"
	"context"
	"slices"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/master/chunks"
	"dfs/master/fsm"
	"dfs/master/internal/replica/chunkcalls"
	"dfs/master/internal/replica/records"
	"dfs/master/internal/state/flaw"
	dfsv1 "dfs/proto/dfs/v1"
)

// An outcome says what has become of the writes of a marked chunk.
type outcome int

const (
	intact      outcome = iota // a log has them
	awaited                    // a server that is away or does not answer may have them
	absent                     // a dead server or an absent disk may have them
	lostToPower                // a power failure has taken them
	damaged                    // something else may have taken them
)

// A member is what the leader knows of one replica of a marked chunk.
type member struct {
	server                    dfs.ServerID
	joining                   bool // it may never have had the writes
	alive, dead               bool
	refused                   bool   // it is down only because its release is too old
	powerFailed, disksChanged bool   // since the file was marked and the chunk created
	wasOnlyLate               bool   // see records.WasOnlyLate
	returnedAt                uint64 // the index of its latest return from a power failure

	answered bool
	hidden   bool                // it has no log, except perhaps on an absent disk
	log      *dfsv1.ReplicaState // nil if it has none
}

// keptPower reports whether the member shows that no power failure has taken the writes.
func (m member) keptPower() bool { return m.alive && !m.joining && !m.powerFailed }

// away reports whether the member's log, if any, is out of reach.
func (m member) away() bool { return !m.alive || m.hidden }

// explained reports whether a power failure explains all that the member lacks.
func (m member) explained(c *dfsv1.UnsyncedChunk) bool {
	switch {
	case m.joining:
		return true
	case !m.powerFailed || c.GetDamaged():
		return false
	case m.log == nil:
		return !m.disksChanged
	case flaw.Any(m.log, flaw.Stale) && (m.disksChanged || !m.wasOnlyLate):
		return false
	}
	return !flaw.Any(m.log, flaw.Unusable|flaw.ReadOnly)
}

// membersOf returns the members of a marked chunk, without their logs.
func (t *Tracker) membersOf(mark fsm.Mark, r *chunks.Record) ([]member, error) {
	members := make([]member, len(r.Replicas))
	for i, s := range r.Replicas { // before the view: a server registers after its power failure is committed
		members[i] = member{server: s, joining: !records.UpToDate(s, r), alive: t.Fleet.Alive(s), dead: t.Fleet.Dead(s)}
		server, _ := t.Fleet.Lookup(s)
		members[i].refused = server.Refusal != ""
	}
	v, err := t.Meta.View()
	if err != nil {
		return nil, err
	}
	defer v.Close()
	since := max(mark.GetSince(), uint64(r.Birth))
	for i, s := range r.Replicas {
		known, err := v.Server(s)
		if err != nil {
			return nil, err
		}
		members[i].returnedAt, members[i].wasOnlyLate = known.GetPowerFailedAt(), records.WasOnlyLate(known)
		members[i].powerFailed, members[i].disksChanged = known.GetPowerFailedAt() > since, known.GetDisksChangedAt() > since
	}
	return members, nil
}

// askLogs asks the members about their logs, until one has all writes.
func (t *Tracker) askLogs(ctx context.Context, c *dfsv1.UnsyncedChunk, r *chunks.Record, members []member) {
	for i := range members {
		m := &members[i]
		if !m.alive {
			continue
		}
		server, _ := t.Fleet.Lookup(m.server)
		knowsDisks := t.Fleet.KnowsStaleDisks(m.server, server.Incarnation)
		log, err := t.Calls.Stat(ctx, m.server, dfs.ChunkID(c.GetChunk()))
		if records.IsGone(err) && !m.joining && t.Fleet.MayHideLogs(m.server, r.LogsSince()) {
			m.hidden = knowsDisks
			continue
		}
		if s := dfserr.Sentinel(err); s == dfserr.ErrCorrupt || s == dfserr.ErrDiskFailed {
			log, err = &dfsv1.ReplicaState{Unusable: true}, nil
		}
		if m.log, m.answered = log, err == nil || records.IsGone(err); m.has(r, dueLength(c, members)) {
			return
		}
	}
}

// dueLength returns the length that a writer has announced for a chunk, or 0 if a server has kept
// its power since, so that those bytes may still be on their way.
func dueLength(c *dfsv1.UnsyncedChunk, members []member) int64 {
	if slices.ContainsFunc(members, func(m member) bool { return m.alive && !m.joining && m.returnedAt < c.GetAppendedAt() }) {
		return 0
	}
	return c.GetAppended()
}

// has reports whether a member has all that a record requires, and at least a length.
func (m member) has(r *chunks.Record, length int64) bool {
	return m.answered && (m.log != nil || !r.Born) && !flaw.Any(m.log, flaw.Unusable) && !chunkcalls.IsShort(m.log, r) && m.log.GetLength() >= length
}

// judge returns the outcome of a marked chunk.
func judge(c *dfsv1.UnsyncedChunk, r *chunks.Record, members []member) outcome {
	some := func(is func(member) bool) bool { return slices.ContainsFunc(members, is) }
	switch {
	case some(func(m member) bool { return m.has(r, dueLength(c, members)) }):
		return intact
	case some(func(m member) bool { return !m.answered && !m.dead && !m.hidden }):
		return awaited
	case some(func(m member) bool { return !m.answered }):
		return absent
	case hasSynced(c, slices.MinFunc(members, longestFirst).log) && !some(func(m member) bool { return !m.explained(c) }):
		return lostToPower
	case some(func(m member) bool { return m.has(r, 0) }): // the appended bytes may never have been acknowledged
		return intact
	}
	return damaged
}

// withoutAbsent returns the members that are back, if a chunk with a loss may continue without the
// others. Two power failures end the guarantee for unsynced writes, and a machine that does not
// boot again must not lock a database out of its synced bytes. A refused server needs only an
// upgrade, so the chunk waits for it.
func withoutAbsent(c *dfsv1.UnsyncedChunk, r *chunks.Record, members []member) []member {
	if slices.ContainsFunc(members, func(m member) bool { return m.refused && !m.joining }) {
		return nil
	}
	back := slices.DeleteFunc(slices.Clone(members), func(m member) bool { return m.away() || m.joining })
	away := slices.ContainsFunc(members, member.away)
	mayBeSynced := !slices.ContainsFunc(back, func(m member) bool { return m.log.GetSeq() == 0 }) // the masters do not see every sync
	if !away || !mayBeSynced && !c.GetLogSynced() || len(back) < 2 || judge(c, r, back) != lostToPower {
		return nil
	}
	return back
}

// longestFirst orders members by their logs.
func longestFirst(a, b member) int {
	return cmp.Or(cmp.Compare(b.log.GetLastVersion(), a.log.GetLastVersion()), cmp.Compare(b.log.GetSeq(), a.log.GetSeq()),
		cmp.Compare(b.log.GetVersion(), a.log.GetVersion()))
}

// hasSynced reports whether a log, which may be nil, has all that is known to have been synced.
func hasSynced(c *dfsv1.UnsyncedChunk, log *dfsv1.ReplicaState) bool {
	return (log != nil || !c.GetLogSynced()) && log.GetSeq() >= c.GetSyncedSeq()
}

// LacksOnlyUnsynced reports whether a power failure explains all that a member's log lacks. The log
// is nil if the member has none.
func (t *Tracker) LacksOnlyUnsynced(id dfs.ChunkID, r *chunks.Record, server dfs.ServerID, log *dfsv1.ReplicaState) bool {
	mark := t.MarkOf(r.Inode)
	members, _ := t.membersOf(mark, r) // none after an error
	c := mark.Chunk(id)
	return c != nil && hasSynced(c, log) && slices.ContainsFunc(members, func(m member) bool {
		m.log = log
		return m.server == server && !m.joining && m.explained(c)
	})
}
