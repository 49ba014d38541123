package fdpass

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/suite"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	testChunk = dfs.ChunkID(0x77)
	testLog   = 0x1234
)

// serve starts a server that has one log with the given content.
func serve(t *testing.T, path, content string) *Server {
	t.Helper()
	file := filepath.Join(t.TempDir(), "log")
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := Listen(path, func(chunk dfs.ChunkID, log uint64) (*os.File, error) {
		if chunk != testChunk || log != testLog {
			return nil, dfserr.Errorf(dfserr.ErrNotExist, "log %d of chunk %s", log, chunk)
		}
		return os.Open(file)
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func wantContent(t *testing.T, path string, p Process, want string) {
	t.Helper()
	f, err := Get(context.Background(), path, p, testChunk, testLog)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	got, err := io.ReadAll(f)
	if err != nil || string(got) != want {
		t.Fatalf("read %q, %v; want %q", got, err, want)
	}
	if _, err := f.WriteAt([]byte("x"), 0); err == nil {
		t.Fatal("the descriptor can be written to")
	}
}

func TestPass(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s := serve(t, path, "bytes of a log")
	wantContent(t, path, s.Process(), "bytes of a log")
	st, err := os.Stat(path)
	if err != nil || st.Mode().Perm() != 0o600 || st.Mode().Type() != os.ModeSocket {
		t.Fatalf("socket: %v, %v", st.Mode(), err)
	}
	for name, c := range map[string]struct {
		process Process
		chunk   dfs.ChunkID
		log     uint64
		want    error
	}{
		"process": {Process{1}, testChunk, testLog, dfserr.ErrWrongCluster},
		"chunk":   {s.Process(), testChunk + 1, testLog, dfserr.ErrNotExist},
		"log":     {s.Process(), testChunk, testLog + 1, dfserr.ErrNotExist},
	} {
		if f, err := Get(context.Background(), path, c.process, c.chunk, c.log); !errors.Is(err, c.want) || f != nil {
			t.Errorf("another %s: %v, %v; want %v", name, f, err, c.want)
		}
	}
}

// TestTakesOver: a new server replaces the socket of a dead process, and has a different Process
// id.
func TestTakesOver(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.ListenUnix("unixpacket", &net.UnixAddr{Name: path, Net: "unixpacket"})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	l.Close()
	if _, err := Get(context.Background(), path, Process{1}, testChunk, testLog); !errors.Is(err, dfserr.ErrUnavailable) {
		t.Fatalf("nobody listens: %v", err)
	}
	first := serve(t, path, "first")
	old := first.Process()
	wantContent(t, path, old, "first")
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("the socket after Close: %v", err)
	}
	second := serve(t, path, "second")
	wantContent(t, path, second.Process(), "second")
	if _, err := Get(context.Background(), path, old, testChunk, testLog); !errors.Is(err, dfserr.ErrWrongCluster) {
		t.Fatalf("the old process: %v", err)
	}
}

func TestPaths(t *testing.T) {
	long := filepath.Join(t.TempDir(), strings.Repeat("x", MaxPath))
	if _, err := Listen(long, nil); !errors.Is(err, dfserr.ErrInvalid) {
		t.Errorf("listen on a long path: %v", err)
	}
	if _, err := Listen(filepath.Join(t.TempDir(), "none", "s"), nil); err == nil {
		t.Error("listen in a directory that is not there")
	}
	for _, path := range []string{long, filepath.Join(t.TempDir(), "none")} {
		if _, err := Get(context.Background(), path, Process{}, testChunk, testLog); !errors.Is(err, dfserr.ErrUnavailable) {
			t.Errorf("get from %s: %v", path, err)
		}
	}
}

// TestMalformedRequests sends malformed requests. The server reports them or disconnects, and keeps
// serving.
func TestMalformedRequests(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s := serve(t, path, "log")
	good := encodeRequest(s.Process(), testChunk, testLog)
	for _, b := range [][]byte{{1}, good[:len(good)-1], append(good[:len(good):len(good)], 0), append([]byte("dfsD\x02"), good[5:]...)} {
		c, err := net.Dial("unixpacket", path)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write(b); err != nil {
			t.Fatal(err)
		}
		buf := make([]byte, 64)
		n, err := c.Read(buf)
		c.Close()
		if status, derr := decodeAnswer(buf[:n]); err != nil || derr != nil || status != statusMalformed {
			t.Errorf("%q is answered %q, %v", b, buf[:n], err)
		}
	}
	wantContent(t, path, s.Process(), "log")
}

// TestCloseEndsConnections: a silent client does not block Close.
func TestCloseEndsConnections(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s := serve(t, path, "log")
	c, err := net.Dial("unixpacket", path)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	begun := time.Now()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(begun); took >= exchangeTimeout {
		t.Errorf("Close took %v", took)
	}
}

// TestBadAnswers: Get leaks no descriptor when the peer is not a Server.
func TestBadAnswers(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.ListenUnix("unixpacket", &net.UnixAddr{Name: path, Net: "unixpacket"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	fd := int(null.Fd())
	before := descriptors(t)
	for name, c := range map[string]struct {
		answer []byte
		oob    []byte
	}{
		"nothing":          {nil, nil},
		"text":             {[]byte("hello"), nil},
		"long":             {append(encodeAnswer(statusOK), 0), syscall.UnixRights(fd)},
		"no descriptor":    {encodeAnswer(statusOK), nil},
		"two descriptors":  {encodeAnswer(statusNoLog), syscall.UnixRights(fd, fd)},
		"refused and sent": {encodeAnswer(statusNoLog), syscall.UnixRights(fd)},
		"unknown status":   {encodeAnswer(statusReserved), syscall.UnixRights(fd)},
	} {
		done := make(chan struct{})
		go func() {
			defer close(done)
			conn, err := l.AcceptUnix()
			if err != nil {
				return
			}
			defer conn.Close()
			_, _ = conn.Read(make([]byte, 64))
			if c.answer != nil {
				_, _, _ = conn.WriteMsgUnix(c.answer, c.oob, nil)
			}
		}()
		f, err := Get(context.Background(), path, Process{1}, testChunk, testLog)
		<-done
		if err == nil || f != nil {
			t.Errorf("%s: %v, %v", name, f, err)
		}
	}
	if after := descriptors(t); after != before {
		t.Errorf("%d descriptors are open, %d before", after, before)
	}
}

func descriptors(t *testing.T) int {
	t.Helper()
	list, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	return len(list)
}

// TestOutOfDescriptors: a process that is out of descriptors gets ErrBusy, whether the connection
// or the passed descriptor hits the limit.
func TestOutOfDescriptors(t *testing.T) {
	suite.Long(t)
	path := filepath.Join(t.TempDir(), "s")
	s := serve(t, path, "log")
	wantContent(t, path, s.Process(), "log") // makes the runtime open its long-lived descriptors first
	var old syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	var held []*os.File
	release := func() {
		for _, f := range held {
			f.Close()
		}
		held = nil
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
			t.Error(err)
		}
	}
	defer release()
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 100, Max: old.Max}); err != nil {
		t.Fatal(err)
	}
	for {
		f, err := os.Open(os.DevNull)
		if errors.Is(err, syscall.EMFILE) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		held = append(held, f)
	}
	fired := 0
	// One more free descriptor each time: server and client share this process, so different steps
	// fail.
	for range 8 {
		f, err := Get(context.Background(), path, s.Process(), testChunk, testLog)
		if err == nil {
			f.Close()
			break
		}
		if errors.Is(err, dfserr.ErrBusy) {
			fired++
		}
		held[len(held)-1].Close()
		held = held[:len(held)-1]
	}
	release()
	if fired == 0 {
		t.Error("ErrBusy was never returned")
	}
	wantContent(t, path, s.Process(), "log")
}

func FuzzDecode(f *testing.F) {
	f.Add(encodeRequest(Process{1, 2, 3}, testChunk, testLog))
	f.Add(encodeAnswer(statusNoLog))
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, chunk, log, ok := decodeRequest(b); ok && string(encodeRequest(p, chunk, log)) != string(b) {
			t.Errorf("request %q is read as another", b)
		}
		if status, err := decodeAnswer(b); err == nil && string(encodeAnswer(status)) != string(b) {
			t.Errorf("answer %q is read as another", b)
		}
	})
}
