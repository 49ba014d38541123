package main

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/manual"
	"dfs/cmd/dfs/internal/mount"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/suite"
)

// readRoff returns the words of a page as man(1) shows them. It accepts only the markup that our
// pages may use.
func readRoff(t *testing.T, page string) string {
	t.Helper()
	signs := strings.NewReplacer(`\-`, "-", `\(aq`, "'", `\(dq`, `"`, `\(ga`, "`", `\(ha`, "^", `\(ti`, "~", `\(rs`, `\`, `\&`, "")
	bare := regexp.MustCompile(`\\(-|&|\(aq|\(dq|\(ga|\(ha|\(ti|\(rs)`)
	var words []string
	for line := range strings.Lines(page) {
		line = strings.TrimSuffix(line, "\n")
		if rest, ok := strings.CutPrefix(line, "."); ok {
			name, args, _ := strings.Cut(rest, " ")
			if !slices.Contains(strings.Fields("TH nh ad SH SS PP TP B br RS RE nf fi"), name) {
				t.Errorf("unknown macro: %s", line)
			}
			line = strings.ReplaceAll(args, `"`, "") // around each
		}
		if rest := bare.ReplaceAllString(line, ""); strings.ContainsAny(rest, "\\\"'`^~-") {
			t.Errorf("not escaped: %s", line)
		}
		words = append(words, strings.Fields(signs.Replace(line))...)
	}
	return strings.Join(words, " ")
}

// TestManual checks that the pages contain every line of every command's help, and every key.
func TestManual(t *testing.T) {
	r := newRig(t)
	pages := map[string]string{}
	for _, page := range manual.Pages() {
		name := page.Name
		source := r.ok("man", name)
		pages[name] = readRoff(t, source)
		t.Run("groff reads "+name, func(t *testing.T) {
			suite.Need(t, "groff")
			cmd := exec.Command("groff", "-man", "-ww", "-z", "-Tascii") // as without a locale
			cmd.Stdin = strings.NewReader(source)
			if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
				t.Errorf("%s: groff says: %v\n%s", name, err, out)
			}
		})
	}
	has := func(page, text string) {
		t.Helper()
		if text = strings.ReplaceAll(strings.Join(strings.Fields(text), " "), "…", "..."); !strings.Contains(pages[page], text) {
			t.Errorf("%s lacks %q", page, text)
		}
	}
	// Skip the other lines of help: headings, lists of commands that have their own entries, and
	// the options that every command has.
	passed := regexp.MustCompile(`^(Usage:.*|[A-Z][A-Za-z ]*:|Use "dfs .*|  (dfs|-help,|-h, --help|--masters|-fs,|--log-level level) ?.*)$`)
	lines := 0
	eachCommand(newRoot(r.env), func(c *cobra.Command, words []string) {
		if c.Hidden || words[0] == "completion" {
			return
		}
		if !c.HasSubCommands() {
			has("dfs.1", c.UseLine()[len("dfs "):])
		}
		for line := range strings.Lines(r.ok(append([]string{"help"}, words...)...)) {
			line = strings.TrimRight(line, "\n")
			switch {
			case line == "", passed.MatchString(line), c.HasSubCommands() && strings.HasPrefix(line, "  ") && !strings.Contains(line, " --"):
			case strings.HasPrefix(strings.TrimSpace(line), "--") && regexp.MustCompile(`\] \(DFS_[A-Z0-9_]+\)$`).MatchString(line): // a key
			case len(c.Aliases) > 0 && strings.HasPrefix(line, "  "+c.Name()+", "):
			case words[0] == "mount" && strings.HasPrefix(line, "Options of -o"):
			case words[0] == "mount" && strings.HasPrefix(line, "  ") && !strings.Contains(line, "  -"):
				has("mount.dfs.8", line)
			default:
				has("dfs.1", line)
				lines++
			}
		}
	})
	if lines < 200 {
		t.Errorf("only %d lines of help were looked for", lines)
	}
	for _, l := range config.DaemonSettings() {
		for _, s := range l.Settings() {
			has("dfs.toml.5", s.Name+", --"+s.Flag()+", "+l.Variable(s.Name)+" "+s.Usage()+" Default: "+config.TOMLText(s))
			for choice := range strings.SplitSeq(strings.ReplaceAll(s.Tag.Get("choice"), " or ", ", "), ", ") {
				if !strings.Contains(s.Usage(), choice) {
					t.Errorf("the help of %s does not mention the value %s", s.Name, choice)
				}
			}
		}
	}
	for _, o := range mount.MountOptionHelp {
		has("mount.dfs.8", o.Name+" "+o.Usage)
	}
}

// TestRoff checks the escaping of text that man(1) could mistake for markup.
func TestRoff(t *testing.T) {
	const text = `.PP 'dfs ls' "a\nb" --fs x^y~z ` + "`id`" + ` \fB …`
	var page strings.Builder
	man := manual.Command(&cli.Env{Out: &page}, manual.Program{VerbOf: func(*cobra.Command) *shell.Verb { return nil }})
	root := &cobra.Command{Use: "dfs", Long: text + "\n\n" + strings.Repeat("word .B ", 40) + "\n  .so x  .so y\n\n  .so z"}
	root.AddCommand(man)
	if err := man.RunE(man, []string{"dfs.1"}); err != nil {
		t.Fatal(err)
	}
	source, _, _ := strings.Cut(page.String(), `.SH "GENERIC OPTIONS"`) // which follows the description
	reads := strings.ReplaceAll(text, "…", "...")
	if got := readRoff(t, source); !strings.Contains(got, reads+" word .B word") || !strings.HasSuffix(got, "word .B .so x .so y .so z") {
		t.Errorf("read back as %s", got)
	}
	suite.Need(t, "groff")
	cmd := exec.Command("groff", "-man", "-ww", "-Tutf8", "-P-cbou")
	cmd.Stdin = strings.NewReader(source)
	out, err := cmd.CombinedOutput()
	if shown := strings.Join(strings.Fields(string(out)), " "); err != nil || !strings.Contains(shown, reads) ||
		strings.Count(shown, "word .B") != 40 || !strings.Contains(shown, ".so x .so y .so z") {
		t.Errorf("%v, groff shows:\n%s", err, out)
	}
}

// TestMarkdownPages checks that the pages cover every command, key and mount option, and that they
// do not depend on who generates them.
func TestMarkdownPages(t *testing.T) {
	r, other := newRig(t), newRig(t)
	other.env.User, other.env.IDs.UID, other.env.Version, other.env.Columns = "other", 1234, "9.9.9", 40
	other.env.ConfigDir, other.env.RunDir, other.env.DaemonDir = "/other/config", "/other/run", "/other/etc"
	other.env.Lookup = func(string) (string, bool) { return "other", true }
	pages := map[string]string{}
	for _, p := range manual.Pages() {
		text := r.ok("man", "--markdown", p.Name)
		pages[p.File] = text
		if other.ok("man", "--markdown", p.Name) != text {
			t.Errorf("%s depends on the environment", p.File)
		}
		if strings.Contains(text, "dfs "+version) {
			t.Errorf("%s contains the version", p.File)
		}
		if row := regexp.MustCompile("(?m)^\\| `.*\\|  \\|$").FindString(text); row != "" {
			t.Errorf("%s has a row without a description: %s", p.File, row)
		}
	}
	has := func(file, text string) {
		t.Helper()
		if !strings.Contains(pages[file], text) {
			t.Errorf("%s lacks %q", file, text)
		}
	}
	eachCommand(newRoot(r.env), func(c *cobra.Command, _ []string) {
		if !c.Hidden {
			has("commands.md", "\n### "+c.CommandPath()+"\n")
			has("commands.md", "- ["+c.CommandPath()+"](#")
		}
	})
	for _, l := range config.DaemonSettings() {
		for _, k := range l.Settings() {
			has("configuration.md", "`"+l.Variable(k.Name)+"` | `"+config.TOMLText(k)+"` |")
		}
	}
	for _, o := range mount.MountOptionHelp {
		has("mount-options.md", "| `"+o.Name+"` |")
	}
}
