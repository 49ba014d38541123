package expire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/deletecheck"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/conf"
	"dfs/internal/trash"
	"dfs/internal/wording"
)

func runExpire(ctx context.Context, sh *shell.Shell, args []string) error {
	age, err := parseExpiry(sh.Opts, len(args))
	if err != nil {
		return err
	}
	if len(args) == 0 {
		rules, err := sh.FS.Admin().ExpiryRules(ctx)
		if err == nil {
			printExpiry(sh, "You have no expiry rules.", rules...)
		}
		return err
	}
	var rules []client.ExpiryRule
	none := ""
	for _, arg := range args {
		dir, err := deletecheck.LiveDir(ctx, sh, arg)
		var rule client.ExpiryRule
		if err == nil {
			rule, err = expireDir(ctx, sh, dir, age)
		}
		if sh.Fail(err); err == nil {
			rules, none = append(rules, rule), dir.Shown+" has no expiry rule of its own."
		}
	}
	if len(rules) > 0 && !sh.Opts.On("plan") {
		printExpiry(sh, none, rules...)
	}
	return ctx.Err()
}

// expireDir does to one directory what the options say, and returns its rule afterwards.
func expireDir(ctx context.Context, sh *shell.Shell, dir shell.Operand, age time.Duration) (client.ExpiryRule, error) {
	old, err := sh.FS.Admin().ExpiryRule(ctx, dir.Path)
	if err != nil {
		return old, cli.Explain(dir.Shown, err)
	}
	clauses, err := editClauses(sh.Opts, dir, old.Clauses, age)
	switch {
	case err != nil:
		return old, err
	case sh.Opts.On("plan"):
		return old, planExpiry(ctx, sh, dir, clauses)
	case sh.Opts.On("resume"):
		err = resumeExpiry(ctx, sh, dir, old)
	case sh.Opts.On("after") || sh.Opts.On("remove"):
		err = changeExpiry(ctx, sh, dir, old, clauses)
	default:
		return old, nil
	}
	if err != nil {
		return old, cli.Explain(dir.Shown, err)
	}
	rule, err := sh.FS.Admin().ExpiryRule(ctx, dir.Path)
	if err != nil || len(old.Clauses) == 0 || len(rule.Clauses) == 0 {
		return rule, cli.Explain(dir.Shown, err)
	}
	if rule.UID != old.UID {
		sh.Notify("The rule of %s now acts as %s instead of %s.", dir.Shown, sh.Env.Names.User(rule.UID), sh.Env.Names.User(old.UID))
	}
	if old.Paused != "" && rule.Paused == "" {
		sh.Notify("The rule of %s is no longer paused.", dir.Shown)
	}
	if sh.Opts.On("resume") && rule.Paused != "" {
		return rule, cli.Failuref(dir.Shown, "the rule is still paused: %s", rule.Paused)
	}
	return rule, nil
}

// parseExpiry checks the options, and returns the age of --after, or 0.
func parseExpiry(opts cli.Options, dirs int) (time.Duration, error) {
	actions := slices.DeleteFunc([]string{"after", "remove", "resume"}, func(name string) bool { return !opts.On(name) })
	switch {
	case len(actions) > 1:
		return 0, cli.Usagef("Specify only one of --after, --remove and --resume")
	case dirs > 1 && !opts.On("resume"):
		return 0, cli.Usagef("Only --resume takes several directories")
	case dirs == 0 && (len(actions) > 0 || opts.On("plan")):
		return 0, cli.Usagef("Specify the directory")
	case opts.On("prefix") && !opts.On("after") && !opts.On("remove"):
		return 0, cli.Usagef("Option --prefix needs --after or --remove")
	case opts.On("prefix") && (opts["prefix"] == "" || opts["prefix"][0] == '/'): // an unset variable must not select all files
		return 0, cli.Usagef("Option --prefix needs the beginning of a relative path, such as tmp/, not %q", opts["prefix"])
	case !opts.On("after"):
		return 0, nil
	}
	age, err := conf.ParseDuration(opts["after"])
	if err != nil || age < time.Second || age%time.Second != 0 {
		return 0, cli.Usagef("Option --after needs an age of whole seconds, such as 12h or 30d, not %q", opts["after"])
	}
	return age, nil
}

