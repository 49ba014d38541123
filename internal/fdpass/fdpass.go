// Package fdpass passes descriptors of replica logs from a chunkserver to a client on the same
// host, over a unix socket (SCM_RIGHTS). It carries no file data and does not decide what a client
// may read: the chunkserver's read plan does (docs/design/read-path.md). The package also has the
// operations on Unix sockets that mounts, their guards and logins share.
//
// # Protocol
//
// The socket keeps packet boundaries (SOCK_SEQPACKET). A client connects, sends one packet and
// receives one packet, and both sides close. docs/format/log-passing.md gives the format.
//
// A request names the server's Process, a random id that clients learn only from read plans. The
// server thus refuses a client whose plan came from another host, where the same path leads to a
// different chunkserver. The socket's permissions admit only its owner, who can read the disk
// anyway.
//
// # Goroutines
//
// A Server runs one goroutine that accepts, and one for each of up to maxConns connections, which
// lasts at most exchangeTimeout. Close waits for all of them.
package fdpass

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"io/fs"
	"net"
	"os"
	"sync"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/platform"
)

// Process names one run of a chunkserver's process.
type Process [16]byte

// Source opens the log of a chunk's replica for reading; the caller closes it. An error means that
// the log does not exist, or no longer does.
type Source func(chunk dfs.ChunkID, log uint64) (*os.File, error)

const (
	version     = 1
	requestSize = 40
	answerSize  = 8

	maxConns        = 64              // served concurrently; the rest wait in the listen queue
	exchangeTimeout = 3 * time.Second // how long each side waits for the other
	// MaxPath is how long the name of a unix socket may be.
	MaxPath = 107
)

var magic = [4]byte{'d', 'f', 's', 'D'}

// Status codes of an answer.
const (
	statusOK           = 0
	statusWrongProcess = 1 // the request names another process
	statusNoLog        = 2 // no such log
	statusMalformed    = 3 // not a request of a known version
	statusReserved     = 4 // and above: unknown to this version
)

// Server hands out descriptors. Safe for concurrent use.
type Server struct {
	path     string
	process  Process
	source   Source
	listener *net.UnixListener
	wg       sync.WaitGroup
	slots    chan struct{}

	mu     sync.Mutex
	closed bool                       // guarded by mu
	conns  map[*net.UnixConn]struct{} // guarded by mu
}

// Listen creates the socket, replacing any file at path, and starts to serve. Only the process's
// user can connect. Close stops the server and removes the socket. Listen returns ErrInvalid if the
// path is too long for a socket.
func Listen(path string, source Source) (*Server, error) {
	// Bind under a temporary name and rename once the permissions are set, so that no other user
	// ever connects.
	fresh := path + ".new"
	if len(fresh) > MaxPath {
		return nil, dfserr.Errorf(dfserr.ErrInvalid, "socket %s: the name is %d bytes long, at most %d are allowed", path, len(fresh), MaxPath)
	}
	if err := os.Remove(fresh); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	l, err := net.ListenUnix("unixpacket", &net.UnixAddr{Name: fresh, Net: "unixpacket"})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false)
	err = os.Chmod(fresh, 0o600)
	if err == nil {
		err = os.Rename(fresh, path)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close(), os.Remove(fresh))
	}
	s := &Server{path: path, source: source, listener: l, slots: make(chan struct{}, maxConns), conns: map[*net.UnixConn]struct{}{}}
	_, _ = rand.Read(s.process[:]) // never fails (crypto/rand)
	s.wg.Go(s.accept)
	return s, nil
}

// Path returns the socket's path as given to Listen.
func (s *Server) Path() string { return s.path }

// Process returns the id that clients must send in their requests.
func (s *Server) Process() Process { return s.process }

// Close removes the socket, ends every connection and joins the goroutines.
func (s *Server) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	for c := range s.conns {
		_ = c.Close() // its goroutine notices
	}
	s.mu.Unlock()
	err := errors.Join(os.Remove(s.path), s.listener.Close())
	s.wg.Wait()
	return err
}

// accept serves until the listener is closed.
func (s *Server) accept() {
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		s.slots <- struct{}{}
		c, err := s.listener.AcceptUnix()
		if err == nil && s.add(c) {
			s.wg.Go(func() {
				s.serve(c)
				s.drop(c)
				<-s.slots
			})
			continue
		}
		<-s.slots
		if err == nil || errors.Is(err, net.ErrClosed) {
			return
		}
		pause.Reset(10 * time.Millisecond) // out of descriptors, which is temporary
		<-pause.C
	}
}

// add registers a connection. If the server is closed, it closes the connection and returns false.
func (s *Server) add(c *net.UnixConn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = c.Close()
		return false
	}
	s.conns[c] = struct{}{}
	return true
}

func (s *Server) drop(c *net.UnixConn) {
	_ = c.Close() // the exchange is over
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
}

