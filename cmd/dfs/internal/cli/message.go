package cli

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

// OperandError is a failure that concerns one operand, in the form HDFS prints it:
// `path' [to `to']: Message[: `full'].
type OperandError struct {
	Path string
	To   string // the other operand, if any
	Text string
	Full string // the fully qualified path, if it adds information
	Err  error  // the wrapped error, if any
}

func (e *OperandError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "`%s'", Printable(e.Path))
	if e.To != "" {
		fmt.Fprintf(&b, " to `%s'", Printable(e.To))
	}
	b.WriteString(": " + e.Text)
	if e.Full != "" {
		fmt.Fprintf(&b, ": `%s'", Printable(e.Full))
	}
	return b.String()
}

func (e *OperandError) Unwrap() error { return e.Err }

// WithPath attaches an operand's path to err, unless err already names an operand.
func WithPath(path string, err error) error {
	if err == nil {
		return nil
	}
	if _, ok := errors.AsType[*OperandError](err); ok {
		return err
	}
	if client.QuotaMessage(err) != "" { // it names the directory
		return &Refusal{Text: Describe(err), Err: err}
	}
	return &OperandError{Path: path, Text: Describe(err), Err: err}
}

// Failure returns an OperandError that wraps a sentinel.
func Failure(path string, sentinel error) error {
	return &OperandError{Path: path, Text: Describe(sentinel), Err: sentinel}
}

// Failuref returns an OperandError with a formatted message.
func Failuref(path, format string, args ...any) error {
	return &OperandError{Path: path, Text: fmt.Sprintf(format, args...)}
}

// UsageError reports an invalid command line. A shell verb prints its usage and exits with status
// 255; a native command exits with status 2.
type UsageError struct{ Text string }

func (e *UsageError) Error() string { return e.Text }

// Usagef returns a UsageError with a formatted message.
func Usagef(format string, args ...any) error {
	return &UsageError{Text: fmt.Sprintf(format, args...)}
}

// ExitError ends a command with an exit status and no further message.
type ExitError struct{ Code int }

func (e *ExitError) Error() string { return fmt.Sprintf("exit status %d", e.Code) }

// Describe returns the message that HDFS prints for an error, without the path.
func Describe(err error) string {
	var refused *Refusal
	switch {
	case errors.As(err, &refused):
		return refused.Text
	case errors.Is(err, dfserr.ErrNoAccess):
		return wording.Capital(Sentence(err))
	case errors.Is(err, client.ErrOutside):
		return "Permission denied: " + cmp.Or(dfserr.Words(Cause(err)), "access is limited to another directory")
	case errors.Is(err, client.ErrNotPermitted):
		return "Operation not permitted"
	case errors.Is(err, fs.ErrPermission):
		return "Permission denied"
	case dfserr.IsGone(err):
		return "No such file or directory"
	case errors.Is(err, dfserr.ErrNotDir):
		return "Is not a directory"
	case errors.Is(err, dfserr.ErrIsDir):
		return "Is a directory"
	case errors.Is(err, dfserr.ErrNotEmpty), errors.Is(err, dfserr.Errno(dfserr.ErrNotEmpty)):
		if words := dfserr.Words(Cause(err)); words != "" && words[0] != '"' { // more than the directory's quoted name
			return "Directory is not empty: " + words
		}
		return "Directory is not empty"
	case errors.Is(err, fs.ErrExist): // the kernel's error for the previous case matches this too
		return "File exists"
	case errors.Is(err, dfserr.ErrNameTooLong):
		return "File name too long"
	case errors.Is(err, dfserr.ErrQuota):
		return cmp.Or(client.QuotaMessage(err), wording.Capital(dfserr.Sentinel(err).Error()))
	case errors.Is(err, dfserr.ErrNoSpace):
		if words := dfserr.Words(Cause(err)); words != "" {
			return "No space left: " + words
		}
		return "No space left"
	case errors.Is(err, io.ErrUnexpectedEOF):
		return "Unexpected end of file"
	case errors.Is(err, context.Canceled):
		return "Interrupted"
	case errors.Is(err, context.DeadlineExceeded):
		return "Timed out: " + Cause(err).Error()
	}
	return wording.Capital(Sentence(Cause(err)))
}

// Sentence returns an error's text without the redundant suffix that ErrNoAccess and ErrInvalid
// add.
func Sentence(err error) string {
	if words := dfserr.Words(err); words != "" && (errors.Is(err, dfserr.ErrNoAccess) || errors.Is(err, dfserr.ErrInvalid)) {
		return words
	}
	return err.Error()
}

// Cause removes the wrappers that only name an operation and a path.
func Cause(err error) error {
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

// Refusal is an error whose text is a complete message, so the shell adds no path to it.
type Refusal struct {
	Text string
	Err  error
}

func (r *Refusal) Error() string { return r.Text }

func (r *Refusal) Unwrap() error { return r.Err }

// UsageIfFlag turns err into a usage error if the bad value came from a flag.
func UsageIfFlag(origin string, err error) error {
	if strings.HasPrefix(origin, "-") {
		return &UsageError{Text: err.Error()}
	}
	return err
}

// Explain attaches a path to the error of a call about snapshots or expiry rules. Unlike WithPath,
// it keeps the master's words, which say who may make the call, or which name is taken or missing.
func Explain(shown string, err error) error {
	words := dfserr.Words(Cause(err))
	for _, terse := range []error{fs.ErrPermission, fs.ErrExist, fs.ErrNotExist} {
		if words != "" && errors.Is(err, terse) && !errors.Is(err, dfserr.ErrNoAccess) && !errors.Is(err, client.ErrOutside) {
			return &OperandError{Path: shown, Text: Describe(err) + ": " + words, Err: err}
		}
	}
	return WithPath(shown, err)
}
