package gateway

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfs"
	"dfs/internal/logfile"
)

const (
	queuedLines = 4096     // lines waiting for the disk; further ones are counted and dropped
	writeBytes  = 64 << 10 // batch size of one write
)

// accessLog appends a line for each request to a file. A slow or full disk delays no request.
type accessLog struct {
	file    *logfile.File // Only run uses it.
	log     hclog.Logger
	lines   chan []byte
	dropped atomic.Int64
}

func openAccessLog(path string, log hclog.Logger) (*accessLog, error) {
	file, err := logfile.Open("access log", path, log)
	if err != nil {
		return nil, fmt.Errorf("access_log: %w", err)
	}
	return &accessLog{file: file, log: log, lines: make(chan []byte, queuedLines)}, nil
}

// add queues the line of a request that has ended.
func (l *accessLog) add(x *exchange, took time.Duration) {
	line := logfile.AppendTime(make([]byte, 0, 256), x.began)
	field := func(key, value string) {
		line = logfile.AppendField(line, key, []byte(value[:min(len(value), dfs.PathMax)]))
	}
	ip, _, _ := net.SplitHostPort(x.request.RemoteAddr)
	field("ip", ip)
	field("user", x.user)
	field("key", x.key)
	field("method", x.request.Method)
	field("op", x.op)
	field("path", withoutCredentials(x.path))
	field("status", strconv.Itoa(x.status))
	field("received", strconv.FormatInt(x.received, 10))
	field("sent", strconv.FormatInt(x.sent, 10))
	field("seconds", strconv.FormatFloat(took.Seconds(), 'f', 6, 64))
	if x.dst != "" {
		field("dst", withoutCredentials(x.dst))
	}
	if x.id != "" {
		field("id", x.id)
	}
	if forwarded := x.request.Header.Values("X-Forwarded-For"); forwarded != nil {
		field("forwarded_for", strings.Join(forwarded, ", "))
	}
	if x.aborted {
		field("aborted", "true")
	}
	select {
	case l.lines <- append(line, '\n'):
	default:
		l.dropped.Add(1)
	}
}

// withoutCredentials truncates a path where a token would begin. A client that escapes the "?" of a
// URL, or writes "&" in its place, sends its whole query as a part of the path.
func withoutCredentials(path string) string {
	for end, c := range []byte(path) {
		if c != '=' {
			continue
		}
		for _, name := range []string{"delegation", "token", "secret", "signature"} {
			if end >= len(name) && strings.EqualFold(path[end-len(name):end], name) {
				return path[:end] + "=REDACTED"
			}
		}
	}
	return path
}

// run writes lines until ctx ends. It then writes those that are queued, and closes the file.
func (l *accessLog) run(ctx context.Context) {
	tick := time.NewTicker(time.Second) // to report lost lines while no requests come
	defer tick.Stop()
	var batch []byte
	for ctx.Err() == nil || len(l.lines) > 0 {
		select {
		case line := <-l.lines:
			count := int64(1)
			for batch = append(batch[:0], line...); len(batch) < writeBytes && len(l.lines) > 0; count++ {
				batch = append(batch, <-l.lines...)
			}
			l.file.Write(batch, count)
		case now := <-tick.C:
			l.file.Lost(l.dropped.Swap(0))
			l.file.LogRecovery(now)
		case <-ctx.Done():
		}
	}
	l.file.Lost(l.dropped.Swap(0))
	if err := l.file.Close(); err != nil {
		l.log.Warn("cannot close the access log", "error", err)
	}
}
