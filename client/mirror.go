package client

import (
	"cmp"
	"context"
	"strings"
	"time"

	"dfs/client/internal/masters"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	dfsv1 "dfs/proto/dfs/v1"
)

// This file reads and changes the records of mirrors (docs/adr/0101-mirrors.md). It copies nothing:
// 'dfs mirror' does that between OpenMirrorRound and FinishMirrorRound.

// MirrorState says which part a directory plays in a mirror.
type MirrorState string

// The states of a Mirror.
const (
	MirrorCopy     MirrorState = "copy"     // only a round may change the tree
	MirrorPromoted MirrorState = "promoted" // a former copy, which is writable and keeps its pair for a failback
	MirrorDemoted  MirrorState = "demoted"  // nobody may change the tree
	MirrorPending  MirrorState = "pending"  // AddMirror or DemoteMirror has not finished, and the tree is writable
)

// MirrorSource identifies the directory that a mirror copies. The masters only store it.
type MirrorSource struct {
	Address string
	Cluster ClusterID
	Dir     InodeID
}

// MirrorPair has the IDs of two equal snapshots, one in each cluster. The zero value means none.
type MirrorPair struct{ Own, Source Index }

// Mirror describes one side of a mirror.
type Mirror struct {
	Path    string
	Dir     InodeID
	State   MirrorState
	Source  MirrorSource
	Pair    MirrorPair    // of the last complete round
	Partial *PartialRound // nil unless a later round has left entries outdated
	// Version changes with every step but FailMirrorRound. The calls that take a Mirror fail with
	// ErrConflict if it is outdated.
	Version Index

	Unfinished bool  // the live tree is not the result of a finished round
	Target     Index // the source's snapshot that the unfinished round copies, or 0
	Running    bool  // the session of the open round exists

	Synced      time.Time     // when the last complete round asked for its target; zero if there was none
	Lag, MaxLag time.Duration // Lag counts from Synced, or else from AddMirror
	Failure     string        // why the last run failed, or what the promotion has left out
	Stopped     string        // why no round may be opened

	Kept string // the name of a snapshot that the call has left to the administrator
	Note string // up to 4 KiB for the next run, which OpenMirrorRound, FailMirrorRound and FinishMirrorRound store
}

// MirrorReport is the health of the mirrors into and out of a cluster. Only administrators and
// monitors get its lists.
type MirrorReport struct {
	Lagging, Stopped int64    // numbers of copies
	Partial          int64    // the number of copies with outdated entries
	Examples         []Mirror // some of those
	OldSnapshots     int64    // snapshots that have waited for another cluster for more than a week
	OldPaths         []string // some of those
}

func mirrorOf(info *dfsv1.MirrorInfo) Mirror {
	r, source := info.GetRecord(), info.GetRecord().GetSource()
	m := Mirror{
		Path: string(info.GetPath()), Dir: InodeID(info.GetDirectory()), State: MirrorState(strings.ToLower(r.GetState().String())),
		Source: MirrorSource{string(source.GetAddress()), ClusterID(source.GetCluster()), InodeID(source.GetDirectory())},
		Pair:   MirrorPair{Index(r.GetPair().GetOwn()), Index(r.GetPair().GetSource())}, Version: Index(r.GetVersion()),
		Unfinished: r.GetUnfinished(), Target: Index(r.GetTarget()), Running: info.GetRunning(),
		Lag: time.Duration(info.GetLagNs()), MaxLag: time.Duration(r.GetMaxLagNs()),
		Failure: r.GetFailure(), Stopped: r.GetStopped(), Note: string(r.GetNote()), Partial: partialRoundOf(r.GetPartial()),
	}
	if ns := r.GetSyncedNs(); ns != 0 {
		m.Synced = time.Unix(0, ns)
	}
	return m
}

func mirrorsOf(infos []*dfsv1.MirrorInfo) (list []Mirror) {
	for _, info := range infos {
		list = append(list, mirrorOf(info))
	}
	return list
}

