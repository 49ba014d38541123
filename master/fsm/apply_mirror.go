package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
	"dfs/master/internal/state/schema"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file applies the steps of a mirror (docs/adr/0101-mirrors.md).

// These reasons for a stop are part of the state, so they may change only with a new apply level.
const (
	stoppedToPromote = "a promotion has begun, and is not complete"
	stoppedNoPair    = "the snapshot of its last complete round was deleted"
	stoppedNoPartial = "the snapshot of its partial round was deleted"
)

// mirrorOp is one running MirrorCommand. Its Mirror is a copy of the record, which the step edits.
type mirrorOp struct {
	op
	Mirror
	step *dfsv1.MirrorStep
	kept []byte // for Result.Kept
}

func (o op) changeMirror(r *dfsv1.MirrorCommand) (*dfsv1.Result, error) {
	if !o.t.rules.mirrors {
		return nil, dfserr.Errorf(dfserr.ErrUnsupported, "some masters do not support mirrors: upgrade them")
	}
	dir := dfs.InodeID(r.GetDirectory())
	n, err := o.t.liveDir(dir)
	if err != nil {
		return nil, err
	}
	m := &mirrorOp{op: o, Mirror: Mirror{dir, &dfsv1.MirrorRecord{}}, step: r.GetStep()}
	proto.Merge(m.MirrorRecord, o.t.mirror(dir).MirrorRecord)
	switch kind := m.step.GetKind(); kind {
	case dfsv1.MirrorStep_DRAIN:
		err = m.drain()
	case dfsv1.MirrorStep_UNDRAIN:
		m.Draining = false
	case dfsv1.MirrorStep_ADD, dfsv1.MirrorStep_ADOPT, dfsv1.MirrorStep_DEMOTE:
		err = m.protect(n)
	case dfsv1.MirrorStep_REMOVE:
		err = m.remove()
	case dfsv1.MirrorStep_OPEN, dfsv1.MirrorStep_FINISH, dfsv1.MirrorStep_FAIL, dfsv1.MirrorStep_STOP, dfsv1.MirrorStep_PROMOTE:
		err = m.advance()
	default:
		err = dfserr.Errorf(dfserr.ErrUnsupported, "step %d of a mirror", kind)
	}
	if err != nil {
		return nil, err
	}
	o.t.setMirror(m.Mirror)
	return &dfsv1.Result{Mirror: proto.CloneOf(m.MirrorRecord), Kept: m.kept}, nil
}

// setMirror stores a record, or deletes one that says nothing.
func (t *txn) setMirror(m Mirror) {
	if m.GetState() == dfsv1.MirrorRecord_PENDING && !m.GetDraining() {
		m.MirrorRecord = nil
	}
	t.rewriteSnapshotDir(m.Dir, func(d *dfsv1.DirectorySnapshots) { d.Mirror = m.MirrorRecord })
	t.changeSnapshotTotals(func(totals *dfsv1.SnapshotTotals) {
		switch i, found := slices.BinarySearch(totals.GetMirrors(), uint64(m.Dir)); {
		case found && m.MirrorRecord == nil:
			totals.Mirrors = slices.Delete(totals.Mirrors, i, i+1)
		case !found && m.MirrorRecord != nil:
			totals.Mirrors = slices.Insert(totals.Mirrors, i, uint64(m.Dir))
		}
	})
}

// drain stops the grants of delegations in a tree that may become protected.
func (m *mirrorOp) drain() error {
	t, all := m.t, dfs.Recast[dfs.InodeID](m.t.snapshots.GetMirrors())
	if err := t.checkCounted(); err != nil {
		return err
	}
	for _, other := range all {
		if other != m.Dir && t.mirror(other).active() && (t.isWithin(other, m.Dir) || t.isWithin(m.Dir, other)) {
			path, _ := t.pathOf(other)
			return dfserr.Errorf(dfserr.ErrInvalid, "mirrors cannot be nested, and %q belongs to one", path)
		}
	}
	switch {
	case len(all) >= maxMirrors && !slices.Contains(all, m.Dir):
		return dfserr.Errorf(dfserr.ErrTooBig, "the cluster has %d mirrors, which is the limit", maxMirrors)
	case t.isInTrash(m.Dir):
		return dfserr.Errorf(dfserr.ErrInvalid, "the directory is in a trash")
	}
	m.Draining = !m.Protected()
	return nil
}

