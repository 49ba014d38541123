package group

import (
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

func TestIsCalled(t *testing.T) {
	four := &dfsv1.ListMastersReply_Master{Id: 0xab, Name: "node1", Addr: "10.0.0.1:7400"}
	six := &dfsv1.ListMastersReply_Master{Id: 0xcd, Name: "node2", Addr: "[fd00::2]:7400"}
	for _, c := range []struct {
		name      string
		four, six bool
	}{
		{"node1", true, false},
		{"10.0.0.1", true, false},
		{"10.0.0.1:7400", true, false},
		{"00000000000000AB", true, false},
		{"fd00::2", false, true},
		{"[fd00::2]", false, true},
		{"[fd00::2]:7400", false, true},
		{"[fd00", false, false},
		{"", false, false},
	} {
		if a, b := isCalled(four, c.name), isCalled(six, c.name); a != c.four || b != c.six {
			t.Errorf("%q: %v %v, want %v %v", c.name, a, b, c.four, c.six)
		}
	}
}
