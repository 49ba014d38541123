package mirrorcmd

import (
	"context"
	"fmt"
	"path"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/reconcile"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/wording"
)

// This file has the commands that change who may write a directory.

func runDemote(ctx context.Context, sh *shell.Shell, args []string) error {
	own, err := operandSite(ctx, sh, args[0])
	if err != nil {
		return err
	}
	if err := own.advance(own.Client.Admin().DemoteMirror(own.Pin(ctx), own.Path)); err != nil {
		return err
	}
	return own.report(ctx, sh, "%s is read-only. In the copy's cluster, run rounds until one says that the source is demoted, and then 'dfs mirror promote'.", own.Shown)
}

func runPromote(ctx context.Context, sh *shell.Shell, args []string) error {
	own, err := operandMirror(ctx, sh, args[0])
	if err != nil {
		return err
	}
	if own.record.State == client.MirrorCopy {
		return promoteCopy(ctx, sh, own)
	}
	if m := own.record; sh.Opts.On("partial") && m.Partial != nil && m.Partial.Undone {
		return cli.Failuref(own.Shown, "was already promoted as of its last complete round; for the partial one, which undoes all later writes, run: %s",
			own.rollbackCommand(own.newestRound()))
	}
	if err := own.advance(own.Client.Admin().PromoteMirror(ctx, own.record)); err != nil {
		return err
	}
	for _, note := range own.promotionNotes() {
		sh.Notify("%s", note)
	}
	return own.report(ctx, sh, "%s is writable.", own.Shown)
}

// promoteCopy makes a copy writable as of its last complete round, or of its partial one.
func promoteCopy(ctx context.Context, sh *shell.Shell, own *site) (err error) {
	was, o := own.record, client.PromoteMirrorOptions{}
	id, synced, undo := was.Pair.Own, was.Synced, ""
	if adopted, ok := own.adoptedFiles(); ok {
		undo = fmt.Sprintf(" For the files that it had at --adopt, run: %s", own.rollbackCommand(adopted.Name))
	}
	switch {
	case was.Partial == nil:
	case sh.Opts.On("partial"):
		id, synced, o.Partial = was.Partial.Pair.Own, was.Partial.Synced, true
		sh.Notify("Taking the partial round, which has %s.", outdatedCount(was.Partial))
	case id == 0:
		return cli.Failuref(own.Shown, "has no complete round; --partial takes its newest one, which has %s", outdatedCount(was.Partial))
	default:
		sh.Notify("Returning to the last complete round. The snapshot %s keeps a newer one with %s, which --partial would take. "+
			"To take it later, and undo all writes since this promotion, run: %s", own.newestRound(), outdatedCount(was.Partial), own.rollbackCommand(own.newestRound()))
	}
	for _, line := range own.outdatedLines() {
		sh.Notify("%s", line)
	}
	if was.Unfinished || id != own.base().Pair.Own {
		if o.LeftOut, err = rollBack(ctx, sh, own, id); err != nil {
			return err
		}
	}
	kept := own.record.Kept
	if err := own.advance(own.Client.Admin().PromoteMirrorWith(ctx, own.record, o)); err != nil {
		return err
	}
	extent := own.checkPromoted(ctx, sh)
	if own.record.Kept = kept; synced.IsZero() {
		return own.report(ctx, sh, "%s is writable, but has returned to the last round before 'dfs mirror add --adopt'.%s", own.Shown, undo)
	}
	return own.report(ctx, sh, "%s is writable, %s the source's files of %s. Keep all clients away from %s.",
		own.Shown, extent, sh.LocalTime(synced), was.Source.Address)
}

func (s *site) rollbackCommand(snapshot string) string {
	return "dfs snapshot rollback " + wording.QuoteOperand(s.Shown) + " " + wording.Quote(snapshot)
}

// rollBack returns a copy to the snapshot of a round. It describes the files that it cannot read.
func rollBack(ctx context.Context, sh *shell.Shell, own *site, id client.Index) (leftOut string, err error) {
	last, ok := own.snapshot(id)
	if !ok {
		return "", cli.Failuref(own.Shown, "has no snapshot of a complete round; %s", takeAsItIs)
	}
	if err := own.advance(own.Client.Admin().OpenMirrorRound(ctx, own.record, 0, time.Now())); err != nil {
		return "", err
	}
	pair := own.pairWith(own, client.PartialRound{Pair: client.MirrorPair{Own: id, Source: id}})
	job := reconcile.Job{Source: own.Dir, Copy: own.Dir, Target: last, Pair: pair, Env: sh.Env, Notify: sh.Notify}
	if job.Pair == nil && own.record.Kept == "" { // after a restore, the masters may not know of all writes
		kept, err := own.Client.CreateSnapshot(own.Pin(ctx), own.Path, fmt.Sprint("before-promote-", own.record.Version))
		if err != nil {
			return "", cli.Explain(own.Shown, err)
		}
		own.record.Kept = kept.Name
	}
	if job.Pair != nil { // otherwise it would also leave out the files that no round has changed
		job.Isolate = &reconcile.Isolation{Omit: true}
	}
	var totals reconcile.Totals
	if totals, err = job.Run(ctx); err != nil {
		sh.Fail(own.advise(err))
		if own.record.Kept != "" {
			sh.Notify("The snapshot %s keeps the unfinished round. Delete it if the promotion needs its space.", own.record.Kept)
		}
		return "", cli.Failuref(own.Shown, "is not promoted yet, so repeat the command; otherwise, %s", takeAsItIs)
	}
	for _, e := range totals.Outdated {
		sh.Notify("Left out: %s cannot be read in the snapshot %s.", path.Join(own.Path, e.Path), last.Name)
	}
	if n := len(totals.Outdated); n > 0 {
		leftOut = fmt.Sprintf("the promotion has left out %s of the snapshot %s, such as %q",
			wording.Count(n, "unreadable file"), last.Name, path.Join(own.Path, totals.Outdated[0].Path))
	}
	return leftOut, nil
}

// releaseTime bounds the wait of `dfs mirror rm` for a source that may be gone.
const releaseTime = 10 * time.Second

func runRemove(ctx context.Context, sh *shell.Shell, args []string) error {
	own, err := operandMirror(ctx, sh, args[0])
	if err != nil {
		return err
	}
	removed, err := own.Client.Admin().RemoveMirror(own.Pin(ctx), own.Path)
	if err != nil {
		return cli.Explain(own.Shown, err)
	}
	if own.record.Unfinished {
		sh.Notify("The last round of %s was not finished, so files may be missing or partly written.", own.Shown)
	}
	if own.record.Partial != nil {
		sh.Notify("The last round of %s had %s. Its snapshot %s stays until you delete it.", own.Shown, outdatedCount(own.record.Partial), own.newestRound())
	}
	if lost := own.leftOut(); lost != "" {
		sh.Notify("In %s, %s. Unless you have copied such files back, a failback deletes them at the source too, without a further check.", own.Shown, lost)
	}
	if address := own.record.Source.Address; address != "" {
		ctx, cancel := context.WithTimeout(ctx, releaseTime)
		defer cancel()
		if source, err := dialSource(ctx, sh, address, nil); err != nil {
			sh.Notify("Cannot reach %s. Delete its snapshots that begin with %s there.", address, own.targetPrefix())
		} else {
			defer source.close()
			source.release(ctx, sh, own.targetsAt(source, 0))
		}
	}
	own.record = client.Mirror{Kept: removed.Kept}
	return own.report(ctx, sh, "%s is an ordinary directory.", own.Shown)
}
