package raftlog

import (
	"encoding/binary"
	"io"
	"net"
	"time"

	"dfs/internal/dfserr"
	"dfs/internal/planted"
)

// greeting is what a master says first on a connection to another one: who calls whom. Raft's
// messages go to addresses, and there may be somebody else by now: another cluster's master, or one
// that has lost its data and must not vote as if it had them.
type greeting struct {
	cluster, from, to string
	// had is the newest entry that the one who is called is known to have had. With less it comes
	// from an old copy of its disk, and must not vote until it has that again: others have counted
	// on it.
	had uint64
	// has is the caller's newest entry. With less than it is known to have had it is not listened
	// to: its old copy may take it for the only voter.
	has uint64
}

const (
	greetingMagic = "dfsraft1"
	// greetingPatience is for how long a connection may say nothing at first.
	greetingPatience = 10 * time.Second
	maxGreeting      = 1024
)

// write sends magic, length u32, the three texts, each after its length, and the two numbers.
func (g greeting) write(c net.Conn, patience time.Duration) error {
	var body []byte
	for _, text := range []string{g.cluster, g.from, g.to} {
		body = appendBytes(body, []byte(text))
	}
	body = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(body, g.had), g.has)
	if err := c.SetWriteDeadline(time.Now().Add(patience)); err != nil {
		return err
	}
	if _, err := c.Write(appendBytes([]byte(greetingMagic), body)); err != nil {
		return err
	}
	return c.SetWriteDeadline(time.Time{})
}

func readGreeting(c net.Conn) (g greeting, err error) {
	if err := c.SetReadDeadline(time.Now().Add(greetingPatience)); err != nil {
		return g, err
	}
	head := make([]byte, len(greetingMagic)+4)
	if _, err := io.ReadFull(c, head); err != nil {
		return g, err
	}
	size := binary.BigEndian.Uint32(head[len(greetingMagic):])
	if string(head[:len(greetingMagic)]) != greetingMagic || size > maxGreeting {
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
	g.had, g.has = binary.BigEndian.Uint64(body), binary.BigEndian.Uint64(body[8:])
	return g, c.SetReadDeadline(time.Time{})
}

// check reads a greeting, and refuses one that is not meant for this node.
func (s *layer) check(c net.Conn) error {
	g, err := readGreeting(c)
	switch {
	case err != nil:
		return err
	case g.cluster != s.cfg.Cluster:
		return dfserr.Errorf(dfserr.ErrWrongCluster, "master %s of cluster %s", g.from, g.cluster)
	case g.to != s.cfg.ID && !planted.Bug("an emptied master votes for the one it was"):
		return dfserr.Errorf(dfserr.ErrServerConflict, "master %s looks for master %s, which has been here before", g.from, g.to)
	}
	if last, alone := s.alone(); alone && last < g.had { // it would lead without them
		return s.latch.fail(dfserr.Errorf(dfserr.ErrServerConflict, "master %s knows it with entries up to %d, and it has %d, from before there were others", g.from, g.had, last))
	}
	s.had.Store(max(s.had.Load(), g.had))
	if had := uint64(s.cfg.Had(g.from)); g.has < had {
		return dfserr.Errorf(dfserr.ErrServerConflict, "master %s has had entries up to %d, and calls with %d: its disk is an old copy", g.from, had, g.has)
	}
	return nil
}
