package fsm

import (
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

func TestEachViewHasItsOwnMasters(t *testing.T) {
	m := newMachine(t)
	var views []*View
	addrs := []string{"a:1", "b:1", "c:1"}
	for _, addr := range addrs {
		m.must(&dfsv1.Command{Op: &dfsv1.Command_Master{Master: &dfsv1.MasterCommand{Master: 7, Record: &dfsv1.MasterRecord{Addr: addr}}}})
		v := m.view()
		defer v.Close()
		views = append(views, v)
	}
	for _, i := range []int{0, 2, 2, 1, 0, 2, 2} {
		all, err := views[i].Masters()
		if got := all[7].GetAddr(); err != nil || got != addrs[i] {
			t.Errorf("view %d has the address %q, want %q: %v", i, got, addrs[i], err)
		}
		all[7].Addr = "" // A caller owns the records.
	}
}
