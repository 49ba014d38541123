package mirrorcmd

import (
	"cmp"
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

// eachMirror connects, and calls do for the operand's mirror, or else for all of them. The failure
// of one does not hold up the others.
func eachMirror(ctx context.Context, sh *shell.Shell, args []string, do func(*site) error) error {
	if len(args) > 0 {
		own, err := operandMirror(ctx, sh, args[0])
		if err != nil {
			return err
		}
		return do(own)
	}
	if err := connect(ctx, sh); err != nil {
		return err
	}
	all, err := sh.FS.Admin().Mirrors(ctx)
	slices.SortFunc(all, func(a, b client.Mirror) int { return strings.Compare(a.Path, b.Path) })
	for _, m := range all {
		own, err := openSite(ctx, sh.FS.Client, m.Path, m.Path)
		if err == nil {
			err = do(own)
		}
		sh.Fail(err)
	}
	return cli.Explain(sh.FS.URI(), err)
}

func runStatus(ctx context.Context, sh *shell.Shell, args []string) error {
	var t cli.Table
	var notes []string
	found := false
	t.Add("DIRECTORY", "STATE", "LAG", "SOURCE", "SNAPSHOT")
	err := eachMirror(ctx, sh, args, func(s *site) error {
		if found = true; sh.Opts.On("strict") && needsAttention(s.record) {
			sh.Fail(cli.Failuref(s.Shown, "needs attention"))
		}
		if sh.JSON {
			sh.PrintJSON(s.object())
			return nil
		}
		m, state, lag := s.record, string(s.record.State), "-"
		if m.State == client.MirrorCopy {
			lag = m.Lag.Round(time.Second).String()
		}
		switch {
		case m.State == client.MirrorPending:
			notes = append(notes, s.Shown+" is still writable; repeat the interrupted 'dfs mirror add' or 'dfs mirror demote'.")
		case m.State != client.MirrorCopy:
			notes = append(notes, s.promotionNotes()...)
		case m.Stopped != "":
			state, notes = state+", stopped", append(notes, s.stoppedError().Error())
		case m.Running:
			state += ", running"
		case m.Failure != "":
			state, notes = state+", failed", append(notes, "The last run of "+s.Shown+" failed: "+m.Failure)
		case m.Unfinished:
			state += ", unfinished"
		}
		if m.State == client.MirrorCopy && m.Partial != nil {
			state += ", partial"
			notes = append(notes, fmt.Sprintf("The newest round of %s is in the snapshot %s, and has %s.", s.Shown, s.newestRound(), outdatedCount(m.Partial)))
			notes = append(notes, s.outdatedLines()...)
		}
		t.Add(sh.Text(s.Shown), state, lag, sh.Text(cmp.Or(m.Source.Address, "-")), sh.Text(cmp.Or(s.lastRound(), "-")))
		return nil
	})
	if len(t.Rows) > 1 {
		t.Print(sh.Out)
	} else if err == nil && !found && !sh.Failed && (!sh.JSON || sh.Opts.On("strict")) {
		return skip(sh, "The cluster %s has no mirrors.", sh.FS.URI())
	}
	for _, note := range notes {
		sh.Printf("%s\n", note)
	}
	return err
}

// needsAttention reports whether a mirror fails `dfs mirror status --strict`.
func needsAttention(m client.Mirror) bool {
	return m.State == client.MirrorPending ||
		m.State == client.MirrorCopy && (m.Stopped != "" || m.Failure != "" || m.Partial != nil || m.Lag > m.MaxLag)
}

// newestRound returns the name of the snapshot of the last finished round, which may be partial.
func (s *site) newestRound() string {
	newest, _ := s.snapshot(s.base().Pair.Own)
	return newest.Name
}

// lastRound returns the name of the snapshot of the last complete round, or of the partial one if a
// promotion has taken that. It returns "" if there is none.
func (s *site) lastRound() string {
	if s.tookPartial() {
		return s.newestRound()
	}
	last, _ := s.snapshot(s.record.Pair.Own)
	return last.Name
}

// object returns the JSON form of the record.
func (s *site) object() shell.Object {
	m := s.record
	o := shell.Object{
		"state": cmp.Or(string(m.State), "none"), "source": m.Source.Address, "snapshot": s.lastRound(),
		"unfinished": m.Unfinished, "running": m.Running, "failure": m.Failure, "stopped": m.Stopped,
	}
	if m.State == client.MirrorCopy {
		o["lag_seconds"], o["max_lag_seconds"] = int64(m.Lag.Seconds()), int64(m.MaxLag.Seconds())
	}
	if s.tookPartial() {
		m.Synced = m.Partial.Synced
	}
	if !m.Synced.IsZero() {
		o["synced"] = m.Synced.UTC().Format(time.RFC3339)
	}
	if m.Partial != nil {
		o["partial"] = s.partialObject()
	}
	if m.Kept != "" {
		o["kept"] = m.Kept
	}
	return o.WithPath("path", s.Path)
}

// report prints the result of a command that has changed the record.
func (s *site) report(ctx context.Context, sh *shell.Shell, format string, args ...any) error {
	if sh.JSON {
		err := s.listSnapshots(ctx)
		sh.PrintJSON(s.object())
		return err
	}
	if s.record.Kept != "" {
		sh.Printf("The snapshot %s keeps the earlier files of %s until you delete it.\n", s.record.Kept, s.Shown)
	}
	sh.Printf(format+"\n", args...)
	return nil
}

// reportRound lists the snapshots again, which the next round needs too, and prints the totals.
func (s *site) reportRound(ctx context.Context, sh *shell.Shell, t reconcile.Totals) error {
	if err := s.listSnapshots(ctx); err != nil {
		return err
	}
	if sh.JSON {
		o := s.object()
		o["written"], o["bytes"], o["moved"], o["deleted"] = t.Written, t.Bytes, t.Moved, t.Deleted
		o["repaired"] = t.Repaired
		sh.PrintJSON(o)
	} else {
		sh.Printf("%s: wrote %s (%s), renamed or linked %d, deleted %d; the snapshot is %s.\n",
			s.Shown, wording.Count(t.Written, "file"), wording.Size(t.Bytes), t.Moved, t.Deleted, s.newestRound())
	}
	return sh.Out.Flush()
}
