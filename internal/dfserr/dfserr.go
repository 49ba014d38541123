// Package dfserr defines the closed set of errors that cross process boundaries. One table gives
// each error's gRPC code, wire reason, errno and retry class. No other file in the project names a
// gRPC code or an errno.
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

// Errorf returns an error that wraps the sentinel. The formatted message should name the operation
// and its operand. The error's text is "<message>: <sentinel>".
func Errorf(sentinel error, format string, args ...any) error {
	return &textError{text: fmt.Sprintf(format, args...) + ": " + sentinel.Error(), sentinel: sentinel}
}

// Redirect is what a master that is not the leader knows about the cluster's masters.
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

// Words returns the text of err without the trailing text of its sentinel, for callers that
// describe the sentinel themselves. It returns "" if err is a bare sentinel or wraps none.
func Words(err error) string {
	s := Sentinel(err)
	if s == nil || err == s { //nolint:errorlint // tests identity, not wrapping
		return ""
	}
	return strings.TrimSuffix(err.Error(), ": "+s.Error())
}

// ServerWords is Words for the message that a server has sent, without what callers have added. It
// returns "" if there is none.
func ServerWords(err error) string {
	if e, ok := errors.AsType[*textError](err); ok {
		if words, ok := strings.CutSuffix(e.text, ": "+e.sentinel.Error()); ok {
			return words
		}
	}
	return ""
}

// textError pairs a message, which may have come over the wire, with a sentinel for errors.Is.
type textError struct {
	text     string
	sentinel error
}

func (w *textError) Error() string { return w.text }
func (w *textError) Unwrap() error { return w.sentinel }

// Is reports whether target is the sentinel's errno. It is needed because the errors of package
// context do not match an errno themselves.
func (w *textError) Is(target error) bool { return hasErrno(w.sentinel, target) }

// Timeout supports os.IsTimeout.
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
