package main

import (
	"slices"
	"testing"
)

func TestLayout(t *testing.T) {
	for _, l := range []layout{{1, 10}, {1234, 10}, {20_050, 100}, {30_000, 1000}} {
		if err := l.validate(); err != nil {
			t.Fatal(err)
		}
		want := make([][]uint64, l.servers)
		peers := map[int]bool{} // of server 0
		for chunk := uint64(1); chunk <= uint64(l.files); chunk++ {
			holders, racks := l.holders(chunk), map[string]bool{}
			for _, s := range holders {
				want[s], racks[l.rack(s)] = append(want[s], chunk), true
				if slices.Contains(holders[:], 0) {
					peers[s] = true
				}
			}
			if len(racks) != replication {
				t.Fatalf("%+v: chunk %d is on servers %v, in %d racks", l, chunk, holders, len(racks))
			}
		}
		for s := range l.servers {
			if got := slices.Collect(l.chunks(s)); !slices.Equal(got, want[s]) {
				t.Fatalf("%+v: server %d lists %v, but holds %v", l, s, got, want[s])
			}
			if got := serverNumber(serverID(s)); got != s {
				t.Fatalf("the id of server %d gives number %d", s, got)
			}
		}
		if least := min(len(want[0]), l.servers/2); len(peers) < least {
			t.Errorf("%+v: server 0 shares chunks with %d servers, want at least %d", l, len(peers), least)
		}
	}
}

func TestFleetRemembersChanges(t *testing.T) {
	f := newFleet(layout{100, 10}, 7, nil)
	placed := f.list(0)
	gained := uint64(1)
	for slices.Contains(placed, gained) {
		gained++
	}
	f.remove(0, placed[0])
	f.store(0, gained, 9)
	f.store(0, placed[1], 8)
	want := slices.Sorted(slices.Values(append(slices.Clone(placed[1:]), gained)))
	if got := f.list(0); !slices.Equal(got, want) {
		t.Errorf("the server lists %v, want %v", got, want)
	}
	for chunk, want := range map[uint64]uint64{placed[0]: 0, placed[1]: 8, placed[2]: 7, gained: 9, 101: 0} {
		if got, ok := f.replica(0, chunk); got != want || ok != (want != 0) {
			t.Errorf("chunk %d has version %d (exists: %v), want %d", chunk, got, ok, want)
		}
	}
}
