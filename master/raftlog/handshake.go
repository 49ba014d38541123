package raftlog

import (
	"encoding/binary"
	"io"
	"net"
	"time"

	"dfs/internal/dfserr"
)

// handshake is the first message on a connection between masters, and identifies both ends. Raft
// sends to addresses, but an address may now belong to another cluster's master, or to a master
// that has lost its data and must not vote as if it still had it.
type handshake struct {
	cluster, from, to string
	// calleeMinIndex is the highest index that the callee is known to have stored. A callee with a
	// shorter log runs on an old copy of its disk. It must not vote until it has caught up, because
	// the other masters have counted on those entries.
	calleeMinIndex uint64
	// callerLastIndex is the caller's last index. If it is below what the caller is known to have
	// stored, the callee rejects it: an old copy of its disk may name it as the only voter.
	callerLastIndex uint64
}

const (
	handshakeMagic = "dfsraft1"
	// handshakeTimeout is how long a new connection may take to send its handshake.
	handshakeTimeout = 10 * time.Second
	maxHandshake     = 1024
)

// write sends the magic, the length (u32), the three length-prefixed strings, and the two indexes.
func (h handshake) write(c net.Conn, timeout time.Duration) error {
	var body []byte
	for _, text := range []string{h.cluster, h.from, h.to} {
		body = appendBytes(body, []byte(text))
	}
	body = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(body, h.calleeMinIndex), h.callerLastIndex)
	if err := c.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if _, err := c.Write(appendBytes([]byte(handshakeMagic), body)); err != nil {
		return err
	}
	return c.SetWriteDeadline(time.Time{})
}

func readHandshake(c net.Conn) (g handshake, err error) {
	if err := c.SetReadDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return g, err
	}
	head := make([]byte, len(handshakeMagic)+4)
	if _, err := io.ReadFull(c, head); err != nil {
		return g, err
	}
	size := binary.BigEndian.Uint32(head[len(handshakeMagic):])
	if string(head[:len(handshakeMagic)]) != handshakeMagic || size > maxHandshake {
		return g, dfserr.Errorf(dfserr.ErrFormat, "it begins with %q", head)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(c, body); err != nil {
		return g, err
	}
	for _, text := range []*string{&g.cluster, &g.from, &g.to} {
		var part []byte
		if part, body, err = cutBytes(body); err != nil {
			return g, err
		}
		*text = string(part)
	}
	if len(body) != 16 {
		return g, dfserr.Errorf(dfserr.ErrFormat, "%d bytes where two numbers should be", len(body))
	}
	g.calleeMinIndex, g.callerLastIndex = binary.BigEndian.Uint64(body), binary.BigEndian.Uint64(body[8:])
	return g, c.SetReadDeadline(time.Time{})
}

// check reads a handshake, and rejects a connection that is not meant for this node or comes from
// an outdated master.
func (ly *layer) check(c net.Conn) error {
	g, err := readHandshake(c)
	switch {
	case err != nil:
		return err
	case g.cluster != ly.cfg.Cluster:
		return dfserr.Errorf(dfserr.ErrWrongCluster, "master %s of cluster %s", g.from, g.cluster)
	case g.to != ly.cfg.ID:
		return dfserr.Errorf(dfserr.ErrServerConflict, "master %s is trying to reach master %s, which previously had this address",
			g.from, g.to)
	}
	if last, alone := ly.isSoleVoter(); alone && last < g.calleeMinIndex { // it would become the leader without those entries
		return ly.latch.fail(dfserr.Errorf(dfserr.ErrServerConflict,
			"master %s knows that this master had entries up to %d, but it has only %d, from before other masters joined",
			g.from, g.calleeMinIndex, last))
	}
	ly.minIndex.Store(max(ly.minIndex.Load(), g.calleeMinIndex))
	if had := uint64(ly.cfg.KnownIndex(g.from)); g.callerLastIndex < had {
		return dfserr.Errorf(dfserr.ErrServerConflict, "master %s had entries up to %d, but connects with only %d: its disk is an old copy",
			g.from, had, g.callerLastIndex)
	}
	return nil
}
