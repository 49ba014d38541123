package client

import (
	"context"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

// PartialRound is a finished round of a mirror whose snapshots are equal except at and below its
// outdated entries. It is the base of the next round.
type PartialRound struct {
	Pair     MirrorPair
	Outdated []OutdatedEntry // Admin.Mirrors and MirrorReport have only a few of them
	Synced   time.Time       // when it asked for its target; zero after an adoption
	Undone   bool            // the last promotion has returned to the complete round instead
}

// OutdatedEntry is a name that a round has not brought up to date. Paths are relative to the
// mirror's directory.
type OutdatedEntry struct {
	Path, Reason string
	KeptFor      string // set if Path is only the former name of this entry, or of something below it
}

// FinishPartialRound is FinishMirrorRound for a round that has left some entries outdated. The last
// complete round keeps its snapshot. The error is ErrTooBig if the entries take more than 48 KiB.
func (a Admin) FinishPartialRound(ctx context.Context, m Mirror, outdated []OutdatedEntry) (Mirror, error) {
	round := &PartialRound{Outdated: outdated}
	return a.mirrorStep(ctx, "finish round", m, &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_FINISH, Partial: round.message()})
}

// PromoteMirrorOptions configures Admin.PromoteMirrorWith.
type PromoteMirrorOptions struct {
	Partial bool // the caller has chosen the partial round
	// LeftOut describes any files that the rollback could not put back. It becomes
	// Mirror.Failure, and the round keeps its snapshot.
	LeftOut string
}

// PromoteMirrorWith is PromoteMirror for a copy, with options.
func (a Admin) PromoteMirrorWith(ctx context.Context, m Mirror, o PromoteMirrorOptions) (Mirror, error) {
	step := &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_PROMOTE, Reason: o.LeftOut}
	if o.Partial {
		step.Partial = &dfsv1.PartialRound{}
	}
	return a.mirrorStep(ctx, "promote", m, step)
}

func (p *PartialRound) message() *dfsv1.PartialRound {
	if p == nil {
		return nil
	}
	r := &dfsv1.PartialRound{Pair: &dfsv1.MirrorPair{Own: uint64(p.Pair.Own), Source: uint64(p.Pair.Source)}}
	for _, e := range p.Outdated {
		r.Outdated = append(r.Outdated, &dfsv1.OutdatedEntry{Path: []byte(e.Path), Reason: e.Reason, KeptFor: []byte(e.KeptFor)})
	}
	return r
}

func partialRoundOf(r *dfsv1.PartialRound) *PartialRound {
	if r == nil {
		return nil
	}
	p := &PartialRound{Pair: MirrorPair{Index(r.GetPair().GetOwn()), Index(r.GetPair().GetSource())}, Undone: r.GetUndone()}
	for _, e := range r.GetOutdated() {
		p.Outdated = append(p.Outdated, OutdatedEntry{string(e.GetPath()), e.GetReason(), string(e.GetKeptFor())})
	}
	if ns := r.GetSyncedNs(); ns != 0 {
		p.Synced = time.Unix(0, ns)
	}
	return p
}
