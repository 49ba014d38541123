package fleet

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/placement"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

func roomyBeat() cluster.Beat {
	return cluster.Beat{Disks: []cluster.Disk{{Capacity: 1 << 50, Free: 1 << 50}}}
}

// connect registers a server as a new process does: its first heartbeat has no disks.
func connect(tb testing.TB, f *Fleet, id dfs.ServerID, racks int) {
	tb.Helper()
	reg := &Registration{Host: id.String()}
	hello := cluster.Hello{Server: id, Incarnation: 1, Addr: id.String(), Rack: fmt.Sprint(int(id) % racks)}
	if err := f.Register(hello, cluster.Beat{}, reg); err != nil {
		tb.Fatal(err)
	}
	beatFrom(tb, f, id)
}

func beatFrom(tb testing.TB, f *Fleet, id dfs.ServerID) {
	if err := f.Beat(id, f.registrations[id], roomyBeat()); err != nil {
		tb.Fatal(err)
	}
}

func beatFromAll(tb testing.TB, f *Fleet) {
	for id := range f.registrations {
		beatFrom(tb, f, id)
	}
}

// largeFleet returns a fleet of empty servers whose ring is built.
func largeFleet(tb testing.TB, servers, racks int) *Fleet {
	f := New(Config{Settings: settings.Default()}, time.Now())
	for id := range dfs.ServerID(servers) {
		connect(tb, f, id+1, racks)
	}
	f.UpdateRing()
	return f
}

// A copy or a sort of the servers would show in the bytes that a call allocates.
func TestWorkDoesNotGrowWithServers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		allocated := func(servers int) uint64 {
			f, planner := largeFleet(t, servers, 5), placement.NewPlacer(nil, placement.Options{})
			var view memberView
			round := func(i int) {
				id := dfs.ServerID(1 + i%servers)
				beatFrom(t, f, id)
				f.GrantServingLease(id, f.registrations[id])
				view.receive(f)
				if got := f.Place(dfs.ChunkID(i), "", 3, id, dfs.DefaultChunkSize).Servers; len(got) != 3 {
					t.Fatalf("chunk %d is on %v", i, got)
				}
				f.HasFreeSpace("", dfs.GiB)
				f.Totals()
				f.Others(nil, dfs.GiB, 2)
				f.States()
				f.UpdateRepairPlacer(planner, nil)
			}
			for i := range servers { // fills maps and buffers
				round(i)
			}
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			for i := range 2000 {
				round(i)
			}
			runtime.ReadMemStats(&after)
			return after.TotalAlloc - before.TotalAlloc
		}
		if small, large := allocated(10), allocated(1000); large > 2*small {
			t.Errorf("the same calls allocate %d bytes with 10 servers and %d with 1,000", small, large)
		}
	})
}

// The leader waits longer for a silent server if its own or all heartbeats have been late, but not
// because of one other server.
func TestLateHeartbeats(t *testing.T) {
	const silent, interval = dfs.ServerID(1), 500 * time.Millisecond
	for _, c := range []struct {
		name    string
		late    func(dfs.ServerID) bool
		stopped bool
	}{
		{"none", func(dfs.ServerID) bool { return false }, true},
		{"another server", func(id dfs.ServerID) bool { return id == 2 }, true},
		{"the silent server", func(id dfs.ServerID) bool { return id == silent }, false},
		{"all other servers", func(id dfs.ServerID) bool { return id != silent }, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				f := largeFleet(t, 100, 5)
				beats := func(n int, skip func(dfs.ServerID) bool) {
					for range n {
						time.Sleep(interval)
						for id := range f.registrations {
							if !skip(id) {
								beatFrom(t, f, id)
							}
						}
					}
				}
				beats(4, c.late)
				beats(10, func(dfs.ServerID) bool { return false })
				beats(6, func(id dfs.ServerID) bool { return id == silent })
				if _, stopped, _ := f.Liveness(silent); stopped != c.stopped {
					t.Errorf("after 3 s of silence, the server counts as stopped: %v", stopped)
				}
				if busy := f.Busy(3, silent); busy == c.stopped {
					t.Errorf("a timeout of the server is put down to load: %v", busy)
				}
			})
		})
	}
}

