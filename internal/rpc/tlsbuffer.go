package rpc

import (
	"bufio"
	"net"
	"sync"
	"sync/atomic"
)

// Package tls makes separate system calls for each record of at most 16 KiB, which is a quarter of
// the cost of encrypting a stream. The two wrappers in this file, one below TLS and one above it,
// combine those calls.

// bufferedConn is the connection below TLS. It buffers reads, and buffers writes while a
// batchingConn.Write is in progress.
type bufferedConn struct {
	net.Conn
	in *bufio.Reader

	held atomic.Int32 // calls of batchingConn.Write in progress; it falls only under mu

	mu  sync.Mutex
	out []byte // guarded by mu: buffered output
}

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
	if c.held.Load() == 0 {
		return c.Conn.Write(p)
	}
	c.out = append(c.out, p...)
	return len(p), nil
}

func (c *bufferedConn) hold() { c.held.Add(1) }

// release ends a hold and flushes the buffered output.
func (c *bufferedConn) release() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.held.Add(-1)
	if len(c.out) == 0 {
		return nil
	}
	_, err := c.Conn.Write(c.out)
	c.out = c.out[:0]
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

// Close interrupts a Write, as package tls would if it knew of it. Its closing alert would
// otherwise wait behind bytes that the peer does not read.
func (c batchingConn) Close() error {
	if c.below.held.Load() > 0 {
		return c.below.Close()
	}
	return c.Conn.Close()
}
