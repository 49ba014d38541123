package proc

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// TestProcesses inspects this process and an invisible one, which counts as alive with unknown
// groups.
func TestProcesses(t *testing.T) {
	self := uint32(os.Getpid())
	want, err := os.Getgroups()
	if err != nil {
		t.Fatal(err)
	}
	if got, seen := New().Groups(self); !seen || len(got) != len(want) {
		t.Errorf("groups %v (seen: %v), want %v", got, seen, want)
	}
	if New().Dying(self) {
		t.Error("this process is not being killed")
	}
	for name, c := range map[string]struct {
		p   Processes
		pid uint32
	}{"outside of the namespace": {New(), 0}, "hidden or gone": {New(), 1<<31 - 1}, "with a strange /proc": {Processes{hidden: true}, self}} {
		if _, seen := c.p.Groups(c.pid); seen || c.p.Dying(c.pid) {
			t.Errorf("a process %s: its groups count as known, or it as dying", name)
		}
	}
}

// The status of a process with many groups exceeds the first buffer.
func TestReadLongFile(t *testing.T) {
	name, want := filepath.Join(t.TempDir(), "status"), bytes.Repeat([]byte("12345 "), 5000)
	if err := os.WriteFile(name, want, 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := readFile(name, make([]byte, 0, 4096)); err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d of %d bytes: %v", len(got), len(want), err)
	}
}
