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
	mu    sync.Mutex
	heard map[string]heardGateway // guarded by mu: by address and limits
}

type heardGateway struct {
	address string
	may     auth.Users
	at      time.Time
}

const (
	gatewaySilent = 15 * time.Second
	maxGateways   = 100
	maxAddress    = 500 // bytes
)

func (g *gateways) note(address string, may auth.Users) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.heard == nil {
		g.heard = map[string]heardGateway{}
	}
	maps.DeleteFunc(g.heard, func(_ string, h heardGateway) bool { return time.Since(h.at) > gatewaySilent })
	plain := !strings.ContainsFunc(address, func(r rune) bool { return !unicode.IsGraphic(r) || unicode.IsSpace(r) })
	if strings.HasPrefix(address, "http") && plain && len(address) <= maxAddress && len(g.heard) < maxGateways {
		g.heard[address+" "+may.String()] = heardGateway{address, may, time.Now()}
	}
}

// serving returns the addresses of the gateways that may ask by a key, first those that allow
// most: a link goes to the first, and is worth all that its user may.
func (g *gateways) serving(k key) (addresses []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	limits := func(h heardGateway) int {
		if h.may.ReadOnly {
			return dfs.PathMax + len(h.may.Path)
		}
		return len(h.may.Path)
	}
	for _, h := range slices.SortedFunc(maps.Values(g.heard), func(a, b heardGateway) int {
		return cmp.Or(cmp.Compare(limits(a), limits(b)), cmp.Compare(a.address, b.address))
	}) {
		if time.Since(h.at) <= gatewaySilent && beyondGateway(h.may, k) == "" && !slices.Contains(addresses, h.address) {
			addresses = append(addresses, h.address)
		}
	}
	return addresses
}

// gatewaysReturn is how long gateways take to call a new leader: they do so every five seconds.
const gatewaysReturn = 6 * time.Second

// awaitGateways keeps a leader that has just taken over from saying that no gateway runs.
func (l *leader) awaitGateways(ctx context.Context) {
	for l.shared.Load() && time.Since(l.started) < gatewaysReturn && !l.gateways.any() {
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
	return len(g.heard) > 0
}