func mirrorReportOf(r *dfsv1.MirrorReport) MirrorReport {
	out := MirrorReport{
		Lagging: r.GetLagging(), Stopped: r.GetStopped(), Partial: r.GetPartial(), Examples: mirrorsOf(r.GetMirrors()), OldSnapshots: r.GetOldSnapshots(),
	}
	for _, path := range r.GetOldPaths() {
		out.OldPaths = append(out.OldPaths, string(path))
	}
	return out
}

// Mirrors returns the cluster's mirrors in no particular order. Only an administrator may call it.
func (a Admin) Mirrors(ctx context.Context) ([]Mirror, error) {
	reply, err := ask(ctx, a.c, dfsv1.MasterClient.ListMirrors, &dfsv1.ListMirrorsRequest{Caller: a.c.caller})
	return mirrorsOf(reply.GetMirrors()), err
}

// Mirror returns a directory's own mirror, or ErrNotExist. Root may call it with any login.
func (a Admin) Mirror(ctx context.Context, dir string) (m Mirror, err error) {
	err = callAbout(ctx, "read mirror", dir, func(r *dfsv1.Ref) error {
		reply, err := ask(ctx, a.c, dfsv1.MasterClient.ListMirrors, &dfsv1.ListMirrorsRequest{Caller: a.c.caller, Ref: r})
		if len(reply.GetMirrors()) == 0 {
			return cmp.Or(err, dfserr.Errorf(dfserr.ErrNotExist, "the directory belongs to no mirror"))
		}
		m = mirrorOf(reply.GetMirrors()[0])
		return nil
	})
	return m, err
}

// AddMirrorOptions configures Admin.AddMirror.
type AddMirrorOptions struct {
	Source MirrorSource
	// Adopt accepts a directory that has files or belongs to a mirror. Its files are first kept in
	// a snapshot.
	Adopt  bool
	Pair   MirrorPair    // with Adopt: the base of the first round, if there is one
	MaxLag time.Duration // health reports a greater lag; 0 means an hour
	Note   string
	// Partial is, with Adopt, a newer base than Pair.
	Partial *PartialRound
}

// AddMirror makes a directory a copy. If it has no schedule, it gets 24 hourly and 30 daily
// snapshots. The error is ErrNotEmpty or ErrExist if it needs Adopt, and ErrInvalid if mirrors
// would be nested. Only an administrator may make this call and the following ones.
func (a Admin) AddMirror(ctx context.Context, dir string, o AddMirrorOptions) (Mirror, error) {
	step := &dfsv1.MirrorStep{
		Kind: dfsv1.MirrorStep_ADD, MaxLagNs: int64(cmp.Or(o.MaxLag, time.Hour)),
		Source: &dfsv1.MirrorSource{Address: []byte(o.Source.Address), Cluster: uint64(o.Source.Cluster), Directory: uint64(o.Source.Dir)},
	}
	if o.Adopt {
		step.Kind, step.Partial = dfsv1.MirrorStep_ADOPT, o.Partial.message()
	}
	if o.Adopt && o.Pair != (MirrorPair{}) {
		step.Pair = &dfsv1.MirrorPair{Own: uint64(o.Pair.Own), Source: uint64(o.Pair.Source)}
	}
	return a.mirrorStep(ctx, "add mirror", Mirror{Path: dir, Note: o.Note}, step)
}

// OpenMirrorRound lets this client change a copy, and fences any earlier round. target is the
// source's snapshot, for which the caller has asked at the given time. Target 0 stops the mirror,
// and opens a round in which the caller rolls the tree back to its pair before PromoteMirror.
//
// From then on the client can change nothing but the tree of its latest round, and only while that
// round is open. Everything else fails with ErrReadOnly.
func (a Admin) OpenMirrorRound(ctx context.Context, m Mirror, target Index, asked time.Time) (Mirror, error) {
	a.c.masters.BindToMirror(m.Dir)
	step := &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_OPEN, Target: uint64(target), TargetAgeNs: int64(time.Since(asked))}
	return a.mirrorStep(ctx, "open round", m, step)
}