// protect applies the steps that follow a drain.
func (m *mirrorOp) protect(n *namespace.Inode) (err error) {
	switch kind := m.step.GetKind(); {
	case !m.active():
		return dfserr.Errorf(dfserr.ErrConflict, "the mirror was promoted or removed meanwhile")
	case kind == dfsv1.MirrorStep_DEMOTE && m.IsCopy():
		return dfserr.Errorf(dfserr.ErrInvalid, "the directory is a mirror's copy: demote its source instead")
	case kind == dfsv1.MirrorStep_DEMOTE:
		m.State = dfsv1.MirrorRecord_DEMOTED
	case kind == dfsv1.MirrorStep_ADD && m.Protected():
		return dfserr.Errorf(dfserr.ErrExist, "the directory already belongs to a mirror")
	case kind == dfsv1.MirrorStep_ADD && n.Entries > 0:
		return dfserr.Errorf(dfserr.ErrNotEmpty, "the directory has files, which the mirror would replace")
	default:
		err = m.becomeCopy(n)
	}
	m.Draining, m.Version = false, uint64(m.t.index)
	return err
}

func (m *mirrorOp) becomeCopy(n *namespace.Inode) (err error) {
	t, pair, partial := m.t, m.step.GetPair(), proto.CloneOf(m.step.GetPartial())
	if pair != nil {
		err = m.adoptPair(pair)
	}
	if partial != nil && err == nil {
		partial.Undone = m.Partial.GetUndone() && m.partialSnapshot() == partial.GetPair().GetOwn()
		err = m.adoptPair(partial.GetPair())
	}
	if err != nil {
		return err
	}
	if pair.GetOwn() != m.GetPair().GetOwn() {
		err = m.releasePair()
	}
	if err == nil && n.Entries > 0 { // this also gives every chunk a new version before its next write
		m.kept, err = m.take("before-adopt")
	}
	if !slices.ContainsFunc(t.dirSnapshots(m.Dir).GetSchedules(), func(s *dfsv1.Schedule) bool { return !s.GetHistory() }) {
		t.changeSnapshotDir(m.Dir, func(d *dfsv1.DirectorySnapshots) {
			d.Schedules = append(d.Schedules,
				&dfsv1.Schedule{EveryNs: int64(time.Hour), Keep: mirrorHours}, &dfsv1.Schedule{EveryNs: int64(24 * time.Hour), Keep: mirrorDays})
			slices.SortFunc(d.Schedules, compareSchedules)
		})
	}
	lagsSince := m.env.Now
	if t.rules.adoptionKeepsLag && m.IsCopy() {
		lagsSince = cmp.Or(m.SyncedNs, m.AddedNs)
	}
	m.MirrorRecord = &dfsv1.MirrorRecord{
		State: dfsv1.MirrorRecord_COPY, Source: m.step.GetSource(), Pair: pair, Partial: partial, Unfinished: true,
		AddedNs: lagsSince, MaxLagNs: m.step.GetMaxLagNs(), Note: m.step.GetNote(),
	}
	return err
}

// adoptPair takes over the own snapshot of a pair.
func (m *mirrorOp) adoptPair(pair *dfsv1.MirrorPair) error {
	s := m.t.snapshot(dfs.Index(pair.GetOwn()))
	if s.Dir() != m.Dir || s.GetEveryNs() != 0 || pair.GetSource() == 0 {
		return dfserr.Errorf(dfserr.ErrInvalid, "snapshot %d cannot be the base of this mirror", s.Index)
	}
	owned := proto.CloneOf(s.SnapshotRecord)
	owned.Mirror, owned.Protected = "", true // the other site's login must no longer delete it
	m.t.dirty.set(schema.AppendSnapshotKey(nil, s.Index), owned)
	return nil
}

// advance applies the steps that rely on what their sender has read of the record.
func (m *mirrorOp) advance() (err error) {
	switch kind := m.step.GetKind(); {
	case kind == dfsv1.MirrorStep_PROMOTE && m.State == dfsv1.MirrorRecord_PROMOTED:
		return nil
	case m.Version != m.step.GetVersion():
		return dfserr.Errorf(dfserr.ErrConflict, "another command has changed the mirror meanwhile")
	case m.IsCopy() && m.Partial != nil && !m.step.GetKnowsPartial() && kind != dfsv1.MirrorStep_FAIL:
		return dfserr.Errorf(dfserr.ErrInvalid, "the copy has outdated entries, which this version of dfs cannot handle: upgrade it")
	case kind == dfsv1.MirrorStep_PROMOTE:
		err = m.promote()
	case !m.IsCopy():
		return dfserr.Errorf(dfserr.ErrConflict, "the directory is not a mirror's copy")
	case kind == dfsv1.MirrorStep_FAIL:
		m.Failure, m.Note = m.step.GetReason(), m.step.GetNote()
		return nil
	case kind == dfsv1.MirrorStep_STOP:
		m.Stopped, m.Session = m.step.GetReason(), 0
	case kind == dfsv1.MirrorStep_OPEN:
		err = m.open()
	case m.Session != uint64(m.env.Session) || m.Target == 0:
		return dfserr.Errorf(dfserr.ErrConflict, "this client has no open round")
	default:
		err = m.finish()
	}
	m.Version = uint64(m.t.index)
	return err
}

