package frontend

import (
	"context"
	"errors"
	"net/http"

	"dfs/client"
)

// These errors have their own HTTP status codes. Each front end reports them in its own format.
var (
	// ErrHeader is a header that is malformed, or that the operation does not support.
	ErrHeader = errors.New("invalid header")
	// ErrEncoding is a body with a Content-Encoding.
	ErrEncoding = errors.New("Content-Encoding is not supported: send the file without encoding it")
	// ErrDigest is a body that does not match a digest in the request's headers.
	ErrDigest = errors.New("the body does not match its digest")
	// ErrPrecondition is a conditional request whose condition is false.
	ErrPrecondition = errors.New("precondition failed")
	// ErrUndecidable is a condition that the gateway cannot evaluate in the file's present state.
	ErrUndecidable = errors.New("the precondition cannot be evaluated")
	// ErrRange is a Range header that the gateway cannot satisfy.
	ErrRange = errors.New("range not satisfiable")
	// ErrOverloaded is a request that has waited too long for a transfer slot, or lost too many
	// races.
	ErrOverloaded = errors.New("the gateway is overloaded")
	// ErrRewritten is a download whose Check has failed.
	ErrRewritten = errors.New("the file was written while it was being read")
)

// Status returns the status code for one of the errors above, and 0 for any other error.
func Status(err error) int {
	switch {
	case errors.Is(err, ErrHeader), errors.Is(err, ErrDigest):
		return http.StatusBadRequest
	case errors.Is(err, ErrEncoding):
		return http.StatusUnsupportedMediaType
	case errors.Is(err, ErrPrecondition):
		return http.StatusPreconditionFailed
	case errors.Is(err, ErrUndecidable):
		return http.StatusConflict
	case errors.Is(err, ErrRange):
		return http.StatusRequestedRangeNotSatisfiable
	case errors.Is(err, ErrOverloaded), errors.Is(err, ErrRewritten):
		return http.StatusServiceUnavailable
	}
	return 0
}

// KeyEnded reports whether the gateway has cancelled a request's context because its key was
// revoked or has expired. Any error of the request, such as a connection timeout, is then only a
// consequence.
func KeyEnded(ctx context.Context) bool { return errors.Is(context.Cause(ctx), client.ErrNoAccess) }
