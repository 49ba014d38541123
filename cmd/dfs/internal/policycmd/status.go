package policycmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/async"
	"dfs/internal/wording"
)

const (
	// The pause between two questions of --wait doubles from firstPoll to lastPoll.
	firstPoll = 100 * time.Millisecond
	lastPoll  = 2 * time.Second
	// soonIdle is how soon a file must become idle for --wait to wait for it.
	soonIdle = time.Minute
)

func runStatus(ctx context.Context, sh *shell.Shell, args []string) error {
	o, err := livePath(ctx, sh, cmp.Or(append(args, "/")...))
	if err != nil {
		return err
	}
	wait, began := sh.Opts.On("wait"), time.Now()
	trees, err := sh.FS.Admin().PolicyStatus(ctx, o.Path)
	working := func(s client.PolicyStatus) bool { return !settled(&s, time.Since(began)) }
	for pause := firstPoll; err == nil && wait && slices.ContainsFunc(trees, working); pause = min(2*pause, lastPoll) {
		if err = async.Sleep(ctx, pause); err == nil {
			trees, err = sh.FS.Admin().PolicyStatus(ctx, o.Path)
		}
	}
	if err != nil {
		return explain(o, err)
	}
	slices.SortFunc(trees, func(a, b client.PolicyStatus) int { return strings.Compare(a.Path, b.Path) })
	for i := range trees {
		if sh.JSON {
			sh.PrintJSON(statusJSON(&trees[i]))
			continue
		}
		if i > 0 {
			sh.Printf("\n")
		}
		printStatus(sh, &trees[i])
	}
	switch {
	case len(trees) == 0 && wait:
		return cli.Failuref(o.Shown, "no storage policy applies at or below it")
	case len(trees) == 0:
		sh.Notify("No storage policy applies at or below %s.", o.Shown)
	case wait && slices.ContainsFunc(trees, func(s client.PolicyStatus) bool { return s.Has(client.ReasonBlocked) }):
		return cli.Failuref(o.Shown, "some data cannot follow its policy until an administrator acts")
	}
	return nil
}

// settled reports whether a count of at most the given age has left the leader nothing to do soon.
func settled(s *client.PolicyStatus, maxAge time.Duration) bool {
	idleSoon := s.NextIdle < soonIdle && slices.ContainsFunc(s.Reasons, func(r client.PolicyReason) bool { return r.Name == "not-idle" })
	return !s.Counting && s.Age <= maxAge && !s.Has(client.ReasonQueued) && !idleSoon
}

func printStatus(sh *shell.Shell, s *client.PolicyStatus) {
	sh.Printf("%s: %s\n", s.Path, optionsText(s.Policy.Policy))
	if s.Policy.Dir != s.Path {
		sh.Printf("It follows the policy of %s.\n", s.Policy.Dir)
	}
	t := cli.Table{}
	t.Add("STATE", "FILES", "SIZE", "REASON")
	t.Add("done", fmt.Sprint(s.DoneFiles), wording.Size(s.DoneBytes), "-")
	for _, r := range s.Reasons {
		t.Add(string(r.Kind), fmt.Sprint(r.Files), wording.Size(r.Bytes), sh.Text(r.Text+", such as "+r.Example))
		if r.Advice != "" {
			t.Add("", "", "", sh.Text(r.Advice))
		}
	}
	t.Print(sh.Out)
	if s.CodedBytes > 0 {
		sh.Printf("Coded: %s, which saves %s of disk space.\n", wording.Size(s.CodedBytes), wording.Size(s.SavedBytes))
	}
	if s.Margin != nil {
		sh.Printf("On the present chunkservers, the code survives the loss of %v.\n", s.Margin)
	}
	all, age := wording.Count(s.Files, "file")+" with "+wording.Size(s.Bytes), s.Age.Truncate(time.Second)
	switch {
	case s.Counting:
		sh.Printf("The leader is still counting, and has found %s so far.\n", all)
	case age == 0:
		sh.Printf("Counted just now: %s.\n", all)
	default:
		sh.Printf("Counted %s ago: %s.\n", age.String(), all)
	}
}

// optionsText returns the options of `dfs policy set` that give a policy.
func optionsText(p client.Policy) string {
	text := "--class " + p.Class
	if p.Replication != 0 {
		text += fmt.Sprint(" --replication ", p.Replication)
	}
	text += " --after " + wording.Interval(p.After)
	if p.IdleClass != p.Class {
		text += " --idle-class " + p.IdleClass
	}
	if code := codeText(p.Code); code != "" {
		text += " --code " + code
	}
	if p.LessRedundancy {
		text += " --less-redundancy"
	}
	return text
}

func statusJSON(s *client.PolicyStatus) shell.Object {
	reasons := []shell.Object{}
	for _, r := range s.Reasons {
		reasons = append(reasons, shell.Object{
			"name": r.Name, "state": r.Kind, "text": r.Text, "advice": r.Advice, "files": r.Files, "bytes": r.Bytes,
		}.WithPath("example", r.Example))
	}
	return shell.Object{
		"policy": policyJSON(s.Policy), "counting": s.Counting, "age_seconds": s.Age.Seconds(), "files": s.Files, "bytes": s.Bytes,
		"done_files": s.DoneFiles, "done_bytes": s.DoneBytes, "coded_bytes": s.CodedBytes, "saved_bytes": s.SavedBytes, "reasons": reasons,
		"survives": s.Margin,
	}.WithPath("path", s.Path)
}
