package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/accounts"
	"dfs/internal/suite"
)

// This file replays the recordings in testdata/hdfs against the shell.

// hdfsDifference is a difference from HDFS that stays.
type hdfsDifference struct {
	listed string // begins its row in docs/reference/hdfs-shell.md, which gives the reason
	seen   string // matches the whole of what compareAnswers reports, after "CASE#COMMAND "
}

func hdfsDifferences() []hdfsDifference {
	return []hdfsDifference{
		{"Block size", `74#2 (-4 regular file root p.txt 134217728|\+4 regular file root p.txt 67108864) 3 root 2020-01-02 03:04:05 1577934245000`},
		{"Block size", `113#2 (-134217728|\+67108864)`},
		{"`-checksum`", `88#[125] (-/g/\S+\tMD5-of-0MD5-.*|\+/g/z\tCOMPOSITE-CRC32C\t00000000|\+/g/a.txt\tCOMPOSITE-CRC32C\t538f55ec(\tBlockSize=67108864)?)`},
		{"`-cat` into a closed pipe", `107#5 (exit 1 → 0|stderr cat: Unable to write to output stream. → )`},
		{"`-truncate`", `85#2 (-Truncating /g/tr.txt to length: 10. Wait .*|\+Truncated /g/tr.txt to length: 10)|85#3 \+Waiting for /g/tr.txt \.\.\.`},
		{"`-getfattr`", `90#3 order of lines`},
		{"Space quotas", `73#4 (exit 1 → 0|stderr put: The DiskSpace quota of /g/empty is exceeded.* → )`},
		{"`-df` and `-report`", `69#[12] [-+](Filesystem +Size +Used +Available +Use%|hdfs://127.0.0.1:18820( +[\d.]+( [KMGT])?){3} +0%)`},
		{"`-df` and `-report`", `109#1 (exit 255 → 0|stderr report: Access denied .* → |[-+]((Configured|Present) Capacity|DFS (Remaining|Used)): \d+ \([\d.]+ [KMGT]?B\))`},
		{"`-saveNamespace`", `107#6 stderr  → saveNamespace: .* no backup_dir`},
		{"`-printTopology`", `108#1 [-+]   127[\d.:]+ \(\S+\) In Service|113#1 (-localhost|\+127.0.0.1)`},
		{"Blocks in `fsck`", `111#[12] (-0\. BP-.*|\+0\. [0-9a-f]+_\d+ len=\d+ Live_repl=3  \[[\d.:, ]+\])`},
		{"Blocks in `fsck`", `11[12]#1 [-+] (Total blocks \(validated\):\t\d+ \(avg. block size \d+ B\)|Minimally replicated blocks:\t\d+ \(100.0 %\)|Average block replication:\t[\d.]+)`},
		{"Extended attributes", `90#8 stderr .* → -setfattr: An XAttr name must be prefixed with user/trusted/security, .*`},
		{"Messages", `61#1 stderr .* → rm: .*cannot remove the root directory`},
		{"Messages", `85#6 stderr .* → -truncate: length should be >= 0`},
		{"Messages", `91#1[46] stderr .* → .*(is not a valid ACL entry.*|only a directory can have a default ACL)`},
		{"Messages", `96#(8|9|10|11) stderr .* → concat: (.*/g/(nope|d) does not exist or is not file.|the src file /g/k1 is the same with the target file /g/k1)`},
		{"Messages", `(102#[12]|110#1) stderr \S+ Unknown command → \S+ Unknown command .*`},
		{"Messages", `105#1 stderr .* → ls: Cannot reach the cluster at 127.0.0.1:19 .*`},
		{"Messages", `107#[34] stderr .* → .*The cluster is in safe mode .*`},
		{"Messages", `109#2 stderr .* → safemode: Access denied for user dave. Superuser privilege is required.*`},
		{"Messages", `11[12]#[12] stderr Connecting to namenode \S+ \S+ → |111#3 stderr .* → .* File does not exist: /g/nope DFSck exiting.`},
	}
}