// open opens a round. One without a target rolls the tree back for a promotion.
func (m *mirrorOp) open() (err error) {
	target := m.step.GetTarget()
	switch {
	case target != 0 && m.Stopped != "":
		return dfserr.Errorf(dfserr.ErrConflict, "the mirror is stopped: %s", m.Stopped)
	case target == 0 && m.Pair == nil && m.Partial == nil:
		return dfserr.Errorf(dfserr.ErrInvalid, "the mirror has no complete round to return to; 'dfs mirror rm' makes the copy writable as it is")
	case target == 0 && m.Stopped != stoppedToPromote:
		if changed, _ := m.t.ChangedSince(dfs.Index(cmp.Or(m.partialSnapshot(), m.Pair.GetOwn()))); changed {
			m.kept, err = m.take("before-promote")
		}
		m.Stopped = stoppedToPromote
	}
	if err != nil {
		return err
	}
	if target != m.Target {
		m.Target, m.TargetNs = target, m.env.Now-max(0, m.step.GetTargetAgeNs())
	}
	m.fenceRound()
	m.Unfinished, m.Session, m.Note = true, uint64(m.env.Session), m.step.GetNote()
	m.t.setSession(m.env.Session, func(s *dfsv1.SessionRecord) { s.Mirror = uint64(m.Dir) })
	return m.t.checkCounted()
}

// fenceRound keeps an unfinished round from writing under the chunk versions that it knows. It acts
// like a snapshot that is deleted at once: each chunk gets a new version before its next write.
func (m *mirrorOp) fenceRound() {
	if m.Unfinished {
		m.t.changeSnapshotTotals(func(totals *dfsv1.SnapshotTotals) { totals.NewestDeleted = uint64(m.t.index) })
	}
}

// finish records the open round. A partial one leaves the last complete round as it is.
func (m *mirrorOp) finish() error {
	if !m.Partial.GetUndone() {
		if err := m.deleteOwn(m.Partial.GetPair()); err != nil {
			return err
		}
	}
	m.Partial, m.Note = nil, m.step.GetNote()
	outdated := m.step.GetPartial().GetOutdated()
	if len(outdated) == 0 {
		m.SyncedNs = m.TargetNs
		return m.complete(m.Target)
	}
	m.Partial = &dfsv1.PartialRound{Pair: &dfsv1.MirrorPair{Own: uint64(m.t.index), Source: m.Target}, Outdated: outdated, SyncedNs: m.TargetNs}
	m.closeRound()
	_, err := m.take("partial")
	return err
}

// complete closes the round, and pairs the live tree with one of the source's snapshots.
func (m *mirrorOp) complete(source uint64) error {
	m.closeRound()
	if err := m.deleteOwn(m.Pair); err != nil {
		return err
	}
	m.Pair = &dfsv1.MirrorPair{Own: uint64(m.t.index), Source: source}
	_, err := m.take("mirror")
	return err
}

func (m *mirrorOp) closeRound() {
	m.Unfinished, m.Session, m.Target, m.TargetNs, m.Failure = false, 0, 0, 0, ""
}

func (m *mirrorOp) promote() (err error) {
	switch toPartial := m.step.GetPartial() != nil; {
	case m.Source == nil: // it has never been a copy
		m.Reset()
		return nil
	case m.Unfinished && (m.Session != uint64(m.env.Session) || m.Target != 0):
		return dfserr.Errorf(dfserr.ErrConflict, "the copy has an unfinished round, which must be rolled back first")
	case toPartial && m.Partial == nil:
		return dfserr.Errorf(dfserr.ErrInvalid, "the copy has no partial round")
	case toPartial:
		m.Partial.Undone = false
		m.fenceRound()
		m.closeRound()
	case m.IsCopy() && m.Partial != nil && (!m.Unfinished || m.Pair == nil):
		return dfserr.Errorf(dfserr.ErrConflict, "the copy has outdated entries, and must first be rolled back to a complete round")
	case m.Unfinished:
		err = m.finishRollback()
	}
	if m.IsCopy() {
		m.Failure = m.step.GetReason()
	}
	m.pauseExpiry()
	m.State, m.Stopped = dfsv1.MirrorRecord_PROMOTED, ""
	return err
}

