package keys

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"dfs/internal/async"
	"dfs/internal/auth"
	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// gateways tracks the gateways that have called recently, so that users can be given their
// addresses.
type gateways struct {
	mu   sync.Mutex
	seen map[string]seenGateway // guarded by mu: by address and limits
}

type seenGateway struct {
	address string
	s3      string // its S3 endpoint; "" if it has none
	may     auth.Users
	at      time.Time
}

const (
	gatewayTimeout = 15 * time.Second
	maxGateways    = 100
	maxAddress     = 500 // bytes
)

func (g *gateways) record(address, s3 string, may auth.Users) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.seen == nil {
		g.seen = map[string]seenGateway{}
	}
	maps.DeleteFunc(g.seen, func(_ string, h seenGateway) bool { return time.Since(h.at) > gatewayTimeout })
	if !isURL(s3) {
		s3 = ""
	}
	if isURL(address) && len(g.seen) < maxGateways {
		g.seen[address+" "+s3+" "+may.String()] = seenGateway{address, s3, may, time.Now()}
	}
}

// isURL reports whether an address from a gateway is fit to be shown to users.
func isURL(address string) bool {
	plain := !strings.ContainsFunc(address, func(r rune) bool { return !unicode.IsGraphic(r) || unicode.IsSpace(r) })
	return strings.HasPrefix(address, "http") && plain && len(address) <= maxAddress
}

// serving returns the addresses and S3 endpoints of the gateways that can serve a key, least
// restricted first. A sign-in link points to the first one, and should allow as much as its user
// may do.
func (g *gateways) serving(k Key) (addresses, s3 []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	limits := func(h seenGateway) int {
		if h.may.ReadOnly {
			return dfs.PathMax + len(h.may.Path)
		}
		return len(h.may.Path)
	}
	for _, h := range slices.SortedFunc(maps.Values(g.seen), func(a, b seenGateway) int {
		return cmp.Or(cmp.Compare(limits(a), limits(b)), cmp.Compare(a.address, b.address), cmp.Compare(a.s3, b.s3))
	}) {
		if time.Since(h.at) > gatewayTimeout || GatewayRefusal(h.may, k) != "" {
			continue
		}
		if !slices.Contains(addresses, h.address) {
			addresses = append(addresses, h.address)
		}
		if h.s3 != "" && k.GetKind() == dfsv1.KeyKind_KEY_KIND_KEY && !k.GetProxy() && !slices.Contains(s3, h.s3) {
			s3 = append(s3, h.s3)
		}
	}
	return addresses, s3
}

// gatewayReconnectTime is how long gateways take to call a new leader. They call every five
// seconds.
const gatewayReconnectTime = 6 * time.Second

// awaitGateways delays a new leader's reply, so that it does not wrongly report that no gateway
// runs.
func (s *Service) awaitGateways(ctx context.Context) {
	for s.MultiMaster.Load() && time.Since(s.Started) < gatewayReconnectTime && !s.gateways.any() {
		if async.Sleep(ctx, 100*time.Millisecond) != nil {
			return
		}
	}
}

func (g *gateways) any() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.seen) > 0
}
