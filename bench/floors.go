package main

import (
	"bufio"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"hash/crc32"
	"io"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
)

// A floor is the CPU time per GiB that streaming cannot go below. It is the sum of small loops that
// do the unavoidable work without dfs, on this machine and in the same run.

// floorMiB is how much data each loop moves.
const floorMiB = 64

// loopCosts holds the CPU seconds per GiB of each loop.
type loopCosts struct {
	hop      float64 // both ends of a loopback connection, with TLS if the cluster has it
	checksum float64 // CRC32C of each 4 KiB block
	append   float64 // to a local file, with fdatasync
	pread    float64 // from the page cache

	fuseRead, fuseWrite float64 // through a mount that does nothing; 0 without root
}

// writeFloor counts a hop, a checksum and an append for each replica, and the client's checksum.
func writeFloor(c loopCosts) float64 { return replicas*(c.hop+c.checksum+c.append) + c.checksum }

// readFloor counts a read from the page cache, one hop, and a checksum at each end.
func readFloor(c loopCosts) float64 { return c.pread + c.hop + 2*c.checksum }

// The floors of a mount add FUSE and the mount's page cache.
func mountWriteFloor(c loopCosts) float64 { return writeFloor(c) + c.fuseWrite }
func mountReadFloor(c loopCosts) float64  { return readFloor(c) + c.fuseRead }

// measureLoops returns the lowest cost of each loop in three runs, because noise only adds to it.
func (e *env) measureLoops() (loopCosts, error) {
	best, err := e.runLoops()
	for i := 1; i < 3 && err == nil; i++ {
		var c loopCosts
		c, err = e.runLoops()
		best = loopCosts{
			min(best.hop, c.hop), min(best.checksum, c.checksum), min(best.append, c.append), min(best.pread, c.pread),
			min(best.fuseRead, c.fuseRead), min(best.fuseWrite, c.fuseWrite),
		}
	}
	return best, err
}

func (e *env) runLoops() (c loopCosts, err error) {
	src, dst := randomBytes(dfs.MiB, 11), randomBytes(dfs.MiB, 12)
	f, err := os.Create(filepath.Join(e.dir, "floor"))
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()
	if err := freeMemory(2 * floorMiB * dfs.MiB); err != nil {
		return c, err
	}
	table := crc32.MakeTable(crc32.Castagnoli)
	var errs [5]error
	c.append, errs[0] = loopCost(func(i int) error {
		if _, err := f.Write(src); err != nil || i < floorMiB-1 {
			return err
		}
		return unix.Fdatasync(int(f.Fd()))
	})
	c.pread, errs[1] = loopCost(func(i int) error {
		_, err := f.ReadAt(dst, int64(i)*dfs.MiB)
		return err
	})
	c.checksum, errs[2] = loopCost(func(int) error {
		for block := range slices.Chunk(src, 4*dfs.KiB) {
			crc32.Checksum(block, table)
		}
		return nil
	})
	c.hop, errs[3] = hopCost(e.setup.tls, src, dst)
	if os.Geteuid() == 0 {
		c.fuseRead, c.fuseWrite, errs[4] = e.fuseCosts()
	}
	return c, errors.Join(errs[:]...)
}

// loopCost calls step for each MiB, and returns this process's CPU seconds per GiB.
func loopCost(step func(i int) error) (float64, error) {
	before := cpuTime(os.Getpid())
	for i := range floorMiB {
		if err := step(i); err != nil {
			return 0, err
		}
	}
	return (cpuTime(os.Getpid()) - before).Seconds() * 1024 / floorMiB, nil
}

// loopbackPair returns both ends of a TCP connection.
func loopbackPair() (near, far net.Conn, _ error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, err
	}
	defer l.Close()
	if near, err = net.DialTimeout("tcp", l.Addr().String(), startTimeout); err != nil {
		return nil, nil, err
	}
	if far, err = l.Accept(); err != nil {
		return nil, nil, errors.Join(err, near.Close())
	}
	return near, far, nil
}

// hopCost sends src through a loopback connection again and again, and receives it into dst.
func hopCost(encrypt bool, src, dst []byte) (float64, error) {
	sender, receiver, err := loopbackPair()
	if err != nil {
		return 0, err
	}
	defer sender.Close()
	defer receiver.Close()
	batch := batchedConn{sender, bufio.NewWriterSize(sender, 64*dfs.KiB)}
	if encrypt {
		config, err := selfSigned()
		if err != nil {
			return 0, err
		}
		sender, receiver = tls.Client(batch, config), tls.Server(receiver, config)
	}
	go func() {
		for range floorMiB {
			if _, err := sender.Write(src); errors.Join(err, batch.out.Flush()) != nil {
				sender.Close() // the receiver fails, and reports it
				return
			}
		}
	}()
	return loopCost(func(int) error {
		_, err := io.ReadFull(receiver, dst)
		return err
	})
}

// batchedConn lets several TLS records share a system call, as the connections of dfs do.
type batchedConn struct {
	net.Conn
	out *bufio.Writer
}

func (c batchedConn) Write(p []byte) (int, error) { return c.out.Write(p) }

// Read first sends what the peer needs for its answer in the handshake.
func (c batchedConn) Read(p []byte) (int, error) {
	if err := c.out.Flush(); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// selfSigned returns a TLS configuration for both ends of a connection.
func selfSigned() (*tls.Config, error) {
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"bench"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		return nil, err
	}
	certificate, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AddCert(certificate)
	return &tls.Config{
		RootCAs: roots, ServerName: "bench", SessionTicketsDisabled: true,
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
	}, nil
}