// missingSteps returns, by CASE or CASE#COMMAND, the commands that stand in for the unrecorded ones
// before it.
func missingSteps() map[string][]string {
	return map[string][]string{
		"03-ls-dir": {
			"touch -t 20261123:033045 /g/empty", "touch -t 20261123:033047 /g/n.txt", "touch -t 20261123:033048 /g/big.bin", "touch -t 20261123:033049 /g/d",
		},
		"21-mkdir-exists":   {"mkdir /g/new"},
		"49-mv-to-existing": {"put a.txt /g/m.txt"},
		"55-rm-dir":         {"mkdir /g/d2"},
		"64-rmdir": {
			"rm -r /g/new /g/m.txt /g/d2", "mkdir -p /g/ld /user/root/.Trash", "put a.txt.gz stdin.txt /g", "put a.txt /g/cfl.txt", "put a.txt /g/d",
			"put a.txt b.txt /g/ld", "put b.txt /g/p.txt", "touch -t 20200102:030405 /g/p.txt", "chgrp root /g/p.txt",
		},
		"59-rm-with-trash#3":   {"touch -t 20261123:033200 /user/root/.Trash/Current /user/root/.Trash/Current/g /user/root/.Trash/Current/g/t.txt"},
		"63-expunge#4":         {"touch -t 20261123:033200 /user/root/.Trash"},
		"73-quota#5":           {"rm /g/empty/big.bin"},
		"77-test":              {"touchz /g/z"},
		"81-chown":             {"chmod 740 /g/a.txt", "chmod -R 750 /g/ld"},
		"83-permission-denied": {"chgrp -R wheel /g/a.txt /g/ld"},
		"87-getmerge":          {"appendToFile a.txt a.txt /g/ap.txt"},
		"111-fsck":             {"rm /g/d/b.txt", "put a.txt /g/d/after.txt", "put -f a.txt /g/k1", "put b.txt /g/k2", "setrep -w 3 /g/n.txt"},
	}
}

const recordedAddress = "127.0.0.1:18820"

// TestRecordedHDFS compares the exit status and both outputs of every command. The listings among
// them compare the resulting tree, and 111-fsck lists all of it at the end.
func TestRecordedHDFS(t *testing.T) {
	suite.Long(t)
	files, err := filepath.Glob("testdata/hdfs/*.txt")
	if err != nil || len(files) != 68 {
		t.Fatalf("found %d recordings, want 68 (%v)", len(files), err)
	}
	number := func(file string) int {
		n, _ := strconv.Atoi(strings.Split(filepath.Base(file), "-")[0])
		return n
	}
	slices.SortFunc(files, func(a, b string) int { return cmp.Compare(number(a), number(b)) })
	texts := map[string]string{}
	const manual = "../../docs/reference/hdfs-shell.md"
	for _, file := range append(files, manual) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		texts[file] = string(text)
	}
	r := newRecordedRig(t)
	var found []string
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".txt")
		steps := func(key string) {
			for _, step := range missingSteps()[key] {
				r.ok(strings.Fields(step)...)
			}
		}
		steps(name)
		for i, block := range strings.Split("\n"+texts[file], "\n$ ")[1:] {
			steps(fmt.Sprintf("%s#%d", name, i+1))
			line, theirs := parseRecording(t, block)
			for _, d := range compareAnswers(theirs, r.replay(line)) {
				found = append(found, fmt.Sprintf("%d#%d %s", number(file), i+1, d))
			}
		}
	}
	for _, d := range hdfsDifferences() {
		before := len(found)
		if found = slices.DeleteFunc(found, regexp.MustCompile("^(?:"+d.seen+")$").MatchString); len(found) == before {
			t.Errorf("this difference no longer occurs: %s", d.seen)
		}
		if !strings.Contains(texts[manual], "\n| "+d.listed) {
			t.Errorf("%s has no row for %s", manual, d.listed)
		}
	}
	for _, d := range found {
		t.Errorf("unexpected difference: %s", d)
	}
}

// newRecordedRig returns a rig with the users, local files and address of the recordings.
func newRecordedRig(t *testing.T) *rig {
	r := newRig(t)
	t.Chdir(r.dir)
	r.env.WrapAdmin = nil
	r.env.Names = accounts.New(accounts.Table{
		Users:  map[string]uint32{"root": 0, "alice": 1001, "bob": 1002, "carol": 1003, "dave": 1004, "eve": 1005},
		Groups: map[string]uint32{"supergroup": 0, "root": 1, "wheel": 10, "staff": 2001, "crew": 2002},
	})
	r.env.Dial = func(ctx context.Context, at cli.Target) (*client.Client, error) {
		if at.Masters[0] != recordedAddress {
			return nil, at.DialError(errors.New("connection refused"))
		}
		return r.dial(ctx, at)
	}
	if err := r.env.SetCurrent([]string{recordedAddress}); err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{
		"a.txt": "hello\nworld\n", "b.txt": "tail", "n.txt": seqText(2000), "big.bin": strings.Repeat("x", 3_000_000),
		"a.txt.gz": strings.Repeat("z", 38), "stdin.txt": "from stdin\n",
	} {
		r.local(name, content)
	}
	return r
}

