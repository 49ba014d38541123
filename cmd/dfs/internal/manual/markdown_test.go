package manual

import (
	"strings"
	"testing"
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
	d := document{page: Page{Name: "x.1", title: "Title"}, summary: "Do things"}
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
