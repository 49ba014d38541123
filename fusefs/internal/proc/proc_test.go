package proc

import (
	"os"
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
