package fleet

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master/internal/replica/cluster"
	"dfs/master/internal/replica/placement"
	"dfs/master/settings"
	dfsv1 "dfs/proto/dfs/v1"
)

// memberView is the member list as a chunkserver builds it from its replies.
type memberView struct {
	sent  SentLists
	addrs map[uint64]string
}

// receive applies one reply, and returns the number of addresses in it.
func (v *memberView) receive(f *Fleet) int {
	reply := &dfsv1.HeartbeatReply{}
	f.AddMembers(reply, &v.sent)
	if len(reply.GetMembers()) > 0 {
		v.addrs = map[uint64]string{}
	}
	list := slices.Concat(reply.GetMembers(), reply.GetMemberChanges())
	for _, s := range list {
		if v.addrs[s.GetServer()] = s.GetAddr(); s.GetAddr() == "" {
			delete(v.addrs, s.GetServer())
		}
	}
	return len(list)
}

// Everything that the fleet maintains incrementally must equal what a loop over all servers gives.
func TestCensusEqualsRecount(t *testing.T) {
	for seed := range suite.SeedRange(t, 10) {
		bubble.Test(t, func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(seed, 1))
			f := New(Config{Settings: settings.Default()}, time.Now())
			for id := range dfs.ServerID(4) {
				f.Known(id+1, &dfsv1.ServerRecord{Addr: "recorded"})
			}
			planner := placement.NewPlacer(nil, placement.Options{})
			views := []*memberView{{}, {}}
			for step := range 500 {
				disturb(f, rnd)
				if rnd.IntN(3) == 0 {
					continue // changes also pile up
				}
				when := fmt.Sprintf("seed %d, step %d", seed, step)
				check := func(what string, got, want any) {
					t.Helper()
					if !reflect.DeepEqual(got, want) {
						t.Fatalf("%s: %s is %+v, want %+v", when, what, got, want)
					}
				}
				checkSums(f, check)
				checkRegistrations(f, check)
				checkServers(f, planner, check)
				addrs := map[uint64]string{}
				for _, s := range f.Servers() {
					addrs[uint64(s.ID)] = s.Addr
				}
				v := views[rnd.IntN(len(views))]
				v.receive(f)
				check("the member list", v.addrs, addrs)
			}
		})
	}
}

// disturb makes one random change to a fleet, or lets time pass.
func disturb(f *Fleet, rnd *rand.Rand) {
	id := dfs.ServerID(1 + rnd.IntN(8))
	beat := cluster.Beat{Chunks: rnd.Int64N(100)}
	for range rnd.IntN(3) {
		beat.Disks = append(beat.Disks, cluster.Disk{
			Capacity: 1 << 40, Free: rnd.Int64N(4) * dfs.MiB, Used: rnd.Int64N(dfs.GiB), Failed: rnd.IntN(8) == 0,
			Speed: cluster.Speed{Takes: time.Millisecond << (5 * rnd.IntN(3)), Degraded: true},
		})
	}
	reg := f.registrations[id]
	s, _ := f.Lookup(id)
	switch n := rnd.IntN(24); {
	case n < 4:
		hello := cluster.Hello{Server: id, Incarnation: 1 + rnd.Uint64N(2), Addr: fmt.Sprint(id, rnd.IntN(2)), Rack: fmt.Sprint(rnd.IntN(3))}
		hello.Class = []string{"", "ssd"}[rnd.IntN(2)]
		_ = f.Register(hello, beat, &Registration{Host: fmt.Sprint(rnd.IntN(3))}) // it may conflict
	case n < 11 && reg != nil:
		_ = f.Beat(id, reg, beat) // the stream is current
	case n == 11 && reg != nil:
		f.Unregister(id, reg)
	case n == 12:
		f.Gone(id, s.Incarnation, time.Now())
	case n == 13:
		f.state.SetDraining(id, !s.Draining)
	case n == 14:
		f.Reported(id, s.Incarnation)
	case n == 15:
		f.InvalidateReport(id)
	case n == 16:
		f.Tick()
	case n == 17 && reg == nil && len(f.Servers()) > 1:
		f.state.Forget(id)
	case n == 18:
		f.Adopt(cluster.Config{DeadAfter: time.Duration(1+rnd.IntN(12)) * time.Second}, 2)
	case n == 19:
		f.Place(dfs.ChunkID(rnd.Uint64()), "", 3, id, dfs.MinChunkSize)
	default:
		time.Sleep(time.Duration(rnd.IntN(4)) * 250 * time.Millisecond) // often ends exactly at a timeout
	}
}

