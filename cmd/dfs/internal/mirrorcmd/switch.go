package mirrorcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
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
	return own.report(ctx, sh, "%s is read-only. In the copy's cluster, run one more round, and then 'dfs mirror promote'.", own.Shown)
}

func runPromote(ctx context.Context, sh *shell.Shell, args []string) error {
	own, err := operandMirror(ctx, sh, args[0])
	if err != nil {
		return err
	}
	was, kept := own.record, ""
	if was.State == client.MirrorCopy && was.Unfinished {
		if err := rollBack(ctx, sh, own); err != nil {
			return err
		}
		kept = own.record.Kept
	}
	if err := own.advance(own.Client.Admin().PromoteMirror(ctx, own.record)); err != nil {
		return err
	}
	if own.record.Kept = kept; was.State != client.MirrorCopy {
		return own.report(ctx, sh, "%s is writable.", own.Shown)
	}
	if !was.Synced.IsZero() {
		return own.report(ctx, sh, "%s is writable, and has the source's files of %s. Keep all clients away from %s.",
			own.Shown, sh.LocalTime(was.Synced), was.Source.Address)
	}
	undo := ""
	for _, one := range slices.Backward(own.snapshots) {
		if one.ID > was.Pair.Own && !one.Inherited && strings.HasPrefix(one.Name, "before-adopt-") {
			undo = fmt.Sprintf(" For the files that it had at --adopt, run: dfs snapshot rollback %s %s", wording.QuoteOperand(own.Shown), wording.Quote(one.Name))
			break
		}
	}
	return own.report(ctx, sh, "%s is writable, but has returned to the last round before 'dfs mirror add --adopt'.%s", own.Shown, undo)
}

// rollBack undoes an unfinished round.
func rollBack(ctx context.Context, sh *shell.Shell, own *site) error {
	id := own.record.Pair.Own
	last, ok := own.snapshot(id)
	if !ok {
		return cli.Failuref(own.Shown, "has no snapshot of a complete round; %s", takeAsItIs)
	}
	if err := own.advance(own.Client.Admin().OpenMirrorRound(ctx, own.record, 0, time.Now())); err != nil {
		return err
	}
	job := reconcile.Job{Source: own.Dir, Copy: own.Dir, Target: last, Pair: own.pairWith(own, client.MirrorPair{Own: id, Source: id}), Notify: sh.Notify}
	if job.Pair == nil && own.record.Kept == "" { // after a restore, the masters may not know of all writes
		kept, err := own.Client.CreateSnapshot(own.Pin(ctx), own.Path, fmt.Sprint("before-promote-", own.record.Version))
		if err != nil {
			return cli.Explain(own.Shown, err)
		}
		own.record.Kept = kept.Name
	}
	if _, err := job.Run(ctx); err != nil {
		sh.Fail(own.advise(err))
		if own.record.Kept != "" {
			sh.Notify("The snapshot %s keeps the unfinished round. Delete it if the promotion needs its space.", own.record.Kept)
		}
		return cli.Failuref(own.Shown, "is not promoted yet, so repeat the command; otherwise, %s", takeAsItIs)
	}
	return nil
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
