package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// ordinaryUID is the id of an unprivileged user.
const ordinaryUID = 4711

// program returns a command that runs a shell script in dir as an ordinary user. The shell changes
// the directory itself. A chdir between fork and exec could stall this whole process, which a mount
// on a lossyLink needs in order to answer.
func program(dir, script string) *exec.Cmd {
	cmd := exec.Command("sh", "-euc", `cd "$0"; `+script, dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: ordinaryUID, Gid: ordinaryUID}, Setpgid: true}
	return cmd
}

// runs runs a script to completion as an ordinary user.
func runs(t *testing.T, dir, script string) string {
	t.Helper()
	out, err := output(script, program(dir, script))
	if err != nil {
		t.Fatalf("%v %s", err, out)
	}
	return out
}

// workload is a set of unprivileged programs that use a mount during faults. They create files,
// append lines to one, and repeatedly rewrite a few large ones. They must see no error, and no
// acknowledged write may be lost.
type workload struct {
	mount *hostMount
	local string // a directory that is not on the mount
	block []byte // the contents of the large files
	all   map[string]*worker
}

// worker is one of the programs. It prints a number after each completed step.
type worker struct {
	cmd        *exec.Cmd
	outputFile string // receives the numbers
}

// largeFiles is the number of large files in a workload.
const largeFiles = 4

func newLabour(m *hostMount) *workload {
	return &workload{mount: m, local: openDir(m.host.t), all: map[string]*worker{}}
}

// start runs a program that repeats a script, with $n counting from 1.
func (l *workload) start(what, script string) {
	t := l.mount.host.t
	t.Helper()
	w := &worker{
		cmd:        program(l.mount.dir, "n=0; while [ ! -e "+l.local+"/stop ]; do n=$((n+1)); "+script+"; echo $n; done"),
		outputFile: filepath.Join(l.local, what),
	}
	out, err := os.Create(w.outputFile)
	if err != nil {
		t.Fatal(err)
	}
	w.cmd.Stdout, w.cmd.Stderr = out, out
	if err := w.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	out.Close() // the program has its own descriptor
	l.all[what] = w
	t.Cleanup(func() {
		if w.cmd.ProcessState == nil { // the test has failed before stop
			_ = syscall.Kill(-w.cmd.Process.Pid, syscall.SIGKILL)
		}
	})
}

func beginWorkload(m *hostMount) *workload {
	t := m.host.t
	t.Helper()
	l := newLabour(m)
	l.block = make([]byte, 8<<20)
	_, _ = rand.NewChaCha8([32]byte{2}).Read(l.block) // never fails
	if err := os.WriteFile(filepath.Join(l.local, "block"), l.block, 0o644); err != nil {
		t.Fatal(err)
	}
	for what, script := range map[string]string{
		"files":  "seq $n $((n+2000)) > file$n",
		"lines":  "echo $n >> lines; sync lines",
		"blocks": fmt.Sprintf("dd if=%s/block of=block$((n%%%d)) bs=64k status=none", l.local, largeFiles),
	} {
		l.start(what, script)
	}
	return l
}

// done returns the program's output so far.
func (w *worker) done() []string {
	text, err := os.ReadFile(w.outputFile)
	if err != nil {
		return []string{err.Error()}
	}
	return strings.Fields(string(text))
}

// lastOutput returns the end of that output, which includes any error message.
func (w *worker) lastOutput() string {
	specified := w.done()
	return strings.Join(specified[max(0, len(specified)-20):], " ")
}

// awaitProgress waits until every program has made progress.
func (l *workload) awaitProgress() {
	t := l.mount.host.t
	t.Helper()
	for what, w := range l.all {
		before := len(w.done())
		eventually(t, func() error {
			if now := w.done(); len(now) < before+2 { // one step may have been nearly complete
				return fmt.Errorf("%s stand still after %d: %s", what, len(now), w.lastOutput())
			}
			return nil
		})
	}
}

// stop ends the programs, and checks that none has failed.
func (l *workload) stop() {
	t := l.mount.host.t
	t.Helper()
	if err := os.WriteFile(filepath.Join(l.local, "stop"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	for what, w := range l.all {
		late := time.AfterFunc(eventuallyTimeout, func() { _ = syscall.Kill(-w.cmd.Process.Pid, syscall.SIGKILL) }) // Wait reports the kill
		if err := w.cmd.Wait(); err != nil {
			t.Errorf("%s: %v after %d: %s", what, err, len(w.done()), w.lastOutput())
		}
		late.Stop()
	}
}

// end stops the programs of beginWorkload, and verifies their files through a new mount with empty
// caches.
func (l *workload) end() {
	t := l.mount.host.t
	t.Helper()
	l.stop()
	l.mount.remount()
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(l.mount.dir, name))
		if err != nil {
			t.Error(err)
		}
		return string(text)
	}
	files, lines, blocks := l.all["files"].done(), l.all["lines"].done(), l.all["blocks"].done()
	t.Logf("%d files, %d lines, %d times a large file", len(files), len(lines), len(blocks))
	for i, n := range files {
		if got := strings.Fields(read("file" + n)); len(got) != 2001 || got[0] != n || got[2000] != fmt.Sprint(i+2001) {
			t.Errorf("file%s has %d lines", n, len(got))
		}
	}
	if got := strings.Fields(read("lines")); !slices.Equal(got, lines) {
		t.Errorf("%d lines are there, %d were written", len(got), len(lines))
	}
	for i := range min(largeFiles, len(blocks)) {
		if got := read(fmt.Sprint("block", (i+1)%largeFiles)); got != string(l.block) {
			t.Errorf("a large file has %d bytes, not what was written", len(got))
		}
	}
}
