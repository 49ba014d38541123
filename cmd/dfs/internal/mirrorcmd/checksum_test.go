package mirrorcmd

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"dfs/internal/rpc"
)

func TestSkippedVerificationFails(t *testing.T) {
	mirrored(t, setUp{}, "f", func(_, standby *cluster) {
		standby.almostRound()
		standby.fails("run --checksum", "another run is at work")
		standby.ok("promote /p", "")
		standby.fails("run --checksum", "has no copies")
		standby.fails("run --strict", "has no copies")
	})
}

// The copy's file is the only good one, and it is not outdated.
func TestVerificationOfUnreadableSource(t *testing.T) {
	mirrored(t, setUp{}, "f", func(primary, standby *cluster) {
		primary.do(primary.write("/p/f", 0, 9000))
		standby.round("")
		good := primary.tree("/p")
		primary.loseDisk()
		standby.fails("run --checksum /p", "/p/f was not verified")
		standby.ok("run /p", "")
		standby.has("/p", good)
	})
}

func TestChangesArriveDuringVerification(t *testing.T) {
	mirrored(t, setUp{}, "a/f z/f", func(primary, standby *cluster) {
		const files = 8
		for i := range files {
			primary.do(primary.write(fmt.Sprint("/p/z/", i), 0, 9000))
		}
		standby.ok("add --adopt --max-lag 8s dfs://far/p /p", "")
		standby.round("")
		var hashed atomic.Int64
		code, out := standby.command(standby.ctx, "run --checksum --bwlimit 64K /p", func(far bool, method string) rpc.Fault { // the limit makes it sequential
			if !far || method != "Digest" {
				return rpc.Fault{}
			}
			if hashed.Add(1) == 1 { // a file moves into the part that is verified already
				primary.do(primary.Rename(primary.ctx, "/p/z/7", "/p/a/7"))
			}
			return rpc.Fault{Delay: time.Second}
		})
		if code != 0 || hashed.Load() != files || strings.Contains(out, "Repaired") {
			t.Errorf("exit %d after %d files: %s", code, hashed.Load(), out)
		}
		standby.has("/p", primary.tree("/p"))
	})
}
