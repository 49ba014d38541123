package daemon

import (
	"net"
	"net/http"
	"sync"
	"time"

	"dfs/cmd/dfs/internal/cli"
)

// The limits of http_listen, which has no authentication and may face the network. They bound the
// descriptors, memory and processor time that scrapers can take from the daemon.
// docs/admin/monitoring.md lists them.
const (
	httpMaxConns        = 64
	httpMaxConnsPerHost = 8
	httpMaxHeaderBytes  = 16 << 10
	httpRequestInterval = 50 * time.Millisecond // between the starts of two requests
	httpReadTimeout     = 10 * time.Second
	httpWriteTimeout    = 30 * time.Second
	httpIdleTimeout     = 90 * time.Second // above Prometheus's default scrape interval
)

// limitedServer returns an HTTP server that enforces those limits.
func limitedServer(h http.Handler) *http.Server {
	conns := &connLimiter{hosts: map[net.Conn]string{}}
	return &http.Server{
		Handler:        rateLimited(h),
		ConnState:      conns.track,
		MaxHeaderBytes: httpMaxHeaderBytes,
		ReadTimeout:    httpReadTimeout,
		WriteTimeout:   httpWriteTimeout,
		IdleTimeout:    httpIdleTimeout,
		// Otherwise "OPTIONS *" would bypass the rate limit.
		DisableGeneralOptionsHandler: true,
	}
}

// rateLimited starts at most one request per httpRequestInterval. The others wait in the order of
// their arrival instead of failing, so a greedy scraper only delays a well-behaved one.
func rateLimited(h http.Handler) http.Handler {
	slot := make(chan struct{}, 1)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case slot <- struct{}{}:
			time.AfterFunc(httpRequestInterval, func() { <-slot })
			h.ServeHTTP(w, r)
		case <-r.Context().Done():
			// The client has closed the connection, or only its own half of it.
			w.Header().Set("Connection", "close")
			http.Error(w, "the request was canceled while it was queued", http.StatusServiceUnavailable)
		}
	})
}

// connLimiter closes new connections that exceed httpMaxConns or httpMaxConnsPerHost.
type connLimiter struct {
	mu    sync.Mutex
	hosts map[net.Conn]string // guarded by mu; the remote host of each admitted connection
}

// track is an http.Server's ConnState hook.
func (l *connLimiter) track(c net.Conn, state http.ConnState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch state {
	case http.StateNew:
		host, sameHost := cli.HostOf(c.RemoteAddr().String()), 0
		for _, h := range l.hosts {
			if h == host {
				sameHost++
			}
		}
		if len(l.hosts) >= httpMaxConns || sameHost >= httpMaxConnsPerHost {
			_ = c.Close() // The server's first read fails, and it forgets the connection.
			return
		}
		l.hosts[c] = host
	case http.StateClosed, http.StateHijacked:
		delete(l.hosts, c)
	}
}
