package testcluster

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"sync"
	"time"

	"dfs/client"
	"dfs/internal/auth"
	"dfs/internal/dfserr"
	"dfs/internal/rpc"
	"dfs/internal/statefile"
)

// mortal is a client whose process can be killed. What it has sent by then is still delivered,
// however late, but it sends and receives nothing more.
type mortal struct {
	*client.Client
	host  string
	state *client.StateFile

	dead, buried chan struct{}
	burial       sync.Once
}

// spawn starts the process with a number on a host of its own. It does not call Inherit.
func (cl *Cluster) spawn(ctx context.Context, number int, state *client.StateFile, change func(*client.Config)) (*mortal, error) {
	m := &mortal{host: mortalHost(number), state: state, dead: make(chan struct{}), buried: make(chan struct{})}
	name := fmt.Sprint("mortal-", number)
	cfg := client.Config{
		Masters: cl.Masters(), Network: mortalNetwork{cl.network(m.host), m}, Logger: cl.cfg.Logger.Named(name), Name: name, Faults: cl.cfg.Faults,
		Caller: &ann, CacheNames: true, OpTimeout: 10 * time.Minute, DialTimeout: 10 * time.Minute,
		MachineDir: cl.machineDir(), LoginDir: filepath.Join(cl.cfg.Dir, "no-logins"),
	}
	if cl.cfg.Certificates {
		cfg.LoginDir = cl.loginDir(auth.Client, "machine")
	} else {
		cfg.Caller = &client.Caller{}
	}
	if change != nil {
		change(&cfg)
	}
	var err error
	m.Client, err = client.Dial(ctx, cfg)
	return m, err
}

func mortalHost(number int) string { return fmt.Sprintf("127.2.%d.%d", number/250, 1+number%250) }

// kill kills the process, and returns the state file as it leaves it.
func (m *mortal) kill() *client.StateFile {
	close(m.dead)
	time.Sleep(time.Nanosecond) // until its goroutines are blocked, so that the copy is of one instant
	state, err := statefile.FromBytes(m.state.Bytes())
	if err != nil {
		panic(err)
	}
	return state
}

// bury ends the client's goroutines and connections. Bytes that are still on their way may be lost.
func (m *mortal) bury() {
	m.burial.Do(func() {
		close(m.buried)
		ended, end := context.WithCancel(context.Background())
		end()
		_ = m.Shutdown(ended) // a killed client loses its write-back
	})
}

func (m *mortal) isDead() bool {
	select {
	case <-m.dead:
		return true
	default:
		return false
	}
}

type mortalNetwork struct {
	rpc.Network
	m *mortal
}

func (n mortalNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if n.m.isDead() {
		return nil, dfserr.ErrUnavailable
	}
	conn, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return mortalConn{conn, n.m}, nil
}

type mortalConn struct {
	net.Conn
	m *mortal
}

func (c mortalConn) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		if !c.m.isDead() {
			return n, err
		}
		if err != nil {
			<-c.m.buried
			return 0, err
		}
	}
}

func (c mortalConn) Write(p []byte) (int, error) {
	if c.m.isDead() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func (c mortalConn) Close() error {
	if !c.m.isDead() {
		return c.Conn.Close()
	}
	go func() {
		<-c.m.buried
		_ = c.Conn.Close()
	}()
	return nil
}
