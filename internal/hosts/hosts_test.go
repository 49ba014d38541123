package hosts

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dfs/internal/bubble"
)

func TestMatch(t *testing.T) {
	for text, want := range map[string]bool{
		"fd00::a": true, "[FD00:0::000A]": true, "[fd00:0::a]:7410": true,
		"[fd00::a]:7411": false, "fd00::a:7410": false, "fd00::b": false, "": false,
	} {
		if Match("[fd00::a]:7410", text) != want {
			t.Errorf("%q: got %v", text, !want)
		}
	}
	if !Match("node1:7410", "NODE1") || Match("", "") || Match(":7410", "[]") {
		t.Error("a name must match in any case, and a missing host never")
	}
}

func TestSystemResolver(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		runs := 0
		r := &resolver{answers: map[string]*answer{}, run: func(_ string, args ...string) string {
			runs++
			time.Sleep(time.Millisecond)
			return map[string]string{
				"two":  "fd00::1         STREAM two\nfd00::1         DGRAM  \n192.0.2.1       STREAM \n",
				"slow": "192.0.2.1       STREAM slow\n",
			}[args[2]]
		}}
		refused, unknown := errors.New("refused"), &net.DNSError{}
		for i, c := range []struct {
			after       time.Duration
			addr, tried string
			err         error
			runs        int
		}{
			{0, "192.0.2.1:1", "192.0.2.1:1", nil, 0},
			{0, "down:1", "down:1", refused, 0},
			{0, "two:1", "two:1 [fd00::1]:1 192.0.2.1:1", nil, 1},
			{0, "two:1", "[fd00::1]:1 192.0.2.1:1", nil, 1},
			{0, "none:1", "none:1", unknown, 2},
			{0, "none:1", "none:1", unknown, 2},
			{0, "slow:1", "slow:1", unknown, 3},
			{time.Second, "slow:1", "192.0.2.1:1", nil, 3},
			{cacheTTL, "slow:1", "192.0.2.1:1", nil, 4},
		} {
			time.Sleep(c.after)
			var tried []string
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			err := r.try(ctx, c.addr, func(ctx context.Context, addr string) error {
				switch tried = append(tried, addr); addr {
				case "192.0.2.1:1":
					return ctx.Err()
				case "down:1":
					return refused
				case "[fd00::1]:1", "slow:1": // the host, or the DNS server, does not answer
					<-ctx.Done()
				}
				return unknown
			})
			cancel()
			synctest.Wait()
			if strings.Join(tried, " ") != c.tried || !errors.Is(err, c.err) || runs != c.runs {
				t.Errorf("step %d: tried %q after %d runs of getent: %v", i, tried, runs, err)
			}
		}
	})
}