// finishRollback closes a rollback to the last complete round. A tree that lacks files does not
// equal the source's snapshot, so the old pair then stays.
func (m *mirrorOp) finishRollback() error {
	if m.Partial != nil {
		m.Partial.Undone = true
	}
	if m.step.GetReason() == "" {
		return m.complete(m.Pair.GetSource())
	}
	m.fenceRound()
	m.closeRound()
	return nil
}

func (m *mirrorOp) remove() error {
	if m.t.mirror(m.Dir).MirrorRecord == nil {
		return dfserr.Errorf(dfserr.ErrNotExist, "the directory belongs to no mirror")
	}
	m.fenceRound()
	m.pauseExpiry()
	err := m.releasePair()
	m.Reset()
	return err
}

// releasePair deletes the pair's snapshot, unless that may be the only consistent state.
func (m *mirrorOp) releasePair() error {
	lacksFiles := !m.IsCopy() && m.Failure != ""
	if m.Pair == nil || m.Unfinished || m.Partial != nil || lacksFiles {
		m.kept = m.t.snapshot(dfs.Index(m.Pair.GetOwn())).GetName()
		return nil
	}
	return m.deleteOwn(m.Pair)
}

// deleteOwn deletes the own snapshot of a pair, which may be nil.
func (m *mirrorOp) deleteOwn(pair *dfsv1.MirrorPair) error {
	if pair == nil {
		return nil
	}
	return m.deleteSnapshot(&dfsv1.DeleteSnapshotCommand{Snapshot: pair.GetOwn()})
}

// take takes a protected snapshot. A command can take only one.
func (m *mirrorOp) take(prefix string) (name []byte, _ error) {
	name = fmt.Appendf(nil, "%s-%s-%d", prefix, time.Unix(0, m.env.Now).UTC().Format("20060102T150405Z"), m.t.index)
	return name, m.takeSnapshot(&dfsv1.TakeSnapshotCommand{Directory: uint64(m.Dir), Name: name, Protected: true})
}

// pauseExpiry runs before a copy becomes writable. It pauses the rules in the tree. For a rule
// above, the tree counts as having just been moved there.
func (m *mirrorOp) pauseExpiry() {
	if !m.IsCopy() {
		return
	}
	bytes := int64(0)
	_ = m.t.scanIDs(schema.KeyExpiry, 0, func(dir uint64, value any) bool { // fail keeps any error
		if rule := value.(*dfsv1.ExpiryRecord); m.t.isWithin(dfs.InodeID(dir), m.Dir) {
			rule.Pause, rule.Index = dfsv1.ExpiryPause_EXPIRY_PAUSE_MIRROR, uint64(m.t.index)
			m.t.dirty.set(schema.AppendExpiryKey(nil, dfs.InodeID(dir)), rule)
			bytes += weight(nil, rule) + int64(proto.Size(rule))
		}
		return bytes < maxPausedBytes
	})
	if n, ok, _ := m.t.Inode(m.Dir); ok {
		n.MovedAt = m.env.Now
		m.t.SetInode(m.Dir, n)
	}
}

// unpair runs when a snapshot is deleted. A copy that loses the snapshot of a pair stops.
func (t *txn) unpair(s Snapshot) {
	m := t.mirror(s.Dir())
	if !m.uses(uint64(s.Index)) {
		return
	}
	m.MirrorRecord = proto.CloneOf(m.MirrorRecord)
	why := stoppedNoPair
	if m.partialSnapshot() == uint64(s.Index) {
		m.Partial, m.Unfinished, why = nil, m.IsCopy(), stoppedNoPartial
	} else {
		m.Pair = nil
	}
	if m.Session, m.Version = 0, uint64(t.index); m.IsCopy() {
		m.Stopped = why
	}
	t.setMirror(m)
}

// checkMirrorSnapshot keeps schedules and further mirrors from taking a snapshot of half a round,
// and limits the snapshots of a mirror login.
func (t *txn) checkMirrorSnapshot(r *dfsv1.TakeSnapshotCommand) error {
	dir, login := dfs.InodeID(r.GetDirectory()), r.GetMirror()
	if (r.GetEveryNs() != 0 || login != "") && t.mirrorAbove(dir).GetUnfinished() {
		return dfserr.Errorf(dfserr.ErrConflict, "the directory is a mirror's copy whose round is unfinished")
	}
	if login == "" {
		return nil
	}
	all, err := t.SnapshotsOf(dir)
	if own := slices.DeleteFunc(all, func(s Snapshot) bool { return s.GetMirror() != login }); len(own) >= maxLoginSnapshots {
		return dfserr.Errorf(dfserr.ErrTooBig, "the mirror login %s has %d snapshots, which is the limit: each mirror needs its own login", login, len(own))
	}
	return err
}
