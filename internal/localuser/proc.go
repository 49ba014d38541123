package localuser

import (
	"bufio"
	"encoding/binary"
	"errors"
	"net/netip"
	"os"
	"strconv"
	"strings"
)

// The states of a TCP socket whose handshake is not complete, as Linux numbers them.
const (
	stateSynSent = 2
	stateSynRecv = 3
	stateListen  = 10
)

func newSocket(state uint8, uid uint32, inode uint64) socket {
	return socket{uid: uid, open: inode != 0, connected: state != stateSynSent && state != stateSynRecv && state != stateListen}
}

// procAttempts is how often findInProc reads the tables. The kernel lists them page by page, and
// can skip a socket while others come and go.
const procAttempts = 3

// findInProc is find with the tables of proc_net(5). An IPv6 socket can have an IPv4 address.
func findInProc(local, remote netip.AddrPort) (socket, error) {
	for range procAttempts {
		s, err := findInTable("/proc/net/tcp", local, remote)
		if !errors.Is(err, errNoSocket) {
			return s, err
		}
		s, err = findInTable("/proc/net/tcp6", local, remote)
		if !errors.Is(err, errNoSocket) && !errors.Is(err, os.ErrNotExist) {
			return s, err
		}
	}
	return socket{}, errNoSocket
}

func findInTable(path string, local, remote netip.AddrPort) (socket, error) {
	f, err := os.Open(path)
	if err != nil {
		return socket{}, err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		if len(fields) < 10 || parseAddr(fields[1]) != local || parseAddr(fields[2]) != remote {
			continue
		}
		state, err1 := strconv.ParseUint(fields[3], 16, 8)
		uid, err2 := strconv.ParseUint(fields[7], 10, 32)
		inode, err3 := strconv.ParseUint(fields[9], 10, 64)
		return newSocket(uint8(state), uint32(uid), inode), errors.Join(err1, err2, err3)
	}
	if err := lines.Err(); err != nil {
		return socket{}, err
	}
	return socket{}, errNoSocket
}

// parseAddr parses an address such as 0100007F:1CE8, whose words are in the machine's byte order.
// It returns the zero value for other text.
func parseAddr(text string) netip.AddrPort {
	words, portText, _ := strings.Cut(text, ":")
	var bytes []byte
	for ; len(words) >= 8; words = words[8:] {
		word, err := strconv.ParseUint(words[:8], 16, 32)
		if err != nil {
			return netip.AddrPort{}
		}
		bytes = binary.NativeEndian.AppendUint32(bytes, uint32(word))
	}
	ip, ok := netip.AddrFromSlice(bytes)
	port, err := strconv.ParseUint(portText, 16, 16)
	if !ok || err != nil {
		return netip.AddrPort{}
	}
	return plainAddr(netip.AddrPortFrom(ip, uint16(port)))
}
