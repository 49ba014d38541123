package cluster

import (
	"fmt"
	"testing"
	"time"

	"dfs/internal/dfs"
)

func TestMachines(t *testing.T) {
	type start struct {
		server   dfs.ServerID
		host, id string
	}
	for name, test := range map[string]struct {
		stored   map[dfs.ServerID]string // their hosts are a and b
		starts   []start
		together bool
	}{
		"one kernel":                  {nil, []start{{1, "a", "x"}, {2, "b", "x"}}, true},
		"two kernels":                 {nil, []start{{1, "a", "x"}, {2, "b", "y"}}, false},
		"no ids":                      {nil, []start{{1, "a", ""}, {2, "b", ""}}, false},
		"one address":                 {nil, []start{{1, "a", "x"}, {2, "a", "y"}}, true},
		"the other is down":           {map[dfs.ServerID]string{1: "", 2: "a"}, []start{{2, "b", "x"}}, true},
		"a reboot":                    {nil, []start{{1, "a", "x"}, {2, "b", "x"}, {2, "b", "y"}, {1, "a", "y"}}, true},
		"the second has moved":        {map[dfs.ServerID]string{1: "", 2: "a"}, []start{{1, "a", "x"}, {2, "b", "y"}}, false},
		"the first has moved":         {map[dfs.ServerID]string{1: "", 2: "a"}, []start{{2, "b", "x"}, {1, "a", "y"}}, false},
		"a container has a new host":  {nil, []start{{1, "a", "x"}, {2, "b", "x"}, {1, "c", "x"}}, true},
		"a server has left a machine": {nil, []start{{1, "a", ""}, {2, "a", ""}, {2, "b", "y"}}, false},
	} {
		now := time.Now()
		s := New(Config{}, now)
		for id, machine := range test.stored {
			s.Known(id, fmt.Sprintf("%c:1", 'a'+rune(id)-1), "", "")
			s.KnownMachine(id, machine)
		}
		for _, st := range test.starts {
			h := Hello{Server: st.server, Incarnation: 1, Addr: st.host + ":1", MachineID: st.id}
			if _, err := s.Register(h, Beat{}, now); err != nil {
				t.Fatal(err)
			}
		}
		if a, b := s.servers[1].machine, s.servers[2].machine; (a == b) != test.together {
			t.Errorf("%s: the machines are %q and %q", name, a, b)
		}
	}
}
