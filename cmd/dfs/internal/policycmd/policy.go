package policycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// defaultAfter is the idle time without --after.
const defaultAfter = 24 * time.Hour

func runSet(ctx context.Context, sh *shell.Shell, args []string) error {
	p, err := parsePolicy(sh.Opts)
	if err != nil {
		return err
	}
	dir, old, err := dirWithPolicy(ctx, sh, args[0])
	if err != nil {
		return err
	}
	if err := sh.FS.Admin().SetPolicy(ctx, dir.Path, p); err != nil {
		return explain(dir, err)
	}
	now, err := showPolicyAt(ctx, sh, dir)
	if now != nil {
		warnOfRecoding(sh, dir, old, now)
		warnOfSmallClasses(ctx, sh, now.Policy)
	}
	return err
}

func parsePolicy(opts cli.Options) (p client.Policy, err error) {
	if !slices.ContainsFunc([]string{"class", "replication", "idle-class", "code"}, opts.On) {
		return p, cli.Usagef("Specify at least one of --class, --replication, --idle-class and --code")
	}
	p = client.Policy{Class: opts["class"], IdleClass: opts["idle-class"], After: defaultAfter, LessRedundancy: opts.On("less-redundancy")}
	for _, name := range []string{"class", "idle-class"} {
		if opts.On(name) && opts[name] == "" {
			return p, cli.Usagef("Option --%s needs the name of a class, such as ssd or %s", name, client.DefaultClass)
		}
		if _, err := dfs.ParseClass(opts[name]); err != nil {
			return p, cli.Usagef("Option --%s: %v", name, err)
		}
	}
	if text, ok := opts["replication"]; ok {
		if p.Replication, err = strconv.Atoi(text); err != nil || p.Replication < 1 || p.Replication > dfs.MaxReplication {
			return p, cli.Usagef("Option --replication needs a number from 1 to %d, not %q", dfs.MaxReplication, text)
		}
	}
	if text, ok := opts["after"]; ok {
		if p.After, err = conf.ParseDuration(text); err != nil || p.After < 0 || p.After%time.Second != 0 {
			return p, cli.Usagef("Option --after needs 0 or an age of whole seconds, such as 12h or 30d, not %q", text)
		}
	}
	if text, ok := opts["code"]; ok {
		if p.Code, err = dfs.ParseCode(text); err != nil {
			return p, cli.Usagef("Option --code: %v", err)
		}
	} else if p.LessRedundancy {
		return p, cli.Usagef("Option --less-redundancy needs --code")
	}
	return p, nil
}

// livePath returns the one file or directory outside of snapshots that an argument names.
func livePath(ctx context.Context, sh *shell.Shell, arg string) (shell.Operand, error) {
	items, err := deletecheck.Expand(ctx, sh, arg, true)
	switch {
	case err != nil:
		return shell.Operand{}, err
	case len(items) > 1:
		return shell.Operand{}, cli.Failuref(arg, "Too many matches")
	case !items[0].Exists():
		return shell.Operand{}, cli.Failure(items[0].Shown, fs.ErrNotExist)
	case client.InSnapshot(items[0].Info.Inode):
		return shell.Operand{}, cli.Failuref(items[0].Shown, "is part of a snapshot; specify the live path, without %s", client.SnapshotDirName)
	}
	return items[0], nil
}

// dirWithPolicy returns the directory that an argument names, and the policy that applies to it.
func dirWithPolicy(ctx context.Context, sh *shell.Shell, arg string) (shell.Operand, *client.AppliedPolicy, error) {
	dir, err := livePath(ctx, sh, arg)
	if err != nil {
		return dir, nil, err
	}
	if !dir.IsDir() {
		return dir, nil, cli.Failuref(dir.Shown, "Is not a directory; a file follows the policy of its directory, so specify that")
	}
	p, err := sh.FS.Admin().PolicyAt(ctx, dir.Path)
	return dir, p, explain(dir, err)
}

// explain attaches a path to an error of the leader, and keeps its words.
func explain(o shell.Operand, err error) error {
	if refused := (*client.RefusedError)(nil); errors.As(err, &refused) {
		return cli.Failuref(o.Shown, "%s", strings.TrimSuffix(refused.Reason, "."))
	}
	return cli.Explain(o.Shown, err)
}

// warnOfRecoding says what becomes of coded files under another policy. Either policy may be nil.
func warnOfRecoding(sh *shell.Shell, dir shell.Operand, old, now *client.AppliedPolicy) {
	switch {
	case old == nil || old.Code == client.Code{} || now != nil && now.Code == old.Code:
	case now == nil:
		sh.Notify("The coded files below %s stay coded until they are written.", dir.Shown)
	case now.Code == client.Code{}:
		sh.Notify("The policy had the code %s and now has none. The coded files below %s will be replicated again, which takes more space.", old.Code.String(), dir.Shown)
	default:
		sh.Notify("The files below %s that have the code %s will be coded again.", dir.Shown, old.Code.String())
	}
}

