package mountguard

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"dfs/internal/dfserr"
	"dfs/internal/fdpass"
	"dfs/internal/platform"
)

// Address says where a guard accepts requests.
//
// The guard listens on an abstract socket, which needs no directory that its user may write. Only
// its own network namespace reaches that, so it also listens on a file of the same name in the run
// directory if it can.
//
// The root of any container in that network namespace can find and reach the abstract socket. A
// caller must therefore also have the key, which only a process that sees the mount point can read.
type Address struct {
	Socket string `json:"socket"` // a random name
	Key    string `json:"key"`
	PID    int    `json:"pid"` // in the guard's own namespace
	UID    int    `json:"uid"`
}

const (
	socketPrefix = "dfs-guard."
	socketType   = "unixpacket"
)

// dial connects to the guard.
func (a Address) dial(ctx context.Context, runDir string) (*link, error) {
	if !strings.HasPrefix(a.Socket, socketPrefix) || strings.Contains(a.Socket, "/") {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "the mount names %q as its guard's socket", a.Socket)
	}
	var d net.Dialer
	conn, err := d.DialContext(ctx, socketType, "@"+a.Socket)
	if err != nil && runDir != "" {
		conn, err = d.DialContext(ctx, socketType, filepath.Join(runDir, a.Socket))
	}
	if err != nil {
		return nil, fmt.Errorf("cannot reach the mount's guard (pid %d); run the command as its user, and either in its network namespace or with its %s", a.PID, runDir)
	}
	unixConn, _ := conn.(*net.UnixConn)
	// Any user's file system can report an address, so the address alone proves nothing.
	if uid, _, err := platform.Peer(unixConn); err != nil || int(uid) != a.UID {
		conn.Close()
		return nil, dfserr.Errorf(dfserr.ErrPermission, "the socket of the mount's guard does not belong to user %d", a.UID)
	}
	return newLink(unixConn), nil
}

// request is a kindRestart, kindTakeOver or kindSpare from a caller that may make it.
type request struct {
	*link
	kind kind
}

// control accepts the requests for a guard, one at a time.
type control struct {
	address   Address
	requests  chan request
	listeners []*net.UnixListener
	busy      atomic.Bool // a request was accepted, and finished was not called yet
	closed    chan struct{}
	wg        sync.WaitGroup
}

func listen(runDir string, log hclog.Logger) (*control, error) {
	c := &control{
		address:  Address{Socket: socketPrefix + strings.ToLower(rand.Text()[:16]), Key: rand.Text(), PID: os.Getpid(), UID: os.Geteuid()},
		requests: make(chan request), closed: make(chan struct{}),
	}
	if err := c.listenOn("@" + c.address.Socket); err != nil {
		return nil, fmt.Errorf("creating the guard's socket: %w", err)
	}
	if runDir != "" {
		removeStaleSockets(runDir)
		if err := c.listenOn(filepath.Join(runDir, c.address.Socket)); err != nil {
			log.Debug("the guard can be reached only from its network namespace", "error", err)
		}
	}
	return c, nil
}

// removeStaleSockets removes the files that killed guards have left.
func removeStaleSockets(dir string) {
	entries, _ := os.ReadDir(dir) // Listening reports a missing directory.
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), socketPrefix) {
			continue
		}
		// A newer file may belong to a guard that is about to listen.
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > time.Minute {
			fdpass.RemoveStale(socketType, filepath.Join(dir, e.Name()))
		}
	}
}

func (c *control) listenOn(name string) error {
	l, err := net.ListenUnix(socketType, &net.UnixAddr{Name: name})
	if err != nil {
		return err
	}
	c.listeners = append(c.listeners, l)
	c.wg.Go(func() {
		for {
			conn, err := l.AcceptUnix()
			switch {
			case errors.Is(err, net.ErrClosed):
				return
			case err != nil: // out of descriptors
				<-time.After(time.Second)
			default:
				c.accept(conn)
			}
		}
	})
	return nil
}

// accept turns other users away at once, so that they cannot tie up the guard.
func (c *control) accept(conn *net.UnixConn) {
	l := newLink(conn)
	uid, _, err := platform.Peer(conn)
	if err != nil || uid != 0 && int(uid) != c.address.UID {
		l.send(failure(fmt.Errorf("permission denied: only the user who runs the mount (uid %d) and root may restart it", c.address.UID)))
		l.close()
		return
	}
	c.wg.Go(func() {
		if err := c.forward(l, int(uid)); err != nil {
			l.send(failure(err))
			l.close()
		}
	})
}

// forward reads a caller's request, and hands it to the guard's loop.
func (c *control) forward(l *link, uid int) error {
	var m message
	select {
	case m = <-l.received:
		m.discard()
	case <-time.After(answerTimeout):
	case <-c.closed:
	}
	switch {
	case m.Kind != kindRestart && m.Kind != kindTakeOver && m.Kind != kindSpare:
		return fmt.Errorf("the mount's guard does not know the request %q; unmount and mount again to upgrade it", m.Kind)
	case subtle.ConstantTimeCompare([]byte(m.Guard.Key), []byte(c.address.Key)) != 1:
		return refusal("permission denied: the request lacks the key from the mount's status")
	case m.Kind != kindRestart && uid != c.address.UID:
		return fmt.Errorf("permission denied: only the user who runs the mount (uid %d) may take it over", c.address.UID)
	case m.Kind != kindSpare && c.busy.Swap(true):
		return errors.New("another restart or takeover of this mount is in progress; try again when it has finished")
	}
	select {
	case c.requests <- request{l, m.Kind}:
		return nil
	case <-c.closed:
		return errors.New("the mount has ended, or another process has just taken it over")
	}
}

// finished lets the next request in.
func (c *control) finished() { c.busy.Store(false) }

// close stops listening, and removes the socket's file.
func (c *control) close() {
	close(c.closed)
	for _, l := range c.listeners {
		l.Close()
	}
	c.wg.Wait()
}