type checkFunc func(what string, got, want any)

func checkSums(f *Fleet, check checkFunc) {
	var heads Headcount
	var alive []dfs.ServerID
	totals, racks, inRack, roomy, unregistered := cluster.Totals{}, map[string]bool{}, []uint64{}, true, 0
	roomyByClass := map[string]bool{}
	for _, s := range f.Servers() {
		e := censusEntry{Server: s, alive: AliveNow(s, time.Now())}
		heads.add(&e, dfs.MinChunkSize, 1)
		roomy = roomy && (!e.alive || !s.Ready() || s.AllDisksFailed() || !s.Full(2*dfs.MiB))
		if sofar, ok := roomyByClass[s.Class]; e.alive && s.Ready() && !s.AllDisksFailed() {
			roomyByClass[s.Class] = (sofar || !ok) && !s.Full(2*dfs.MiB)
		}
		unregistered += btoi(s.Incarnation == 0)
		totals.Servers++
		if e.alive {
			alive = append(alive, s.ID)
		}
		if s.Rack == "1" {
			inRack = append(inRack, uint64(s.ID))
		}
		if s.State == cluster.Live {
			racks[s.Rack] = true
			totals.Live, totals.Racks, totals.Chunks = totals.Live+1, len(racks), totals.Chunks+s.Chunks
			totals.Capacity, totals.Free, totals.Used = totals.Capacity+s.Capacity, totals.Free+s.Free, totals.Used+s.Used
		}
	}
	check("totals", f.Totals(), totals)
	check("headcount", f.census.heads, heads)
	check("unregistered", f.census.unregistered, unregistered)
	check("hasFreeSpace of an empty class", f.HasFreeSpace("tape", 2*dfs.MiB), roomy)
	for class, roomy := range roomyByClass {
		check("hasFreeSpace", f.HasFreeSpace(class, 2*dfs.MiB), roomy)
	}
	check("inRack", f.InRack("1"), inRack)
	check("liveServers", f.LiveServers(3), alive[:min(3, len(alive))])
}

func checkRegistrations(f *Fleet, check checkFunc) {
	gap, onHost := time.Duration(0), dfs.ServerID(0)
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(f.registrations))) {
		reg := f.registrations[id]
		gap += reg.gap
		if reg.Host == "1" {
			onHost = id
		}
	}
	check("gapSum", f.gapSum, gap)
	check("serverOn", f.ServerOn("1"), onHost)
}

func checkServers(f *Fleet, planner *placement.Placer, check checkFunc) {
	f.UpdateRepairPlacer(planner, nil)
	all, states, now := f.Servers(), f.States(), time.Now()
	check("the number of states and nodes", []int{len(states), planner.Len()}, []int{len(all), len(all)})
	for _, s := range all {
		seen, takes := states[s.ID], AliveNow(s, now) && s.Ready()
		check("a published state", []any{seen.State, seen.Reported, seen.Draining}, []any{s.State, s.Reported, s.Draining})
		n, _ := planner.Node(s.ID)
		rack, _ := planner.Ring().Rack(s.ID)
		check("a node for repair",
			[]any{n.Open(), n.Slow, n.Load, n.FreeBytes, n.Fill, rack, planner.Ring().Class(s.ID)},
			[]any{takes && !s.Draining && s.Capacity > 0, s.Avoided, s.Chunks + f.placing.recent[s.ID], max(1, s.MaxDiskFree()), s.Fill(), s.Rack, s.Class})
		n, _ = f.placing.placer.Node(s.ID)
		check("a node for new chunks",
			[]any{n.Open(), takes && n.Late},
			[]any{takes && !s.Draining && !s.Full(dfs.MinChunkSize), takes && now.Sub(s.HeardAt) >= dfs.SilentAfter})
	}
}
