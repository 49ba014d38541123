package master

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"dfs/internal/auth"
	"dfs/internal/dfs"
)

// gateways are those that have called of late, so that users can be told where one is.
type gateways struct {
	mu   sync.Mutex
	seen map[string]seenGateway // guarded by mu: by address and limits
}

type seenGateway struct {
	address string
	may     auth.Users
	at      time.Time
}

const (
	gatewayTimeout = 15 * time.Second
	maxGateways    = 100
	maxAddress     = 500 // bytes
)

func (g *gateways) record(address string, may auth.Users) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.seen == nil {
		g.seen = map[string]seenGateway{}
	}
	maps.DeleteFunc(g.seen, func(_ string, h seenGateway) bool { return time.Since(h.at) > gatewayTimeout })
	plain := !strings.ContainsFunc(address, func(r rune) bool { return !unicode.IsGraphic(r) || unicode.IsSpace(r) })
	if strings.HasPrefix(address, "http") && plain && len(address) <= maxAddress && len(g.seen) < maxGateways {
		g.seen[address+" "+may.String()] = seenGateway{address, may, time.Now()}
	}
}

// serving returns the addresses of the gateways that may ask by a key, first those that allow
// most: a link goes to the first, and is worth all that its user may.
func (g *gateways) serving(k key) (addresses []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	limits := func(h seenGateway) int {
		if h.may.ReadOnly {
			return dfs.PathMax + len(h.may.Path)
		}
		return len(h.may.Path)
	}
	for _, h := range slices.SortedFunc(maps.Values(g.seen), func(a, b seenGateway) int {
		return cmp.Or(cmp.Compare(limits(a), limits(b)), cmp.Compare(a.address, b.address))
	}) {
		if time.Since(h.at) <= gatewayTimeout && gatewayRefusal(h.may, k) == "" && !slices.Contains(addresses, h.address) {
			addresses = append(addresses, h.address)
		}
	}
	return addresses
}

// gatewayReconnectTime is how long gateways take to call a new leader: they do so every five seconds.
const gatewayReconnectTime = 6 * time.Second

// awaitGateways keeps a leader that has just taken over from saying that no gateway runs.
func (l *leader) awaitGateways(ctx context.Context) {
	for l.multiMaster.Load() && time.Since(l.started) < gatewayReconnectTime && !l.gateways.any() {
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return
		}
	}
}

func (g *gateways) any() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.seen) > 0
}
