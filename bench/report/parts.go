package main

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// A part is one command of the run. It is either the command bench, with flags and rows, or another
// one that prints attributes as Go's tests do.
type part struct {
	name        string
	flags, rows string
	command     []string
}

// A section is a group of parts with the blocks that they fill. Sections can be measured
// separately.
type section struct {
	name   string
	parts  []part
	blocks func(*figures) map[string]string
}

func sections() []section {
	return []section{{"files", fileParts(), (*figures).fileBlocks}, {"rest", otherParts(), (*figures).otherBlocks}}
}

func fileParts() []part {
	const programs = "-peers -systems ^dfs$|MooseFS -rounds 7"
	return []part{
		{name: "small", flags: "-peers -systems dfs|MooseFS -most-rounds 31", rows: "^small"},
		{name: "programs", flags: programs, rows: "^tree"},
		{name: "lan", flags: programs + " -lan", rows: "^tree: (cp|tar|git|rsync|stat|read)"},
		{name: "trees", flags: "-rounds 11 -most-rounds 31", rows: "^per file: (cp|cat)"},
	}
}

func otherParts() []part {
	const slowParts = "LeaveSlow|LeaveFrozen|LeaveHung|FromSlow|OverASlow|WithAHung|Flood|LeaderSlow|LeaderCutOff|CannotReach|ReachesNoOther"
	const peers = "-peers -systems dfs|FS" // No table shows the local disk.
	return []part{
		// All systems keep deleted files for a while, so one part would need too much space.
		{name: "writes", flags: peers, rows: "^stream: write until fsync"},
		{name: "syncs", flags: peers, rows: "^stream: write until sync"},
		{name: "read", flags: peers + " -rounds 11", rows: "^stream: read, cold$"},
		{name: "reads", flags: peers + " -rounds 11", rows: "^stream: read, cold, 4"},
		{name: "warm", flags: peers, rows: "^stream: read, warm"},
		{name: "disks", flags: "-hard-disks"},
		{name: "coding", rows: "^coding"},
		{name: "failover", flags: "-stalls 5", rows: "master"},
		{name: "network", command: []string{"go", "test", "-v", "-count=1", "./testcluster", "-run", "TestPaper|TestFastLink"}},
		{name: "slow", command: []string{"go", "test", "-v", "-count=1", "./testcluster/failslow", "-run", slowParts}},
		{name: "hadoop", command: []string{"make", "interop", "ONLY=jobs", "STEPS=cpu columns locality"}},
	}
}

func (p part) file(dir string) string {
	if p.command == nil {
		return filepath.Join(dir, p.name+".json")
	}
	return filepath.Join(dir, p.name+".txt")
}

// measure runs the part. It leaves a file in dir only if the part succeeds.
func (p part) measure(dir, dfs string) error {
	args := p.command
	if args == nil {
		args = append(strings.Fields("go run ./bench -mib 128 -rounds 5 -most-rounds 15 "+p.flags), "-rows", p.rows, "-dfs", dfs, "-json", p.file(dir))
	}
	var output bytes.Buffer
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = io.MultiWriter(os.Stdout, &output), os.Stderr
	if err := cmd.Run(); err != nil || p.command == nil {
		return err
	}
	return os.WriteFile(p.file(dir), output.Bytes(), 0o644)
}

func (p part) load(dir string, f *figures) error {
	text, err := os.ReadFile(p.file(dir))
	if err != nil {
		return err
	}
	if p.command == nil {
		return f.addRows(p.name, text)
	}
	return f.addAttributes(string(text))
}
