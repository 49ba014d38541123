package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"dfs/cmd/dfs/internal/config"
	"dfs/cmd/dfs/internal/mount"
)

// backticks lets raw strings write a backtick as ´.
func backticks(s string) string { return strings.ReplaceAll(s, "´", "`") }

func TestInlineMarkdown(t *testing.T) {
	for text, want := range map[string]string{
		"plain words, the user's own":        "plain words, the user's own",
		"run 'dfs admin fsck /'.":            "run ´dfs admin fsck /´.",
		"('dfs admin token'), then":          "(´dfs admin token´), then",
		"'lead' [A_B, or /etc]":              `´lead´ \[´A_B´, or ´/etc´\]`,
		"with -f, (--root) or -":             "with ´-f´, (´--root´) or -",
		"in /etc/fstab; see tls_dir.":        "in ´/etc/fstab´; see ´tls_dir´.",
		"<name>._COPYING_…, a=b and %y.":     "´<name>._COPYING_…´, ´a=b´ and ´%y´.",
		"user::, and https://example.org/a.": "´user::´, and ´https://example.org/a´.",
		"see dfs.toml(5), or (mount(8))":     "see [Configuration reference](configuration.md), or (mount(8))",
		"(docs/reference/commands.md)":       "([docs/reference/commands.md](../reference/commands.md))",
		`*a* [b](c) < d > &amp; ~e~ $f$ \ ´`: `\*a\* \[b\](c) \< d \> \&amp; \~e\~ \$f\$ \\ \´`,
		"'dfs ls ´pwd´'":                     "´´ dfs ls ´pwd´ ´´",
	} {
		if got := inlineMarkdown(backticks(text)); got != backticks(want) {
			t.Errorf("%s\n got %s\nwant %s", backticks(text), got, backticks(want))
		}
	}
}

// TestMarkdownWraps checks that wrapping never puts a list or heading marker at the start of a
// line.
func TestMarkdownWraps(t *testing.T) {
	full := strings.Repeat("x", markdownLine)
	for word, want := range map[string]string{"-": `\-`, "+": `\+`, "##": `\##`, "===": `\===`, "16.": `16\.`, "1)": `1\)`, "1.5": "1.5"} {
		var m markdown
		paragraph(full + " " + word + " y").writeMarkdown(&m)
		if got := m.b.String(); got != "\n"+full+"\n"+want+" y\n" {
			t.Errorf("%s is wrapped as %q", word, got)
		}
	}
}

func TestMarkdownDocument(t *testing.T) {
	d := document{page: manPage{name: "x.1", title: "Title"}, summary: "Do things"}
	d.section("Same name")
	d.add(heading{title: "dfs moveTo", sub: true, summary: "Move with -f"}, synopsis("dfs moveTo <a>"))
	d.text(backticks("One sentence\non two lines.\nA list:\n  %a  this\n  %b  that\nExamples:\n  a  # note\n    ´´´\n"))
	d.options("  -t a|b  either | or\n")
	d.options("")
	d.section("Same name")
	d.add(table{kind: "Key", columns: []string{"Default", "Range"}, rows: []row{{"k", []string{"--k"}, []string{`""`, ""}, "a key"}}})
	want := backticks(`<!-- Generated from the help texts by ´dfs man --markdown x.1´. Do not edit: run ´make gen´. -->

# Title

Do things.

- [Same name](#same-name)
  - [dfs moveTo](#dfs-moveto): Move with ´-f´
- [Same name](#same-name-1)

## Same name

### dfs moveTo

´´´text
dfs moveTo <a>
´´´

One sentence on two lines.

A list:

- ´%a´: this
- ´%b´: that

Examples:

´´´´text
a  # note
  ´´´
´´´´

| Option | Description |
| --- | --- |
| ´-t a\|b´ | either \| or |

## Same name

| Key | Default | Range | Description |
| --- | --- | --- | --- |
| ´k´<br>´--k´ | ´""´ |  | a key |
`)
	if got := d.markdown(); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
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
	for _, p := range manPages() {
		text := r.ok("man", "--markdown", p.name)
		pages[p.file] = text
		if other.ok("man", "--markdown", p.name) != text {
			t.Errorf("%s depends on the environment", p.file)
		}
		if strings.Contains(text, "dfs "+version) {
			t.Errorf("%s contains the version", p.file)
		}
		if row := regexp.MustCompile("(?m)^\\| `.*\\|  \\|$").FindString(text); row != "" {
			t.Errorf("%s has a row without a description: %s", p.file, row)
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