func TestRegistrationsShareRingBuilds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const servers = 300
		f := New(Config{Settings: settings.Default()}, time.Now())
		for id := range dfs.ServerID(servers) {
			f.Known(id+1, &dfsv1.ServerRecord{Addr: (id + 1).String()})
		}
		rings, planner := map[*placement.Ring]bool{}, placement.NewPlacer(nil, placement.Options{})
		for id := range dfs.ServerID(servers) {
			connect(t, f, id+1, 1)
			if got := f.Place(dfs.ChunkID(id), "", 3, 0, dfs.DefaultChunkSize).Servers; len(got) != min(3, int(id)+1) {
				t.Fatalf("with %d servers a chunk is on %v", id+1, got)
			}
			f.UpdateRepairPlacer(planner, nil)
			rings[planner.Ring()] = true
		}
		if len(rings) > 3 {
			t.Errorf("%d rings were built between two ticks", len(rings))
		}
		f.UpdateRing()
		if got := len(slices.Collect(f.placing.placer.Ring().Walk(1))); got != servers {
			t.Errorf("after a tick the ring has %d servers", got)
		}
	})
}

func TestReconnectionChangesNoRingAndNoList(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := largeFleet(t, 10, 2)
		var view memberView
		expect := func(when string, want int) {
			t.Helper()
			if got := view.receive(f); got != want {
				t.Errorf("%s: the reply has %d addresses, want %d", when, got, want)
			}
		}
		expect("first", 10)
		ring := f.placing.placer.Ring()
		for range 5 {
			f.Unregister(1, f.registrations[1])
			if got := f.Place(1, "", 10, 1, dfs.DefaultChunkSize).Servers; slices.Contains(got, 1) {
				t.Errorf("a chunk is on %v although server 1 is away", got)
			}
			time.Sleep(time.Second)
			connect(t, f, 1, 2)
			beatFromAll(t, f)
			f.UpdateRing()
			expect("after a reconnection", 0)
		}
		if f.placing.placer.Ring() != ring {
			t.Error("the ring was built again")
		}
		connect(t, f, 11, 2)
		expect("after a server has joined", 1)
		for range maxMemberLog + 1 {
			f.members.changed(1)
		}
		expect("after more changes than the log holds", 11)
	})
}

func TestAdmissionsAreSentWhenChanged(t *testing.T) {
	one, two := &[]*dfsv1.Admission{{Name: "a"}}, &[]*dfsv1.Admission{{Name: "a"}, {Name: "b"}}
	var sent SentLists
	want := []int{1, 0, 2, 0}
	for i, list := range []*[]*dfsv1.Admission{one, one, two, two} {
		reply := &dfsv1.HeartbeatReply{}
		sent.AddAdmissions(reply, list)
		if len(reply.GetAdmissions()) != want[i] || reply.GetSameAdmissions() != (want[i] == 0) {
			t.Errorf("reply %d is %v", i, reply)
		}
	}
}

func BenchmarkPlace(b *testing.B) {
	for _, c := range []struct {
		name        string
		racks, open int
	}{{"racks", 5, 1000}, {"one-rack", 1, 1000}, {"four-open", 5, 4}} {
		for _, servers := range []int{10, 1000} {
			b.Run(fmt.Sprintf("%s/servers=%d", c.name, servers), func(b *testing.B) {
				f := largeFleet(b, servers, c.racks)
				for id := c.open + 1; id <= servers; id++ {
					f.state.SetDraining(dfs.ServerID(id), true)
				}
				b.ReportAllocs()
				for chunk := dfs.ChunkID(0); b.Loop(); chunk++ {
					if chunk%20_000 == 0 { // keep the servers alive
						b.StopTimer()
						beatFromAll(b, f)
						b.StartTimer()
					}
					if got := f.Place(chunk, "", 3, 0, dfs.MinChunkSize).Servers; len(got) != 3 {
						b.Fatalf("chunk %d is on %v", chunk, got)
					}
				}
			})
		}
	}
}

// BenchmarkHeartbeat measures the fleet's part of a heartbeat and its reply.
func BenchmarkHeartbeat(b *testing.B) {
	for _, servers := range []int{10, 1000} {
		b.Run(fmt.Sprintf("servers=%d", servers), func(b *testing.B) {
			f, sent := largeFleet(b, servers, 5), SentLists{}
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				id := dfs.ServerID(1 + i%servers)
				beatFrom(b, f, id)
				f.GrantServingLease(id, f.registrations[id])
				f.AddMembers(&dfsv1.HeartbeatReply{}, &sent)
			}
		})
	}
}