// FinishMirrorRound takes the copy's snapshot, pairs it with the target, and deletes that of the
// previous pair. The caller must have synced and closed its files.
func (a Admin) FinishMirrorRound(ctx context.Context, m Mirror) (Mirror, error) {
	return a.mirrorStep(ctx, "finish round", m, &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_FINISH})
}

// FailMirrorRound records why a run has failed, whether or not it has opened a round.
func (a Admin) FailMirrorRound(ctx context.Context, m Mirror, why string) error {
	_, err := a.mirrorStep(ctx, "record failed round", m, &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_FAIL, Reason: why})
	return err
}

// StopMirror refuses further rounds until AddMirror adopts the copy.
func (a Admin) StopMirror(ctx context.Context, m Mirror, why string) error {
	_, err := a.mirrorStep(ctx, "stop mirror", m, &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_STOP, Reason: why})
	return err
}

// PromoteMirror makes a copy or a demoted directory writable, and pauses the expiry rules in a
// copy. The caller must first roll back an Unfinished or Partial copy; see OpenMirrorRound.
func (a Admin) PromoteMirror(ctx context.Context, m Mirror) (Mirror, error) {
	m, err := a.mirrorStep(ctx, "promote", m, &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_PROMOTE})
	if err == nil {
		m.State = MirrorPromoted // a directory that has never been a copy keeps no record
	}
	return m, err
}

// DemoteMirror makes a tree read-only. A later snapshot has all that was ever synced or closed.
// It fails while a client that may have unsent changes there does not answer.
func (a Admin) DemoteMirror(ctx context.Context, dir string) (Mirror, error) {
	return a.mirrorStep(ctx, "demote", Mirror{Path: dir}, &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_DEMOTE})
}

// RemoveMirror makes a directory an ordinary one. It deletes the snapshot of the pair, unless the
// copy is Unfinished or Partial, or its promotion has left files out. Only Path, Dir and Kept of
// the result mean anything.
func (a Admin) RemoveMirror(ctx context.Context, dir string) (Mirror, error) {
	return a.mirrorStep(ctx, "remove mirror", Mirror{Path: dir}, &dfsv1.MirrorStep{Kind: dfsv1.MirrorStep_REMOVE})
}

// mirrorStep returns the mirror after a step, or m with an error.
func (a Admin) mirrorStep(ctx context.Context, op string, m Mirror, step *dfsv1.MirrorStep) (Mirror, error) {
	defer a.c.masters.Snapshots.Doubt()
	step.Version, step.Note, step.KnowsPartial = uint64(m.Version), []byte(m.Note), m.Partial != nil
	if why, keep := step.GetReason(), 500; len(why) > dfs.KiB { // the cause follows a path, which can be long
		step.Reason = why[:keep] + "..." + why[len(why)-keep:]
	}
	step.Reason = strings.ToValidUTF8(step.GetReason(), "?")
	barrier := masters.Committed // a failed round may have writes that never finish
	if kind := step.GetKind(); kind == dfsv1.MirrorStep_FINISH || kind == dfsv1.MirrorStep_PROMOTE {
		barrier = masters.Flushed
	}
	var reply *dfsv1.ChangeMirrorReply
	err := callAbout(ctx, op, m.Path, func(r *dfsv1.Ref) error {
		if m.Dir != 0 { // a directory above it may have been renamed
			r = &dfsv1.Ref{Inode: uint64(m.Dir)}
		}
		return a.c.pending.ByPath(ctx, a.c.caller, barrier, func(ctx context.Context, c dfsv1.MasterClient, h *dfsv1.MutationHeader) (err error) {
			reply, err = c.ChangeMirror(ctx, &dfsv1.ChangeMirrorRequest{Header: h, Ref: r, Step: step})
			return err
		})
	})
	if err == nil {
		m = mirrorOf(reply.GetMirror())
		m.Kept = string(reply.GetKept())
	}
	return m, err
}
