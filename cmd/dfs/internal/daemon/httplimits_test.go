package daemon

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"dfs/internal/bubble"
	"dfs/internal/rpc/memnet"
)

// scraped is the server of http_listen on a simulated network.
type scraped struct {
	t   *testing.T
	net *memnet.Mem
}

// withScraped runs a test against that server in virtual time.
func withScraped(t *testing.T, test func(t *testing.T, s scraped)) {
	bubble.Test(t, func(t *testing.T) {
		s := scraped{t, memnet.New()}
		l, err := s.net.Host("daemon").Listen(t.Context(), "daemon:7480")
		if err != nil {
			t.Fatal(err)
		}
		server := MetricsEndpoint("", "dfs_x_", "0.1.0", gauges{}).server
		var wg sync.WaitGroup
		wg.Go(func() { _ = server.Serve(l) })
		test(t, s)
		_ = server.Close()
		wg.Wait()
		time.Sleep(time.Second) // Closing connections and the rate limit have timers.
	})
}

// dial connects from a host, and returns after the server has admitted or closed the connection.
func (s scraped) dial(host string) net.Conn {
	s.t.Helper()
	c, err := s.net.Host(host).Dial(s.t.Context(), "daemon:7480")
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = c.Close() })
	time.Sleep(time.Millisecond)
	return c
}

// statusOf sends a GET request and returns the status of the response, or 0 if there is none.
func statusOf(c net.Conn, path string) int {
	if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: daemon\r\n\r\n", path); err != nil {
		return 0
	}
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return 0
	}
	defer r.Body.Close()
	_, _ = io.Copy(io.Discard, r.Body)
	return r.StatusCode
}

func TestHTTPListenServesTwoRoutes(t *testing.T) {
	withScraped(t, func(t *testing.T, s scraped) {
		for path, want := range map[string]int{
			"/metrics": 200, "/healthz": 200, "/": 404, "/debug/pprof/": 404, "/debug/pprof/heap": 404, "/debug/vars": 404,
			"/metrics?" + strings.Repeat("x", 2*httpMaxHeaderBytes): 431,
		} {
			if got := statusOf(s.dial("prometheus"), path); got != want {
				t.Errorf("GET %.30s has status %d, want %d", path, got, want)
			}
		}
	})
}

func TestHTTPListenLimitsConnections(t *testing.T) {
	withScraped(t, func(t *testing.T, s scraped) {
		want := func(status int, host, when string) {
			t.Helper()
			if got := statusOf(s.dial(host), "/healthz"); got != status {
				t.Errorf("%s: host %s gets status %d, want %d", when, host, got, status)
			}
		}
		for range httpMaxConnsPerHost {
			s.dial("greedy")
		}
		want(0, "greedy", "one host is at its limit")
		want(200, "prometheus", "one host is at its limit")
		for i := range httpMaxConns {
			s.dial(fmt.Sprint("silent", i))
		}
		want(0, "prometheus", "the server is at its limit")
		time.Sleep(httpReadTimeout + time.Second)
		want(200, "greedy", "the silent connections have timed out")
	})
}

func TestHTTPListenDropsSlowClients(t *testing.T) {
	for name, c := range map[string]struct {
		sends  string
		within time.Duration
	}{
		"half a header": {"GET /healthz HTTP/1.1\r\nHost:", httpReadTimeout},
		"half a body":   {"GET /healthz HTTP/1.1\r\nHost: daemon\r\nContent-Length: 9\r\n\r\nhalf", httpReadTimeout},
		"idle":          {"GET /healthz HTTP/1.1\r\nHost: daemon\r\n\r\n", httpIdleTimeout},
	} {
		withScraped(t, func(t *testing.T, s scraped) {
			conn := s.dial("slow")
			_ = conn.SetDeadline(time.Now().Add(c.within + time.Second))
			_, _ = io.WriteString(conn, c.sends)
			if _, err := io.Copy(io.Discard, conn); err != nil {
				t.Errorf("%s: the server has not closed the connection within %v: %v", name, c.within, err)
			}
		})
	}
}

// A scraper that never pauses is slowed down, and delays another one by less than a second.
func TestHTTPListenLimitsTheRate(t *testing.T) {
	withScraped(t, func(t *testing.T, s scraped) {
		const each = 10
		begin := time.Now()
		var wg sync.WaitGroup
		for range httpMaxConnsPerHost {
			c := s.dial("greedy")
			wg.Go(func() {
				for range each {
					if got := statusOf(c, "/healthz"); got != http.StatusOK {
						t.Errorf("the greedy scraper gets status %d", got)
					}
				}
			})
		}
		askedAt := time.Now()
		if got := statusOf(s.dial("prometheus"), "/metrics"); got != http.StatusOK || time.Since(askedAt) >= time.Second {
			t.Errorf("the other scraper gets status %d after %v", got, time.Since(askedAt))
		}
		wg.Wait()
		if took, least := time.Since(begin), each*httpMaxConnsPerHost*httpRequestInterval; took < least {
			t.Errorf("the requests took %v, want at least %v", took, least)
		}
	})
}
