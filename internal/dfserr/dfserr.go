// Package dfserr is the closed list of errors that cross a process boundary, and the one table that
// says, for each, its gRPC code, its wire reason, its errno, and what a client does about it. No
// other file in the project names a gRPC code or an errno.
//
// Servers return errors that wrap a sentinel (Errorf); the RPC interceptors call ToStatus and
// FromStatus, so that errors.Is works the same on both sides of a connection. The reason travels in
// the status details, never in the text. Everything here is safe for concurrent use.
package dfserr

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// Errorf returns an error that wraps the sentinel and says, in the words of format, what was being
// done to which operand. The text reads "<words>: <sentinel>".
func Errorf(sentinel error, format string, args ...any) error {
	return &worded{text: fmt.Sprintf(format, args...) + ": " + sentinel.Error(), sentinel: sentinel}
}

// NotLeader is ErrNotLeader of a master that knows where all masters of its cluster are.
func NotLeader(cluster uint64, masters []string, format string, args ...any) error {
	return &elsewhere{Errorf(ErrNotLeader, format, args...), cluster, masters}
}

// elsewhere is an error of a master that knows others.
type elsewhere struct {
	error
	cluster uint64
	masters []string
}

func (e *elsewhere) Unwrap() error { return e.error }

// Masters returns where all masters of a cluster are, as one has said that does not lead; none for
// other errors.
func Masters(err error) (cluster uint64, addrs []string) {
	if e := (*elsewhere)(nil); errors.As(err, &e) {
		return e.cluster, e.masters
	}
	return 0, nil
}

// Words returns the text of err without that of its sentinel at the end, for messages that have
// words of their own for the sentinel. They are empty when err says no more.
func Words(err error) string {
	s := Sentinel(err)
	if s == nil || err == s { //nolint:errorlint // the very value
		return ""
	}
	return strings.TrimSuffix(err.Error(), ": "+s.Error())
}

// worded carries a text for people, which may have come over the wire, and a sentinel for programs.
type worded struct {
	text     string
	sentinel error
}

func (w *worded) Error() string { return w.text }
func (w *worded) Unwrap() error { return w.sentinel }

// Is reports whether target is the errno of the sentinel: those of package context do not know
// theirs.
func (w *worded) Is(target error) bool { return hasErrno(w.sentinel, target) }

// Timeout is what os.IsTimeout asks.
func (w *worded) Timeout() bool { return errors.Is(w.sentinel, context.DeadlineExceeded) }

// Class says what a client does about an error.
type Class int

const (
	// GiveUp returns the error to the caller: trying again cannot help.
	GiveUp Class = iota
	// Refresh drops cached locations and configuration, asks the master again, and retries.
	Refresh
	// Backoff waits, with jitter, and retries until the caller's deadline.
	Backoff
	// OtherReplica reports the replica and tries another.
	OtherReplica
)

// ClassOf returns the retry class of err; an error that wraps no sentinel is GiveUp.
func ClassOf(err error) Class {
	if r := rowOf(err); r != nil {
		return r.class
	}
	return GiveUp
}

// rowOf finds the table row whose sentinel err wraps.
func rowOf(err error) *row {
	if err == nil {
		return nil
	}
	for i := range table {
		if errors.Is(err, table[i].sentinel) {
			return &table[i]
		}
	}
	return nil
}
