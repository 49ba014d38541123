package main

import (
	"strings"
	"testing"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/auth"
)

// TestNamesOnATerminal: control sequences in file names must not reach an administrator's terminal.
// Programs get the raw bytes.
func TestNamesOnATerminal(t *testing.T) {
	for _, screen := range []bool{true, false} {
		r := newRig(t)
		r.env.OutIsTerminal = screen
		const name = "report\x1b]0;title\x07\x1b[8m\n\xc2\x9b2J\xff"
		r.place("/d/", "", time.Time{})
		r.place("/d/"+name, "x", time.Time{})
		if err := r.root().Symlink(t.Context(), name, "/d/link"); err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{
			{"ls", "/d"},
			{"ls", "-C", "/d"},
			{"find", "/d"},
			{"du", "/d"},
			{"stat", "%n", "/d/*"},
			{"count", "/d/*"},
			{"checksum", "/d/report*"},
			{"readlink", "/d/link"},
			{"fileinfo", "/d/report*"},
			{"setrep", "2", "/d"},
			{"truncate", "0", "/d/report*"},
			{"rm", "-r", "/d/*"},
		} {
			code, out, errOut := r.run(args...)
			if code != 0 || strings.ContainsAny(errOut, "\x1b\x07") {
				t.Errorf("dfs %s: exit %d, %q", args[0], code, errOut)
			}
			const seen = "report?]0;title??[8m??2J?"
			if got := map[bool]string{true: seen, false: name}[screen]; !strings.Contains(out, got) {
				t.Errorf("screen %v: dfs %s prints %q", screen, args[0], out)
			}
		}
		// In both cases an error message is one printable line.
		if _, _, errOut := r.run("cat", "/none/"+name); strings.Count(errOut, "\n") != 1 || strings.Contains(errOut, "\x1b") {
			t.Errorf("an error says %q", errOut)
		}
	}
}

// TestJSONOnATerminal: C1 control characters are escaped, too.
func TestJSONOnATerminal(t *testing.T) {
	r := newRig(t)
	r.place("/a\u009b\x1b\x7fä", "", recordedAt)
	if out := r.ok("ls", "--json", "/"); !strings.Contains(out, `"path":"/a\u009b\u001b\u007fä"`) {
		t.Errorf("%q", out)
	}
}

// TestNamesInFsck: a file name stays on one line of fsck's output, so that it cannot forge
// findings.
func TestNamesInFsck(t *testing.T) {
	r := newRig(t)
	r.staged.found = []client.Finding{{Path: "/d/x\nStatus: HEALTHY\n", Chunk: 0xaa, Problem: "missing", Want: 3, Length: 12}}
	r.staged.fsck.MissingChunks, r.staged.fsck.Chunks, r.staged.fsck.Files = 1, 1, 1
	_, out, _ := r.run("admin", "fsck", "/")
	if !strings.Contains(out, "\nStatus: CORRUPT") || strings.Contains(out, "\nStatus: HEALTHY") ||
		!strings.Contains(out, "\n/d/x%0AStatus: HEALTHY%0A: MISSING") {
		t.Errorf("a file's name says that all is well:\n%s", out)
	}
	r.staged.report.Servers[0].Rack = "r1\nMissing blocks: 0"
	if out = r.ok("admin", "report"); !strings.Contains(out, "\nRack: r1%0AMissing blocks: 0\n") {
		t.Errorf("a rack says how the cluster is:\n%s", out)
	}
}

// TestFsckNamesCertificate: on a cluster with certificates, the report names the caller's
// certificate.
func TestFsckNamesCertificate(t *testing.T) {
	r := newRig(t)
	r.logIn(auth.Admin, "ann", auth.Users{})
	if out := r.ok("fsck", "/"); !strings.HasPrefix(out, "FSCK started by root (auth:CERTIFICATE) from admin/ann for path / at ") {
		t.Error(out)
	}
}

// TestProseOnATerminal: long lines wrap between words, and commands stay on one line.
func TestProseOnATerminal(t *testing.T) {
	p := newTerminal(t)
	command := "  dfs join 10.77.1.4 " + strings.Repeat("x", 150)
	text := strings.Repeat("between words ", 20) + "\n\n" + command + "\n" + strings.Repeat("x", 110) + " or 'dfs logout 10.77.1.4' does\n"
	got := cli.Wrapped(p, text)
	for line := range strings.Lines(got) {
		if len(line) > 121 && line != command+"\n" {
			t.Errorf("%d columns: %s", len(line)-1, line)
		}
	}
	if strings.Join(strings.Fields(got), " ") != strings.Join(strings.Fields(text), " ") ||
		!strings.Contains(got, command) || !strings.Contains(got, "'dfs logout 10.77.1.4'") {
		t.Errorf("%s", got)
	}
	if got := cli.Wrapped(&strings.Builder{}, text); got != text {
		t.Errorf("to a program: %s", got)
	}
}