// serve answers one request.
func (s *Server) serve(c *net.UnixConn) {
	if c.SetDeadline(time.Now().Add(exchangeTimeout)) != nil {
		return
	}
	var buf [requestSize + 1]byte
	n, err := c.Read(buf[:])
	if err != nil {
		return
	}
	process, chunk, log, ok := decodeRequest(buf[:n])
	status, f := byte(statusOK), (*os.File)(nil)
	switch {
	case !ok:
		status = statusMalformed
	case process != s.process:
		status = statusWrongProcess
	default:
		if f, err = s.source(chunk, log); err != nil {
			status = statusNoLog
		}
	}
	if f == nil {
		_, _ = c.Write(encodeAnswer(status)) // a client that gets no answer gives up
		return
	}
	defer f.Close() // by then the client has its own descriptor
	raw, err := f.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_, _, _ = c.WriteMsgUnix(encodeAnswer(status), platform.Rights(fd), nil)
	})
}

// Get asks the process that listens at path for a log of a chunk's replica. The caller closes the
// file. Get returns ErrWrongCluster if another process listens there, ErrNotExist if there is no
// such log, ErrBusy if this process is out of descriptors, and ErrUnavailable if it gets no valid
// answer.
func Get(ctx context.Context, path string, process Process, chunk dfs.ChunkID, log uint64) (*os.File, error) {
	if len(path) > MaxPath {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "socket %.200q", path)
	}
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	var d net.Dialer
	conn, err := d.DialContext(ctx, "unixpacket", path)
	if dfserr.IsShortage(err) {
		return nil, dfserr.Errorf(dfserr.ErrBusy, "socket %s: %v", path, err)
	}
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "socket %s: %v", path, err)
	}
	defer conn.Close()
	c, ok := conn.(*net.UnixConn)
	if !ok {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "socket %s", path)
	}
	deadline, _ := ctx.Deadline()
	if err := c.SetDeadline(deadline); err != nil {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "socket %s: %v", path, err)
	}
	if _, err := c.Write(encodeRequest(process, chunk, log)); err != nil {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "socket %s: %v", path, err)
	}
	var buf [answerSize + 1]byte
	oob := make([]byte, len(platform.Rights(0))) // fits one descriptor, or two with padding; the kernel drops the rest
	n, oobn, flags, _, err := c.ReadMsgUnix(buf[:], oob)
	if err != nil {
		return nil, dfserr.Errorf(dfserr.ErrUnavailable, "socket %s: %v", path, err)
	}
	f := received(oob[:oobn], path)
	status, err := decodeAnswer(buf[:n])
	switch {
	case err != nil:
	case status == statusWrongProcess:
		err = dfserr.Errorf(dfserr.ErrWrongCluster, "socket %s belongs to another process", path)
	case status == statusNoLog:
		err = dfserr.Errorf(dfserr.ErrNotExist, "chunk %s has no log %016x", chunk, log)
	case status != statusOK:
		err = dfserr.Errorf(dfserr.ErrUnavailable, "socket %s returned status %d", path, status)
	case f == nil && flags&platform.ControlTruncated != 0:
		err = dfserr.Errorf(dfserr.ErrBusy, "socket %s: this process has too many open files", path)
	case f == nil:
		err = dfserr.Errorf(dfserr.ErrUnavailable, "socket %s sent no file descriptor", path)
	default:
		return f, nil
	}
	if f != nil {
		err = errors.Join(err, f.Close())
	}
	return nil, err
}

// received returns the first descriptor in a control message as a file, or nil if there is none. It
// closes any further descriptors.
func received(oob []byte, path string) (f *os.File) {
	for _, fd := range platform.Descriptors(oob) {
		if f == nil {
			f = os.NewFile(uintptr(fd), path)
		} else {
			_ = os.NewFile(uintptr(fd), path).Close() // not asked for
		}
	}
	return f
}

func encodeRequest(process Process, chunk dfs.ChunkID, log uint64) []byte {
	b := make([]byte, 0, requestSize)
	b = append(b, magic[:]...)
	b = append(b, version, 0, 0, 0)
	b = append(b, process[:]...)
	b = binary.LittleEndian.AppendUint64(b, uint64(chunk))
	return binary.LittleEndian.AppendUint64(b, log)
}

// decodeRequest parses a request. ok is false unless b is a valid request of this version.
func decodeRequest(b []byte) (process Process, chunk dfs.ChunkID, log uint64, ok bool) {
	if len(b) != requestSize || [4]byte(b) != magic || [4]byte(b[4:]) != [4]byte{version} {
		return process, 0, 0, false
	}
	copy(process[:], b[8:])
	return process, dfs.ChunkID(binary.LittleEndian.Uint64(b[24:])), binary.LittleEndian.Uint64(b[32:]), true
}

func encodeAnswer(status byte) []byte {
	return []byte{magic[0], magic[1], magic[2], magic[3], version, status, 0, 0}
}

func decodeAnswer(b []byte) (status byte, err error) {
	if len(b) != answerSize || [4]byte(b) != magic || b[4] != version || b[6]|b[7] != 0 || b[5] >= statusReserved {
		return 0, dfserr.Errorf(dfserr.ErrUnavailable, "malformed reply of %d bytes", len(b))
	}
	return b[5], nil
}

// RemoveStale removes a socket's file if no process listens on it. network is as for net.Dial.
func RemoveStale(network, path string) {
	conn, err := net.DialTimeout(network, path, time.Second)
	if err == nil {
		_ = conn.Close() // nothing was sent
	} else if dfserr.IsRefused(err) {
		_ = os.Remove(path) // a file that stays does no harm
	}
}