// warnOfSmallClasses points out a class that has enough chunkservers for the leader to accept the
// policy, but too few to follow it at all times.
func warnOfSmallClasses(ctx context.Context, sh *shell.Shell, p client.Policy) {
	r, err := sh.FS.Admin().ClusterReport(ctx)
	if err != nil {
		return // the policy is set, and its status shows the same
	}
	replicas := cmp.Or(p.Replication, dfs.DefaultReplication)
	for _, c := range r.Classes {
		if (c.Name == p.Class || c.Name == p.IdleClass) && c.Servers < replicas {
			sh.Notify("The class %s has only %s for %d replicas. The others go to other classes, if there are any.", c.Name, wording.Count(c.Servers, "chunkserver"), replicas)
		}
		if c.Name == p.IdleClass && c.Servers == p.Code.Fragments() && len(r.Servers) == c.Servers {
			sh.Notify("The code %s needs all %d chunkservers, so a lost fragment can be rebuilt only when its chunkserver is replaced.", p.Code.String(), c.Servers)
		}
	}
}

func runUnset(ctx context.Context, sh *shell.Shell, args []string) error {
	dir, old, err := dirWithPolicy(ctx, sh, args[0])
	switch {
	case err != nil:
		return err
	case old != nil && old.Inherited:
		return cli.Failuref(dir.Shown, "has no policy of its own, but follows that of %s; to exempt it, give it one with --class %s", old.Dir, client.DefaultClass)
	}
	if err := sh.FS.Admin().UnsetPolicy(ctx, dir.Path); err != nil {
		return explain(dir, err)
	}
	now, err := showPolicyAt(ctx, sh, dir)
	if err == nil {
		warnOfRecoding(sh, dir, old, now)
	}
	return err
}

func runGet(ctx context.Context, sh *shell.Shell, args []string) error {
	o, err := livePath(ctx, sh, args[0])
	if err == nil {
		_, err = showPolicyAt(ctx, sh, o)
	}
	return err
}

// showPolicyAt prints and returns the policy that applies to an operand.
func showPolicyAt(ctx context.Context, sh *shell.Shell, o shell.Operand) (*client.AppliedPolicy, error) {
	p, err := sh.FS.Admin().PolicyAt(ctx, o.Path)
	switch {
	case err != nil:
		return nil, explain(o, err)
	case p == nil:
		sh.Notify("No storage policy applies to %s.", o.Shown)
	case sh.JSON:
		line := policyJSON(p.DirPolicy).WithPath("path", o.Path)
		line["inherited"] = p.Inherited
		sh.PrintJSON(line)
	default:
		printTable(sh, p.DirPolicy)
	}
	return p, nil
}

func runList(ctx context.Context, sh *shell.Shell, args []string) error {
	if len(args) > 0 {
		return cli.Usagef("Too many arguments: 'dfs policy get' shows the policy of one path")
	}
	all, err := sh.FS.Admin().Policies(ctx)
	slices.SortFunc(all, func(a, b client.DirPolicy) int { return strings.Compare(a.Dir, b.Dir) })
	switch {
	case err != nil:
		return err
	case sh.JSON:
		for _, p := range all {
			sh.PrintJSON(policyJSON(p))
		}
	case len(all) == 0:
		sh.Notify("No directory has a storage policy.")
	default:
		printTable(sh, all...)
	}
	return nil
}

func printTable(sh *shell.Shell, policies ...client.DirPolicy) {
	t := cli.Table{}
	t.Add("DIRECTORY", "CLASS", "REPLICATION", "AFTER", "IDLE CLASS", "CODE")
	for _, p := range policies {
		code := cmp.Or(codeText(p.Code), "-")
		if p.LessRedundancy {
			code += " (less redundancy)"
		}
		replication := fmt.Sprint(cmp.Or(p.Replication, dfs.DefaultReplication))
		t.Add(cmp.Or(sh.Text(p.Dir), "(hidden)"), p.Class, replication, wording.Interval(p.After), p.IdleClass, code)
	}
	t.Print(sh.Out)
}

// codeText returns a code as users write it, or "" for replication.
func codeText(c client.Code) string {
	if c == (client.Code{}) {
		return ""
	}
	return c.String()
}

func policyJSON(p client.DirPolicy) shell.Object {
	return shell.Object{
		"class": p.Class, "replication": cmp.Or(p.Replication, dfs.DefaultReplication), "after_seconds": int64(p.After / time.Second),
		"idle_class": p.IdleClass, "code": codeText(p.Code), "less_redundancy": p.LessRedundancy,
	}.WithPath("directory", p.Dir)
}
