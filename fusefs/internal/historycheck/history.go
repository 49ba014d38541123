// Package historycheck decides whether the recorded results of concurrent system calls are allowed.
// Only the tests of fusefs use it. CheckFile judges the calls on one file, and CheckNames those in
// one directory. Both allow what ext4 does, and mark the exceptions of docs/guide/consistency.md.
//
// The package has no state and no goroutines.
package historycheck

import (
	"fmt"
	"math/rand/v2"
	"syscall"
)

// Kind is what a call does.
type Kind string

// The calls on a file.
const (
	Read     Kind = "read"     // of Length bytes at Offset, which has returned Data
	Write    Kind = "write"    // of Content(ID, Length) at Offset
	Append   Kind = "append"   // of the same at the end
	Truncate Kind = "truncate" // to Length
	Stat     Kind = "stat"     // which has returned Length
	Seek     Kind = "seek"     // to the end, which was at Length
	Hold     Kind = "hold"     // an exclusive lock, from its grant to the beginning of its release
	Share    Kind = "share"    // the same for a shared lock
)

// The calls in a directory.
const (
	Create Kind = "create" // of Name with O_EXCL, which has made Inode
	Rename Kind = "rename" // of Name to Target
	Link   Kind = "link"   // of Name as Target
	Unlink Kind = "unlink" // of Name
	Lookup Kind = "lookup" // of Name, which has found Inode
	Listed Kind = "listed" // whether a listing had Name
)

// Call is one system call. All programs take their times from the same clock.
type Call struct {
	Kind           Kind
	Program, Mount int
	Begin, End     int64
	Errno          syscall.Errno

	ID             uint64
	Offset, Length int64
	Data           []byte
	Direct         bool // the descriptor was opened with O_DIRECT
	Locked         bool // the program held a lock
	Opens          bool // the truncation was an open with O_TRUNC
	Repeated       bool // the write got EINTR or ended short, and the program wrote the rest

	Name, Target int // below Names
	Inode        uint64
}

// String describes the call for the report of a fault.
func (c *Call) String() string {
	what := fmt.Sprintf("offset %d, length %d", c.Offset, c.Length)
	switch c.Kind {
	case Create, Rename, Link, Unlink, Lookup, Listed:
		what = fmt.Sprintf("name %d, target %d, inode %d", c.Name, c.Target, c.Inode)
	case Read:
		what += fmt.Sprintf(", got %d", len(c.Data))
	}
	if c.Errno != 0 {
		what += ": " + c.Errno.Error()
	}
	return fmt.Sprintf("%d to %d µs, mount %d, program %d: %s (%s)", c.Begin/1000, c.End/1000, c.Mount, c.Program, c.Kind, what)
}

// Overlaps reports whether two calls have run at the same time.
func (c *Call) Overlaps(other *Call) bool { return c.Begin <= other.End && other.Begin <= c.End }

// Fault is a result that ext4 cannot give.
type Fault struct {
	Call      *Call
	Problem   string
	Exception Exception // empty unless the manual admits the result
}

// Record is the unit of all offsets and lengths that programs choose. It does not divide a page.
const Record = 100

// Content returns the bytes of a write. None is zero, and each record identifies its write.
func Content(id uint64, length int64) []byte {
	data, random := make([]byte, length), rand.NewPCG(id, 0)
	for i := range data {
		data[i] = byte(1 + random.Uint64()%255)
	}
	return data
}
