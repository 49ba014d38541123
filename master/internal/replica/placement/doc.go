// Package placement chooses the chunkservers that hold a chunk. It is pure: the same nodes, loads
// and request give the same result in every process, and it uses no clock, disk, network or
// goroutine. It is implementation.
//
// A Ring is a consistent-hash ring with virtual nodes in proportion to capacity. It is immutable
// and safe for concurrent use. A Placer is a Ring plus the loads and flags of its nodes. It has no
// lock, so calls must not overlap.
//
// Choose walks the ring clockwise from the chunk's hash and takes the first servers that satisfy
// these rules, the most important first:
//
//  1. Replicas are on distinct servers that can reach one another. No server is draining, full,
//     short of the requested free space, late, excluded or of weight zero.
//  2. There are as many replicas as requested.
//  3. Replicas share machines no more than they must (Ring.PerMachine), and span at least two
//     racks, if two racks have eligible servers.
//  4. The servers are of the requested class.
//  5. No server is slow.
//  6. No server exceeds BoundFactor times its share of its class's load (consistent hashing with
//     bounded loads; Mirrokni, Thorup and Zadimoghaddam 2016).
//  7. On request, the first replica is on the writer's own server or in its rack.
//  8. No server is busy with writes, or else it has waited longest for a new chunk (busy.go).
//
// Choose breaks a later rule to satisfy an earlier one. Choice reports this for rules 2 and 6, and
// for racks.
//
// When a server joins or leaves, only the replicas that consistent hashing reassigns move. A
// server's number of virtual nodes depends on its weight and on the ring's unit, never on the
// number of servers. The unit is a power of two derived from the median weight, so it changes only
// when the typical capacity doubles or halves. Options.Unit pins it.
package placement