// editClauses returns the clauses that the options leave.
func editClauses(opts cli.Options, dir shell.Operand, old []client.ExpiryClause, age time.Duration) ([]client.ExpiryClause, error) {
	selected := func(c client.ExpiryClause) bool { return c.Prefix == opts["prefix"] }
	if opts.On("after") { // a clause that only aborts uploads has no age to change
		selected = func(c client.ExpiryClause) bool { return c.Prefix == opts["prefix"] && c.Age > 0 }
	}
	at, others := slices.IndexFunc(old, selected), slices.DeleteFunc(slices.Clone(old), selected)
	switch {
	case opts.On("after") && at >= 0: // S3 clients know the clause by its name
		return slices.Insert(others, at, client.ExpiryClause{Name: old[at].Name, Prefix: opts["prefix"], Age: age, AbortUploads: old[at].AbortUploads}), nil
	case opts.On("after"):
		return append(others, client.ExpiryClause{Prefix: opts["prefix"], Age: age}), nil
	case len(old) == 0 && (opts.On("remove") || opts.On("resume") || opts.On("plan")):
		return nil, cli.Failuref(dir.Shown, "has no expiry rule")
	case !opts.On("remove"):
		return old, nil
	case !opts.On("prefix"):
		return nil, nil
	case at < 0:
		return nil, cli.Failuref(dir.Shown, "its expiry rule has no clause with the prefix %q", opts["prefix"])
	}
	return others, nil
}

// changeExpiry gives a directory's rule other clauses, or removes it.
func changeExpiry(ctx context.Context, sh *shell.Shell, dir shell.Operand, old client.ExpiryRule, clauses []client.ExpiryClause) error {
	added := slices.DeleteFunc(slices.Clone(clauses), func(c client.ExpiryClause) bool { return slices.Contains(old.Clauses, c) })
	var err error
	switch {
	case len(clauses) == 0:
		return sh.FS.Admin().RemoveExpiry(ctx, dir.Path)
	case len(added) == 0 && len(clauses) < len(old.Clauses): // the rule keeps its user and its pause, so it only deletes less
	case len(old.Clauses) > 0 && old.UID != sh.FS.IDs.UID:
		err = checkExpiry(ctx, sh, dir, clauses, userChange(sh, old, "would"))
	case old.Paused+old.Failure == "": // the other clauses are in force already
		err = checkExpiry(ctx, sh, dir, added)
	default:
		err = checkExpiry(ctx, sh, dir, clauses)
	}
	if err != nil {
		return err
	}
	can, err := sh.Trash()
	if err != nil {
		return err
	}
	return sh.FS.Admin().SetExpiry(ctx, dir.Path, clauses, client.ExpiryOptions{TrashUser: path.Base(path.Dir(can.Root))})
}

// resumeExpiry ends a pause. After a jump of the clock or a restore, the rule keeps its user. After
// any other pause, resumeExpiry sets the same clauses again with the caller's login.
func resumeExpiry(ctx context.Context, sh *shell.Shell, dir shell.Operand, rule client.ExpiryRule) error {
	switch {
	case rule.Paused == "":
		return nil
	case slices.Contains(strings.Split(rule.Path, "/"), trash.Dir):
		return &cli.Refusal{Text: cli.Escaped(dir.Shown) + " is in a trash, where its rule stays paused"}
	}
	// Only root's plan has all files that the rule of another user may delete.
	me := sh.FS.IDs.UID
	err := checkExpiry(ctx, sh, dir, rule.Clauses)
	if refusal := (*cli.Refusal)(nil); rule.UID != me && (err == nil && me != 0 || errors.As(err, &refusal)) {
		err = checkExpiry(ctx, sh, dir, rule.Clauses, userChange(sh, rule, "may"))
	}
	if err == nil {
		err = sh.FS.Admin().ResumeExpiry(ctx, dir.Path)
	}
	if err == nil {
		rule, err = sh.FS.Admin().ExpiryRule(ctx, dir.Path)
	}
	if err != nil || rule.Paused == "" {
		return err
	}
	return changeExpiry(ctx, sh, dir, rule, rule.Clauses)
}

func userChange(sh *shell.Shell, rule client.ExpiryRule, verb string) string {
	return fmt.Sprintf("the rule of %s acts as %s and %s then act as %s",
		cli.Escaped(rule.Path), sh.Env.Names.User(rule.UID), verb, sh.Env.Names.User(sh.FS.IDs.UID))
}

