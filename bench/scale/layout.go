package main

import (
	"fmt"
	"iter"
	"slices"

	"dfs/internal/dfs"
)

const (
	replication = dfs.DefaultReplication
	rackSize    = 50 // servers; racks are smaller where that would give fewer than minRacks
	minRacks    = 10
)

// layout places the chunks of a filled state by arithmetic, so that nothing needs a list of them.
// Chunks count from 1 and servers from 0.
//
// The chunks are dealt out in rounds of one per server. Each replica lies at a distance from the
// first that is random, but the same for the whole round. A server can therefore compute its three
// chunks of each round, and it shares chunks with all servers of other racks.
type layout struct {
	files   int // of one chunk each
	servers int // a multiple of racks
}

func (l layout) racks() int { return max(minRacks, l.servers/rackSize) }

func (l layout) rack(server int) string { return fmt.Sprintf("rack%d", server%l.racks()) }

func (l layout) validate() error {
	if l.files < 1 || l.servers < 1 || l.servers%l.racks() != 0 {
		return fmt.Errorf("cannot place %d files on %d servers in %d equal racks", l.files, l.servers, l.racks())
	}
	return nil
}

// distances returns how far each replica of a round's chunks is from the first. They differ modulo
// the number of racks.
func (l layout) distances(round int) [replication]int {
	racks, random := l.racks(), uint64(round)
	next := func(n int) int {
		random = scramble(random)
		return int(random % uint64(n))
	}
	second := next(racks - 1)
	third := (second + 1 + next(racks-2)) % (racks - 1)
	return [replication]int{0, 1 + second + racks*next(l.servers/racks), 1 + third + racks*next(l.servers/racks)}
}

// holders returns the servers that have a chunk.
func (l layout) holders(chunk uint64) [replication]int {
	n := int(chunk - 1)
	servers := l.distances(n / l.servers)
	for i, distance := range servers {
		servers[i] = (n + distance) % l.servers
	}
	return servers
}

// chunks yields a server's chunks in ascending order.
func (l layout) chunks(server int) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for round := 0; round*l.servers < l.files; round++ {
			chunks := l.distances(round)
			for i, distance := range chunks {
				chunks[i] = round*l.servers + (server-distance+l.servers)%l.servers + 1
			}
			slices.Sort(chunks[:])
			for _, chunk := range chunks {
				if chunk > l.files || !yield(uint64(chunk)) {
					return
				}
			}
		}
	}
}

// serverID returns an id that looks as random as a real one, but ascends with the server's number.
func serverID(server int) uint64 { return uint64(server+1)<<48 | scramble(uint64(server))>>16 }

// serverNumber undoes serverID.
func serverNumber(id uint64) int { return int(uint16(id>>48) - 1) }

// scramble is a step of the SplitMix64 generator.
func scramble(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
