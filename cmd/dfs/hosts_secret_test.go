package main

import (
	"bytes"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/internal/auth"
)

// eavesdropper reads every packet on a bridge, and records which of the given texts it sees.
type eavesdropper struct {
	t     *testing.T
	fd    int
	done  chan struct{}
	stop  atomic.Bool
	texts map[string][]byte // by description
	seen  map[string]int    // packet counts by description; owned by the reader goroutine until done
	bytes int               // of all packets; owned by the reader goroutine until done
}

// allPackets is ETH_P_ALL in network byte order.
const allPackets = unix.ETH_P_ALL>>8 | unix.ETH_P_ALL&0xff<<8

func eavesdrop(t *testing.T, bridge string, texts map[string][]byte) *eavesdropper {
	t.Helper()
	e := &eavesdropper{t: t, done: make(chan struct{}), texts: texts, seen: map[string]int{}}
	inside(t, bridge, func() (err error) {
		if e.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, allPackets); err != nil {
			return err
		}
		return errors.Join(
			unix.SetsockoptInt(e.fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1), // each packet once: as it comes from a host
			unix.SetsockoptInt(e.fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 512<<20),
			unix.SetsockoptTimeval(e.fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 50_000}),
		)
	})
	go e.listen()
	return e
}

func (e *eavesdropper) listen() {
	defer close(e.done)
	packet := make([]byte, 1<<17)
	for {
		n, err := unix.Read(e.fd, packet)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.EAGAIN) && !e.stop.Load():
			continue
		case err != nil: // all has been read
			return
		}
		e.bytes += n
		for what, text := range e.texts {
			if bytes.Contains(packet[:n], text) {
				e.seen[what]++
			}
		}
	}
}

// heard stops the capture, and returns the packet count for each text and the total bytes.
func (e *eavesdropper) heard() (seen map[string]int, bytes int) {
	e.t.Helper()
	e.stop.Store(true)
	<-e.done
	stats, err := unix.GetsockoptTpacketStats(e.fd, unix.SOL_PACKET, unix.PACKET_STATISTICS)
	if err = errors.Join(err, unix.Close(e.fd)); err != nil {
		e.t.Fatal(err)
	}
	if stats.Drops > 0 {
		e.t.Errorf("%d of %d packets were not read", stats.Drops, stats.Packets)
	}
	return e.seen, e.bytes
}

// TestNothingReadable: an eavesdropper on the network sees no file contents, file names or tokens.
func TestNothingReadable(t *testing.T) {
	hosts := newHosts(t, 4, ipv4)
	first, user := hosts[0], hosts[3]
	const name, directory = "letter-to-the-bank", "quite-confidential"
	line := "nobody else may read this line, whoever listens\n"
	const control = "this is sent in the clear"
	const size = 4 << 20
	texts := map[string][]byte{
		control: []byte(control), "bytes of a file": []byte(line[:40]), "the name of a file": []byte(name),
		"the name of a directory": []byte(directory),
	}

	// The first tokens are not known yet when hosts join with them, so the set of texts grows
	// during the test.
	join := first.initCluster()
	secrets := func(kind, line string) {
		token := line[strings.LastIndex(line, " ")+1:]
		parsed, err := auth.ParseToken(token)
		if err != nil {
			t.Fatal(err)
		}
		texts["a token for "+kind], texts["the secret in a token for "+kind] = []byte(token[:60]), parsed.Secret[:]
	}
	secrets("chunkservers", join)
	var login string
	eventually(t, func() (err error) {
		login, err = first.typed("dfs admin token client ws1")
		return err
	})
	login = lineOf(t, login, "dfs login")
	secrets("clients", login)

	e := eavesdrop(t, first.bridge, texts)
	for _, h := range hosts[1:3] {
		h.join(join)
	}
	first.healthy()
	user.must(login)
	large := filepath.Join(openDir(t), "large")
	if err := os.WriteFile(large, bytes.Repeat([]byte(line), size/len(line)+1), 0o644); err != nil {
		t.Fatal(err)
	}
	m := user.mount()
	runs(t, m.dir, "mkdir "+directory+"; cd "+directory+"; cp "+large+" "+name+"; echo '"+line+"' > "+name+"-2; mv "+name+" "+name+"-1; ls -l")
	m.remount()
	runs(t, m.dir, "cd "+directory+"; cmp "+large+" "+name+"-1; grep -q 'whoever listens' "+name+"-2")
	inside(t, user.ns, func() error { // proves that the capture works
		conn, err := net.DialTimeout("udp", net.JoinHostPort(first.addr, "9"), time.Second)
		if err != nil {
			return err
		}
		_, err = conn.Write([]byte(control))
		return errors.Join(err, conn.Close())
	})
	seen, all := e.heard()
	t.Logf("%d MiB were listened to", all>>20)
	if len(seen) != 1 || seen[control] == 0 {
		t.Errorf("packets had, and in how many: %v; want only %q", seen, control)
	}
	if all < 4*size { // three replicas and a reader
		t.Errorf("only %d bytes went over the network", all)
	}
}
