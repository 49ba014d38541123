package s3

import (
	"context"
	"encoding/xml"
	"errors"
	"net/http"
	"os"
	"slices"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/s3err"
)

// errorDocument is the body of a response that reports an error.
type errorDocument struct {
	XMLName    xml.Name `xml:"Error"`
	Code       s3err.Code
	Message    string
	Condition  string `xml:",omitempty"`
	BucketName string `xml:",omitempty"`
	Key        string `xml:",omitempty"`
	RequestID  string `xml:"RequestId"`
}

// Refuse answers the request with an error.
func (q *Request) Refuse(err error) {
	e := q.errorOf(err)
	if e.Code == s3err.InternalError {
		op, path, _ := q.Describe()
		q.front.cfg.Logger.Warn("request failed", "op", op, "path", path, "id", q.id, "error", err)
	}
	if !q.begun {
		for _, ofObject := range []string{"Cache-Control", "Content-Disposition", "Content-Encoding", "Expires"} {
			q.w.Header().Del(ofObject)
		}
	}
	// An errorDocument can always be marshalled.
	_ = q.writeDocument(e.Code.Status(), errorDocument{Code: e.Code, Message: e.Message, Condition: e.Condition, BucketName: q.bucket, Key: q.key, RequestID: q.id})
}

// errorOf returns what the client is told about an error.
func (q *Request) errorOf(err error) *s3err.Error {
	if ctx := q.r.Context(); frontend.KeyEnded(ctx) {
		return &s3err.Error{Code: s3err.AccessDenied, Message: context.Cause(ctx).Error()}
	}
	if e, ok := errors.AsType[*s3err.Error](err); ok {
		return e
	}
	if q.anonymous { // The SDK's messages name paths and servers.
		return &s3err.Error{Code: codeOf(err), Message: http.StatusText(codeOf(err).Status())}
	}
	return &s3err.Error{Code: codeOf(err), Message: err.Error()}
}

// codeOf returns the code for an error of the SDK or of package frontend. Errors whose code depends
// on the operation, such as client.ErrNotExist, are the handler's to convert.
func codeOf(err error) s3err.Code {
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	switch {
	case frontend.IsUnavailable(err), is(client.ErrTooFewReplicas, client.ErrNoReplica, client.ErrUnknownSession, client.ErrLocksLost):
		return s3err.ServiceUnavailable
	case is(frontend.ErrOverloaded, client.ErrTooManyOpen):
		return s3err.SlowDown
	case is(os.ErrDeadlineExceeded):
		return s3err.RequestTimeout
	case is(frontend.ErrBody, context.Canceled): // The client has gone.
		return s3err.IncompleteBody
	case is(client.ErrQuota):
		return s3err.QuotaExceeded
	case is(client.ErrNoSpace):
		return s3err.InsufficientStorage
	case is(client.ErrPermission, client.ErrReadOnly):
		return s3err.AccessDenied
	case is(client.ErrFileTooLarge):
		return s3err.EntityTooLarge
	case is(client.ErrNameTooLong):
		return s3err.KeyTooLong
	case is(client.ErrUnsupported):
		return s3err.NotImplemented
	case is(frontend.ErrPrecondition):
		return s3err.PreconditionFailed
	case is(frontend.ErrUndecidable):
		return s3err.ConditionalRequestConflict
	case is(frontend.ErrRange):
		return s3err.InvalidRange
	case is(frontend.ErrHeader):
		return s3err.InvalidArgument
	}
	return s3err.InternalError
}
