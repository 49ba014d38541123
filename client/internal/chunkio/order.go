package chunkio

import (
	"cmp"
	"context"
	"slices"

	"dfs/internal/dfs"
)

// This file chooses the replica for a read (docs/design/read-path.md).

// The cost of a replica is counted in machines that wait for its link, and starts at one of these.
const (
	// The server that stores the range of a coded chunk declines only if its link is slow.
	costHolder = -dfs.SlowLinkBacklog / 2

	costCached    = -4 // it has prefetched the range
	costLocal     = -1 // on the client's machine
	costRack      = 0  // in the client's rack, or anywhere if that is unknown
	costOtherRack = 2
	costSlow      = 8 // is added for a slow server
	costUnhealthy = 1 << 30
)

// candidate is a replica that a read may ask.
type candidate struct {
	Replica
	cost       int
	mayDecline bool
}

// candidates lists the replicas that a read has yet to try, cheapest first.
type candidates []candidate

// order returns the replicas to read from. Among equally good ones, a hash of the client and the
// chunk decides, and successive stripes rotate them.
func (x *IO) order(l *Location, stripe int64, class int) candidates {
	n := len(l.Replicas)
	list := make(candidates, 0, n)
	start := int((mix(x.seed^uint64(l.Chunk)) + uint64(stripe)) % uint64(max(n, 1)))
	near, rack := x.cfg.Near()
	for i := range n {
		c := candidate{Replica: l.Replicas[(start+i)%n], cost: costRack}
		s := x.server(c.Server)
		switch {
		case c.Addr == "":
			continue
		case !x.healthy(l, c.Replica, s):
			c.cost = costUnhealthy
		case c.Server == l.CachedAt && c.Server != near:
			c.cost = costCached
		case c.Server == near && near != 0:
			c.cost = costLocal
		case c.Rack != rack && rack != "":
			c.cost = costOtherRack
		}
		if c.cost != costUnhealthy && s.speedOf(class).avoided() {
			c.cost += costSlow
		}
		list = append(list, c)
	}
	list.sort()
	return list
}

// healthy reports whether a replica on the server s is expected to answer.
func (x *IO) healthy(l *Location, r Replica, s *server) bool {
	return r.Alive && !s.bad() && !s.isCorrupt(l) && !x.detector.Avoid(r.Server)
}

func (list candidates) sort() {
	slices.SortStableFunc(list, func(a, b candidate) int { return cmp.Compare(a.cost, b.cost) })
}

// orderFor returns the replicas for a read of n bytes at off. A large read lets busy ones decline,
// unless it is striped: its servers are distant, and asking again would cost a long round trip.
func (x *IO) orderFor(ctx context.Context, l *Location, off, n int64) candidates {
	if l.Coded() {
		return x.orderCoded(l, off, n)
	}
	if ctx.Value(stripedKey{}) != nil {
		return x.order(l, off/stripeBytes, sizeClass(n))
	}
	list := x.order(l, 0, sizeClass(n))
	for i := range list {
		list[i].mayDecline = n > smallRead && list[i].cost != costLocal
	}
	return list
}

// declineAt returns the number of waiting machines from which the second candidate is cheaper than
// the first, or 0 if the first must serve the read.
func (list candidates) declineAt() uint32 {
	if !list[0].mayDecline || len(list) < 2 || list[1].cost == costUnhealthy {
		return 0
	}
	return uint32(list[1].cost-list[0].cost) + 1
}

// declined moves the first candidate back, because n machines wait for it. Each replica may decline
// once, so a read asks at most once more than there are replicas.
func (list candidates) declined(n uint32) {
	list[0].cost, list[0].mayDecline = min(list[0].cost+int(n), costUnhealthy-1), false
	list.sort()
}

// errDeclined is the number of machines that wait for a replica that has declined a read.
type errDeclined uint32

func (errDeclined) Error() string { return "the chunkserver's link is busy" }

// stripeBytes is how much of a chunk striped reads take from one replica before they turn to the
// next. It is large enough for a disk to read efficiently.
const stripeBytes = 4 * dfs.MiB

type stripedKey struct{}

// Striped returns a context whose reads are spread over the replicas of a chunk, and thus over
// several connections and the cores that decrypt them. Other reads keep to one replica until it is
// busy, so that only one chunkserver caches the chunk.
func Striped(ctx context.Context) context.Context {
	return context.WithValue(ctx, stripedKey{}, true)
}

// mix spreads the bits of v (the finaliser of SplitMix64).
func mix(v uint64) uint64 {
	v ^= v >> 30
	v *= 0xbf58476d1ce4e5b9
	v ^= v >> 27
	v *= 0x94d049bb133111eb
	return v ^ v>>31
}
