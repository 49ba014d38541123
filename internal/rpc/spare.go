package rpc

import (
	"net"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfserr"
	"dfs/internal/platform"
)

// SpareDescriptors makes a TCP listener refuse connections that would take one of the last quarter
// of the process's descriptors. A server needs those for its files and its own connections.
func SpareDescriptors(lis net.Listener, log hclog.Logger) net.Listener {
	return &sparingListener{Listener: lis, log: log, limit: platform.MaxDescriptors}
}

// ShortOfDescriptors reports whether such listeners are refusing connections.
func ShortOfDescriptors() bool {
	f, err := os.Open(os.DevNull)
	if err != nil {
		return dfserr.IsShortage(err)
	}
	defer f.Close()
	return inLastQuarter(int(f.Fd()), platform.MaxDescriptors())
}

func inLastQuarter(fd, limit int) bool { return fd >= limit-limit/4 }

type sparingListener struct {
	net.Listener
	log      hclog.Logger
	limit    func() int
	warnedAt time.Time // owned by the goroutine that accepts
}

func (l *sparingListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		limit, used := l.limit(), 0
		if raw, err := conn.(*net.TCPConn).SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { used = int(fd) }) // The kernel assigns the lowest free number.
		}
		if !inLastQuarter(used, limit) {
			return conn, nil
		}
		if time.Since(l.warnedAt) >= time.Minute {
			l.warnedAt = time.Now()
			l.log.Warn("too many open files; refusing new connections until others close. Raise the limit with 'ulimit -n' or LimitNOFILE", "limit", limit)
		}
		_ = conn.Close() // The client dials again.
	}
}
