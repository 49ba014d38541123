package rpc

import (
	"bufio"
	"net"
	"sync"
)

// Package tls reads and writes each record, of at most 16 KiB, with system calls of its own, which
// is a quarter of what encryption costs a stream. These connections lie below it, and above it.

// bufferedConn is the connection below: it reads ahead, and holds writes back while batched tells
// it to.
type bufferedConn struct {
	net.Conn
	in *bufio.Reader

	mu   sync.Mutex
	held int    // guarded by mu: calls of batched.Write under way
	out  []byte // guarded by mu: held back
}

// newBufferedConn reads ahead by little, until readAhead is called.
func newBufferedConn(c net.Conn) *bufferedConn {
	return &bufferedConn{Conn: c, in: bufio.NewReader(c)}
}

// readAhead has the connection read by as much as is fast. Nobody reads from it meanwhile.
func (c *bufferedConn) readAhead() { c.in = bufio.NewReaderSize(c.in, 2*ioBufferSize) }

func (c *bufferedConn) Read(p []byte) (int, error) { return c.in.Read(p) }

func (c *bufferedConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held == 0 {
		return c.Conn.Write(p)
	}
	c.out = append(c.out, p...)
	return len(p), nil
}

func (c *bufferedConn) hold() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held++
}

// release writes what was held back.
func (c *bufferedConn) release() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held--
	if len(c.out) == 0 {
		return nil
	}
	_, err := c.Conn.Write(c.out)
	c.out = c.out[:0]
	return err
}

// batchingConn is the connection above: the records of one Write leave together.
type batchingConn struct {
	net.Conn // encrypts
	below    *bufferedConn
}

func (c batchingConn) Write(p []byte) (int, error) {
	c.below.hold()
	n, err := c.Conn.Write(p)
	if sent := c.below.release(); err == nil && sent != nil {
		n, err = 0, sent
	}
	return n, err
}
