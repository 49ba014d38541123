package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"dfs/client"
	"dfs/internal/dfserr"
	"dfs/internal/wording"
)

// operandError is a failure that concerns one operand, in the form HDFS prints it:
// `path' [to `to']: Message[: `full'].
type operandError struct {
	path string
	to   string // the other operand, if any
	text string
	full string // the fully qualified path, if it adds information
	err  error  // the wrapped error, if any
}

func (e *operandError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "`%s'", printable(e.path))
	if e.to != "" {
		fmt.Fprintf(&b, " to `%s'", printable(e.to))
	}
	b.WriteString(": " + e.text)
	if e.full != "" {
		fmt.Fprintf(&b, ": `%s'", printable(e.full))
	}
	return b.String()
}

func (e *operandError) Unwrap() error { return e.err }

// withPath attaches an operand's path to err, unless err already names an operand.
func withPath(path string, err error) error {
	if err == nil {
		return nil
	}
	var known *operandError
	if errors.As(err, &known) {
		return err
	}
	return &operandError{path: path, text: describe(err), err: err}
}

// failure returns an operandError that wraps a sentinel.
func failure(path string, sentinel error) error {
	return &operandError{path: path, text: describe(sentinel), err: sentinel}
}

// failuref returns an operandError with a formatted message.
func failuref(path, format string, args ...any) error {
	return &operandError{path: path, text: fmt.Sprintf(format, args...)}
}

// usageError reports an invalid command line. A shell verb prints its usage and exits with status
// 255; a native command exits with status 2.
type usageError struct{ text string }

func (e *usageError) Error() string { return e.text }

func usagef(format string, args ...any) error {
	return &usageError{text: fmt.Sprintf(format, args...)}
}

// exitError ends a command with an exit status and no further message.
type exitError struct{ code int }

func (e *exitError) Error() string { return fmt.Sprintf("exit status %d", e.code) }

// describe returns the message that HDFS prints for an error, without the path.
func describe(err error) string {
	var refused *refusal
	switch {
	case errors.As(err, &refused):
		return refused.text
	case errors.Is(err, dfserr.ErrNoAccess):
		return wording.Capital(sentence(err))
	case errors.Is(err, client.ErrOutside):
		return "Permission denied: " + cmp.Or(dfserr.Words(cause(err)), "access is limited to another directory")
	case errors.Is(err, client.ErrNotPermitted):
		return "Operation not permitted"
	case errors.Is(err, fs.ErrPermission):
		return "Permission denied"
	case isGone(err):
		return "No such file or directory"
	case errors.Is(err, fs.ErrExist):
		return "File exists"
	case errors.Is(err, dfserr.ErrNotDir):
		return "Is not a directory"
	case errors.Is(err, dfserr.ErrIsDir):
		return "Is a directory"
	case errors.Is(err, dfserr.ErrNotEmpty):
		return "Directory is not empty"
	case errors.Is(err, dfserr.ErrNameTooLong):
		return "File name too long"
	case errors.Is(err, dfserr.ErrNoSpace):
		if words := dfserr.Words(cause(err)); words != "" {
			return "No space left: " + words
		}
		return "No space left"
	case errors.Is(err, io.ErrUnexpectedEOF):
		return "Unexpected end of file"
	case errors.Is(err, context.Canceled):
		return "Interrupted"
	case errors.Is(err, context.DeadlineExceeded):
		return "Timed out: " + cause(err).Error()
	}
	return wording.Capital(sentence(cause(err)))
}

// sentence returns an error's text without the redundant suffix that ErrNoAccess and ErrInvalid
// add.
func sentence(err error) string {
	if words := dfserr.Words(err); words != "" && (errors.Is(err, dfserr.ErrNoAccess) || errors.Is(err, dfserr.ErrInvalid)) {
		return words
	}
	return err.Error()
}

// isGone reports whether err means that a file does not exist, or no longer exists.
func isGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, dfserr.ErrStaleInode)
}

// cause removes the wrappers that only name an operation and a path.
func cause(err error) error {
	for {
		var path *fs.PathError
		var link *os.LinkError
		var call *os.SyscallError
		switch {
		case errors.As(err, &path) && path.Err != nil:
			err = path.Err
		case errors.As(err, &link) && link.Err != nil:
			err = link.Err
		case errors.As(err, &call) && call.Err != nil:
			err = call.Err
		default:
			return err
		}
	}
}

// refusal is an error whose text is a complete message, so the shell adds no path to it.
type refusal struct {
	text string
	err  error
}

func (r *refusal) Error() string { return r.text }

func (r *refusal) Unwrap() error { return r.err }

// usageIfFlag turns err into a usage error if the bad value came from a flag.
func usageIfFlag(origin string, err error) error {
	if strings.HasPrefix(origin, "-") {
		return &usageError{text: err.Error()}
	}
	return err
}