// checkExpiry refuses a change without -f if the clauses would delete files at once, or if the
// caller has found other reasons.
func checkExpiry(ctx context.Context, sh *shell.Shell, dir shell.Operand, clauses []client.ExpiryClause, reasons ...string) error {
	if sh.Opts.On("f") {
		return nil
	}
	advice := "; -f accepts that"
	due := func(f client.ExpiringFile) bool {
		if f.Spared == "" {
			reasons = append(reasons, "files such as "+cli.Escaped(path.Join(dir.Shown, f.Path))+" would expire at once")
			advice = "; --plan lists them, and -f accepts that"
		}
		return f.Spared != ""
	}
	err := sh.FS.Admin().SetExpiry(ctx, dir.Path, clauses, client.ExpiryOptions{DryRun: true, OnDue: due})
	if err != nil || len(reasons) == 0 {
		return err
	}
	return &cli.Refusal{Text: strings.Join(reasons, ", and ") + advice}
}

func planExpiry(ctx context.Context, sh *shell.Shell, dir shell.Operand, clauses []client.ExpiryClause) error {
	var files, bytes int64
	due := func(f client.ExpiringFile) bool {
		if f.Spared == "" {
			files, bytes = files+1, bytes+f.Size
		}
		switch {
		case sh.JSON:
			line := shell.Object{"size": f.Size, "since": f.Since.UTC().Format(time.RFC3339Nano), "spared": f.Spared}
			sh.PrintJSON(line.WithPath("path", path.Join(dir.Path, f.Path)))
		case f.Spared == "":
			sh.Printf("expire  %s  %s\n", sh.LocalTime(f.Since), path.Join(dir.Shown, f.Path))
		default:
			sh.Printf("spare   %s  %s (%s)\n", sh.LocalTime(f.Since), path.Join(dir.Shown, f.Path), f.Spared)
		}
		return true
	}
	err := sh.FS.Admin().SetExpiry(ctx, dir.Path, clauses, client.ExpiryOptions{DryRun: true, OnDue: due})
	if err != nil || sh.JSON {
		return cli.Explain(dir.Shown, err)
	}
	interval, err := sh.FS.Admin().TrashInterval(ctx)
	fate := "be deleted"
	if interval > 0 {
		fate = "go into the trash"
	}
	if err == nil {
		sh.Printf("%s with %s would %s now.\n", wording.Count(files, "file"), wording.Size(bytes), fate)
	}
	return err
}

func describeAges(c client.ExpiryClause) string {
	var ages []string
	if c.Age > 0 {
		ages = append(ages, wording.Interval(c.Age))
	}
	if c.AbortUploads > 0 {
		ages = append(ages, "uploads:"+wording.Interval(c.AbortUploads))
	}
	return strings.Join(ages, ",")
}

// printExpiry prints a line for each clause, or the message none.
func printExpiry(sh *shell.Shell, none string, rules ...client.ExpiryRule) {
	slices.SortFunc(rules, func(a, b client.ExpiryRule) int { return strings.Compare(a.Path, b.Path) })
	t, lines := cli.Table{}, 0
	t.Add("DIRECTORY", "PREFIX", "AFTER", "USER", "STATE")
	for _, r := range rules {
		for _, c := range r.Clauses {
			state := "ok"
			switch {
			case c.Disabled:
				state = "disabled"
			case r.Paused != "":
				state = "paused: " + r.Paused
			case r.Failure != "":
				state = "failing: " + r.Failure
			}
			t.Add(sh.Text(r.Path), cmp.Or(sh.Text(c.Prefix), "-"), describeAges(c), sh.Env.Names.User(r.UID), sh.Text(state))
			if lines++; sh.JSON {
				sh.PrintJSON(shell.Object{
					"name": c.Name, "after_seconds": int64(c.Age / time.Second), "disabled": c.Disabled, "uid": r.UID,
					"set": r.Set.UTC().Format(time.RFC3339Nano), "paused": r.Paused, "failure": r.Failure,
					"abort_uploads_seconds": int64(c.AbortUploads / time.Second),
				}.WithPath("path", r.Path).WithPath("prefix", c.Prefix))
			}
		}
	}
	switch {
	case sh.JSON:
	case lines == 0:
		sh.Notify("%s", none)
	default:
		t.Print(sh.Out)
	}
}