// recordedAnswer is what one command line has printed.
type recordedAnswer struct {
	code           int
	stdout, stderr string
}

func parseRecording(t *testing.T, block string) (line string, a recordedAnswer) {
	m := regexp.MustCompile(`(?s)^([^\n]*)\n\[exit (\d+)\]\n\[stdout\]\n(.*)\[stderr\]\n(.*)$`).FindStringSubmatch(block)
	if m == nil {
		t.Fatalf("not a recording: %s", block)
	}
	code, _ := strconv.Atoi(m[2])
	return m[1], recordedAnswer{code, m[3], m[4]}
}

// replay runs a recorded command line, with dfs in the place of hdfs.
func (r *rig) replay(line string) (a recordedAnswer) {
	line = strings.NewReplacer("timeout 60 $here/hdfs.sh cli $D", "hdfs", "${NN_RPC:-19820}", "18820", ` 2>&1 | sed "s/^20[^ ]* [^ ]* //"`, "").Replace(line)
	line, asDave := strings.CutPrefix(line, "HADOOP_USER_NAME=dave ")
	r.env.Lookup = func(name string) (string, bool) {
		if asDave && name == "HADOOP_USER_NAME" {
			return "dave", true
		}
		return "", false
	}
	defer func() { asDave = false }()
	line, head, _ := strings.Cut(line, " | head -n ")
	for command := range strings.SplitSeq(line, "; ") {
		var out, errOut string
		switch words := strings.Fields(command); words[0] {
		case "sleep":
		case "cp":
			_, content, _ := r.line("cat " + words[1])
			r.local(words[2], content)
		case "ls":
			if _, err := os.Stat(words[1]); err != nil {
				a.code, errOut = 2, "ls: cannot access '"+words[1]+"': No such file or directory\n"
			}
		default:
			a.code, out, errOut = r.line(strings.Replace(command, "hdfs ", "dfs ", 1))
		}
		a.stdout, a.stderr = a.stdout+out, a.stderr+errOut
	}
	if n, err := strconv.Atoi(head); err == nil {
		lines := strings.SplitAfter(a.stdout, "\n")
		a.stdout = strings.Join(lines[:min(n, len(lines))], "")
	}
	asRecorded := strings.NewReplacer(cli.Scheme+r.start().Masters()[0], "hdfs://"+recordedAddress)
	a.stdout, a.stderr = asRecorded.Replace(open(a.stdout)), asRecorded.Replace(a.stderr)
	return a
}

// compareAnswers returns "exit THEIRS → OURS", "stderr THEIRS → OURS", and "-LINE" or "+LINE" for
// each line of standard output that only HDFS or only dfs has printed. It omits usage texts.
func compareAnswers(theirs, ours recordedAnswer) (found []string) {
	if theirs.code != ours.code {
		found = append(found, fmt.Sprintf("exit %d → %d", theirs.code, ours.code))
	}
	message := func(a recordedAnswer) string {
		text, _, _ := strings.Cut(a.stderr, "Usage: ")
		return strings.ReplaceAll(strings.TrimSpace(text), "\n", " ")
	}
	if message(theirs) != message(ours) {
		found = append(found, "stderr "+message(theirs)+" → "+message(ours))
	}
	// The times of fsck and the dots of setrep vary, and small files have no chunks. The rest of
	// these lines must agree.
	varying := regexp.MustCompile(`at Mon Nov 23 .*|\d block\(s\)|\.{3,} done`)
	want, got := strings.Split(varying.ReplaceAllString(theirs.stdout, "…"), "\n"), strings.Split(varying.ReplaceAllString(ours.stdout, "…"), "\n")
	extra, same := slices.Clone(got), true
	for _, line := range want {
		if i := slices.Index(extra, line); i >= 0 {
			extra = slices.Delete(extra, i, i+1)
		} else {
			found, same = append(found, "-"+line), false
		}
	}
	for _, line := range extra {
		found, same = append(found, "+"+line), false
	}
	if same && !slices.Equal(want, got) {
		found = append(found, "order of lines")
	}
	return found
}
