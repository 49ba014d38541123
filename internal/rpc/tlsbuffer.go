package rpc

import (
	"bufio"
	"net"
	"sync"
)

// Package tls makes separate system calls for each record of at most 16 KiB, which is a quarter of
// the cost of encrypting a stream. The two wrappers in this file, one below TLS and one above it,
// combine those calls.

// bufferedConn is the connection below TLS. It buffers reads, and buffers writes while a
// batchingConn.Write is in progress.
type bufferedConn struct {
	net.Conn
	in *bufio.Reader

	mu   sync.Mutex
	held int     // guarded by mu: calls of batchingConn.Write in progress
	out  *[]byte // guarded by mu: buffered output, from batches; nil if there is none
}

// batches has the output buffers, so that an idle connection holds none.
var batches = sync.Pool{New: func() any { return new([]byte) }}

// newBufferedConn returns a connection whose read buffer is small until readAhead is called.
func newBufferedConn(c net.Conn) *bufferedConn {
	return &bufferedConn{Conn: c, in: bufio.NewReader(c)}
}

// readAhead enlarges the read buffer for throughput. It must not run concurrently with Read.
func (c *bufferedConn) readAhead() { c.in = bufio.NewReaderSize(c.in, 2*ioBufferSize) }

func (c *bufferedConn) Read(p []byte) (int, error) { return c.in.Read(p) }

func (c *bufferedConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held == 0 {
		return c.Conn.Write(p)
	}
	if c.out == nil {
		c.out = batches.Get().(*[]byte)
	}
	*c.out = append(*c.out, p...)
	return len(p), nil
}

func (c *bufferedConn) hold() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held++
}

// release ends a hold and flushes the buffered output.
func (c *bufferedConn) release() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held--
	if c.out == nil {
		return nil
	}
	_, err := c.Conn.Write(*c.out)
	*c.out = (*c.out)[:0]
	batches.Put(c.out)
	c.out = nil
	return err
}

// batchingConn is the connection above TLS. It sends all records of one Write in one system call.
type batchingConn struct {
	net.Conn // the TLS connection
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

// Close closes the socket, which interrupts all other calls. It sends no closing alert, because
// that write could wait for the peer while it holds the locks that those calls need. The alert
// would only reveal truncation, as the frames of HTTP/2 already do.
func (c batchingConn) Close() error { return c.below.Close() }
