package placement

import (
	"slices"
	"strings"
	"testing"

	"dfs/internal/dfs"
)

func TestClasses(t *testing.T) {
	for name, c := range map[string]struct {
		ssd  []Node // besides 40 servers of the default class in the rack a
		req  Request
		want string // the classes of the chosen servers, sorted
	}{
		"enough":             {[]Node{{}, {}, {}}, Request{Class: "ssd"}, "ssd ssd ssd"},
		"a loaded class":     {[]Node{{Load: 900}, {Load: 900}, {Load: 900}}, Request{Class: "ssd"}, "ssd ssd ssd"},
		"a slow class":       {[]Node{{Slow: true}, {Slow: true}, {Slow: true}}, Request{Class: "ssd"}, "ssd ssd ssd"},
		"a writer elsewhere": {[]Node{{}, {}, {}}, Request{Class: "ssd", Near: 1}, "ssd ssd ssd"},
		"the default class":  {[]Node{{}, {}, {}}, Request{}, "default default default"},
		"too few":            {[]Node{{}, {}}, Request{Class: "ssd"}, "default ssd ssd"},
		"too few, alone":     {[]Node{{}, {}}, Request{Class: "ssd", OnlyClass: true}, "ssd ssd"},
		"one is full":        {[]Node{{}, {}, {Fill: 0.99}}, Request{Class: "ssd", MaxFill: 0.9}, "default ssd ssd"},
		"in one rack":        {[]Node{{Rack: "b"}, {Rack: "b"}, {Rack: "b"}}, Request{Class: "ssd"}, "default ssd ssd"},
		"no such class":      {nil, Request{Class: "ssd"}, "default default default"},
		"no such, alone":     {nil, Request{Class: "ssd", OnlyClass: true}, ""},
	} {
		var nodes []Node
		for i, n := range slices.Concat(make([]Node, 40), c.ssd) {
			if n.ID, n.Weight, n.Rack = dfs.ServerID(i+1), 1000, "a"+n.Rack; i >= 40 {
				n.Class, n.Weight = "ssd", 50
			}
			nodes = append(nodes, n)
		}
		p := NewPlacer(nodes, Options{})
		for c.req.Chunk, c.req.Replicas = 1, 3; c.req.Chunk < 50; c.req.Chunk++ {
			var got []string
			for _, id := range p.Choose(c.req).Replicas {
				got = append(got, dfs.ClassName(p.Ring().Class(id)))
			}
			if slices.Sort(got); strings.Join(got, " ") != c.want {
				t.Fatalf("%s: chunk %d goes to %v, want %s", name, c.req.Chunk, got, c.want)
			}
		}
	}
}
