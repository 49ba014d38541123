package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"dfs/cmd/dfs/internal/admin"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/mirrorcmd"
	"dfs/cmd/dfs/internal/policycmd"
	"dfs/cmd/dfs/internal/shell"
	"dfs/cmd/dfs/internal/snapcmd"
)

// eachCommand calls do for every command of the table, with the words that call it.
func eachCommand(c *cobra.Command, do func(c *cobra.Command, words []string)) {
	for _, sub := range c.Commands() {
		do(sub, strings.Fields(sub.CommandPath())[1:])
		eachCommand(sub, do)
	}
}

// TestWrongUsage calls every command with invalid arguments. Each must report the error on standard
// error, with the documented status, before it does anything.
func TestWrongUsage(t *testing.T) {
	r := newRig(t)
	r.staged = nil // a command may connect, and must make no call
	r.hook = func(op, _ string) error {
		t.Errorf("a command calls %s", op)
		return nil
	}
	refused := func(words []string, want int, why string) {
		t.Helper()
		code, out, errOut := r.run(words...)
		if code != want || out != "" || errOut == "" {
			t.Errorf("%s: dfs %s: exit %d, want %d\nstdout: %s\nstderr: %s", why, strings.Join(words, " "), code, want, out, errOut)
		}
	}
	verbs := map[string]*shell.Verb{}
	for _, v := range append(shellVerbs(), admin.WebVerb()) {
		verbs[v.Name] = v
	}
	for _, v := range admin.KeyVerbs() {
		verbs["key "+v.Name] = v
	}
	for _, v := range admin.QuotaVerbs() {
		verbs["quota "+v.Name] = v
	}
	for _, v := range policycmd.Verbs() {
		verbs["policy "+v.Name] = v
	}
	for _, v := range slices.Concat(admin.ECVerbs(), admin.StoragePolicyVerbs(), mirrorcmd.Verbs()) {
		verbs[v.Parent+" "+v.Name] = v
	}
	for _, v := range snapcmd.Verbs() {
		verbs["snapshot "+v.Name] = v
	}
	for _, v := range verbsOfAdmin() {
		verbs["admin "+v.Name] = v
	}
	seen := 0
	eachCommand(newRoot(r.env), func(c *cobra.Command, words []string) {
		name := strings.Join(words, " ")
		v := verbs[name]
		want := cli.ExitNativeUsage
		switch {
		case v != nil, name == "admin", name == "help", name == "usage":
			want = cli.ExitVerbUsage
		}
		with := func(more ...string) []string { return append(words[:len(words):len(words)], more...) }
		refused(with("--no-such-option"), want, "an unknown option")
		c.Flags().AddFlagSet(c.InheritedFlags())
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() == "string" && !strings.Contains(f.Usage, "(DFS_GATEWAY_") &&
				!slices.Contains([]string{"pprof", "rack", "machine", "deployment", "backup-dir", "backup-recipients", "audit-log", "tls-dir", "http-listen", "cluster", "encrypted-dirs"}, f.Name) &&
				(f.Name != "advertise" || c.Flags().Lookup("config") == nil) && !strings.Contains(f.Usage, "of other masters") { // which may be empty
				refused(with("--"+f.Name+"=", "x"), want, "an empty option")
				if c.Args != nil && c.Args(c, nil) == nil {
					refused(with("--"+f.Name+"="), want, "an empty option")
				}
			}
		})
		switch {
		case v != nil:
			seen++
			for n := range v.Min {
				refused(with(strings.Fields(strings.Repeat("x ", n))...), want, "too few operands")
			}
			if v.Max > 0 && v.Max < shell.NoLimit {
				refused(with(strings.Fields(strings.Repeat("x ", v.Max+1))...), want, "too many operands")
			}
			refused(with("--masters", ",", "x"), want, "no masters")
			refused(with("--log-level", "loud", "x"), want, "an unknown level")
		case name == "help", name == "usage":
			refused(with("no-such-command"), want, "an unknown command")
		case c.HasSubCommands():
			refused(with("no-such-command"), want, "an unknown command")
		case name == "flush": // takes any number of paths
		case c.Args == nil:
			t.Errorf("dfs %s does not say how many operands it takes (Args)", name)
		default:
			some := false
			for n := range 4 {
				if operands := strings.Fields(strings.Repeat("x ", n)); c.Args(c, operands) != nil {
					refused(with(operands...), want, "a wrong number of operands")
					some = true
				}
			}
			if !some {
				t.Errorf("dfs %s takes anything", name)
			}
		}
	})
	if seen != len(verbs) {
		t.Errorf("%d of %d verbs were tried", seen, len(verbs))
	}
}

// TestHelpFits checks that help wraps between words for a terminal, and loses none.
func TestHelpFits(t *testing.T) {
	r := newRig(t)
	folded := newRig(t)
	folded.env.Columns = cli.HelpWidth
	eachCommand(newRoot(r.env), func(_ *cobra.Command, words []string) {
		if words[0] == "completion" { // cobra's texts have lines to copy
			return
		}
		line := append([]string{"help"}, words...)
		whole, fits := r.ok(line...), folded.ok(line...)
		for l := range strings.Lines(fits) {
			if len(l) > cli.HelpWidth+1 {
				t.Errorf("help %s: %d columns: %s", words, len(l)-1, l)
			}
		}
		if before, after := strings.Fields(whole), strings.Fields(fits); !slices.Equal(slices.Sorted(slices.Values(before)),
			slices.Sorted(slices.Values(after))) {
			t.Errorf("help %s has other words when it is broken:\n%s", words, fits)
		}
	})
}

// TestHelpMovesDefault checks that wrapping moves an option's default to the first line, and leaves
// the rest of the description in order.
func TestHelpMovesDefault(t *testing.T) {
	var out strings.Builder
	env := &cli.Env{Out: &out, Columns: 40}
	env.PrintHelp("  -t n  files to copy in parallel (default 16); more if they are small\n")
	const want = "-t n (default 16) files to copy in parallel; more if they are small"
	if got := strings.Join(strings.Fields(out.String()), " "); got != want {
		t.Errorf("help is %q, want %q", got, want)
	}
}

func TestNearest(t *testing.T) {
	known := []string{"ls", "du", "df", "cp", "mv", "rm", "report", "revert", "checksum"}
	for word, want := range map[string]string{
		"sl": "ls", "reprt": "report", "dd": "du df", "chekcsum": "checksum", "xy": "", "": "", "revort": "report revert",
	} {
		if got := strings.Join(cli.Nearest(word, known), " "); got != want {
			t.Errorf("%q is near %q, want %q", word, got, want)
		}
	}
}
