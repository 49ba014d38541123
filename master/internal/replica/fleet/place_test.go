package fleet

import (
	"slices"
	"testing"
	"time"

	"dfs/internal/dfs"
	"dfs/master/internal/replica/cluster"
	"dfs/master/settings"
)

// fleetOf returns a fleet of servers 1, 2, 3 … with the given free bytes.
func fleetOf(t *testing.T, free ...int64) *Fleet {
	t.Helper()
	f := New(Config{Settings: settings.Default()}, time.Now())
	for i, n := range free {
		id := dfs.ServerID(i + 1)
		err := f.Register(cluster.Hello{Server: id, Incarnation: 1, Addr: id.String()},
			cluster.Beat{Disks: []cluster.Disk{{Capacity: 1 << 40, Free: n}}}, &Registration{})
		if err != nil {
			t.Fatal(err)
		}
	}
	return f
}

// A chunk fills gradually, and heartbeats report its size later still. Servers that may be full by
// then must be the last to get another chunk.
func TestPlaceReservesSpaceForRecentChunks(t *testing.T) {
	const freeBytes = 100 * dfs.MiB
	for chunk := range dfs.ChunkID(50) {
		f := fleetOf(t, freeBytes, freeBytes, freeBytes, freeBytes, freeBytes, freeBytes)
		first := f.Place(2*chunk+1, "", 3, 0, dfs.DefaultChunkSize).Servers
		second := f.Place(2*chunk+2, "", 3, 0, dfs.DefaultChunkSize).Servers
		if len(first) != 3 || len(second) != 3 || slices.ContainsFunc(second, func(s dfs.ServerID) bool { return slices.Contains(first, s) }) {
			t.Fatalf("chunks %d and the next are on %v and %v", 2*chunk+1, first, second)
		}
		if third := f.Place(2*chunk+3, "", 3, 0, dfs.DefaultChunkSize).Servers; len(third) != 3 {
			t.Fatalf("when all may be full soon a chunk gets %v", third)
		}
	}
}

// In a burst of small files, the space that was reserved for them made the lone machine or rack
// look full.
func TestReservedSpaceCostsNoDomain(t *testing.T) {
	for kind, hello := range map[string]func(id dfs.ServerID, domain string) cluster.Hello{
		"machine": func(id dfs.ServerID, domain string) cluster.Hello {
			return cluster.Hello{Server: id, Incarnation: 1, Addr: domain + ":" + id.String()}
		},
		"rack": func(id dfs.ServerID, domain string) cluster.Hello {
			return cluster.Hello{Server: id, Incarnation: 1, Addr: id.String() + ":1", Rack: domain}
		},
	} {
		for loneFree, want := range map[int64]bool{dfs.GiB: true, 10 * dfs.MiB: false} {
			f := fleetOf(t)
			for i, domain := range []string{"lone", "shared", "shared", "shared"} {
				free := int64(1 << 40)
				if domain == "lone" {
					free = loneFree
				}
				err := f.Register(hello(dfs.ServerID(i+1), domain),
					cluster.Beat{Disks: []cluster.Disk{{Capacity: 1 << 40, Free: free}}}, &Registration{})
				if err != nil {
					t.Fatal(err)
				}
			}
			for chunk := range dfs.ChunkID(100) {
				if got := f.Place(chunk+1, "", 3, 0, dfs.DefaultChunkSize).Servers; len(got) != 3 || slices.Contains(got, 1) != want {
					t.Fatalf("with %d bytes free on server 1 in the lone %s, chunk %d is on %v", loneFree, kind, chunk+1, got)
				}
			}
		}
	}
}
