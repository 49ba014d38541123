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
	return &textError{text: fmt.Sprintf(format, args...) + ": " + sentinel.Error(), sentinel: sentinel}
}

// Redirect is what a master that does not lead knows about the others.
type Redirect struct {
	Cluster uint64
	Masters []string // the addresses of all masters
	Leader  string   // one of Masters, or "" when it is not known
}

// Redirected attaches a Redirect to an error. It travels with the error over the wire.
func Redirected(err error, to Redirect) error { return &redirected{err, to} }

type redirected struct {
	error
	to Redirect
}

func (e *redirected) Unwrap() error { return e.error }

// RedirectOf returns the Redirect of an error, or the zero value.
func RedirectOf(err error) Redirect {
	if e := (*redirected)(nil); errors.As(err, &e) {
		return e.to
	}
	return Redirect{}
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

// textError carries a text for people, which may have come over the wire, and a sentinel for programs.
type textError struct {
	text     string
	sentinel error
}

func (w *textError) Error() string { return w.text }
func (w *textError) Unwrap() error { return w.sentinel }

// Is reports whether target is the errno of the sentinel: those of package context do not know
// theirs.
func (w *textError) Is(target error) bool { return hasErrno(w.sentinel, target) }

// Timeout is what os.IsTimeout asks.
func (w *textError) Timeout() bool { return errors.Is(w.sentinel, context.DeadlineExceeded) }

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
