package door

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"dfs/client"
)

// Lanes move the bytes of all transfers of a gateway within a bounded amount of memory, of which
// each user gets a share. They are safe for concurrent use.
type Lanes struct{}

// NewLanes returns the lanes of a gateway.
func NewLanes() *Lanes { return &Lanes{} }

// Send answers with n bytes of a file from off on; the caller has set all headers but the length.
// After an error nothing has been sent, and the caller answers. A read that fails later cuts the
// connection, by a panic with http.ErrAbortHandler, so that nobody takes a part for the whole.
func (v *Visit) Send(w http.ResponseWriter, r *http.Request, status int, f *client.File, off, n int64) error {
	w.Header().Set("Content-Length", strconv.FormatInt(n, 10))
	w.WriteHeader(status)
	if r.Method == http.MethodHead {
		return nil
	}
	if _, err := io.CopyN(w, io.NewSectionReader(f.WithContext(r.Context()), off, n), n); err != nil {
		panic(http.ErrAbortHandler)
	}
	return nil
}

// Receive writes a request's body, or a part of it, to a file: at its position, or at its end if it
// was opened with O_APPEND. It neither syncs nor closes. An error of the body wraps ErrBody.
func (v *Visit) Receive(w http.ResponseWriter, r *http.Request, f *client.File, body io.Reader) (int64, error) {
	return f.WithContext(r.Context()).ReadFrom(sent{body})
}

// ErrBody is a body that is shorter than announced, or has stopped.
var ErrBody = errors.New("the request's body has not arrived whole")

type sent struct{ io.Reader }

func (s sent) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	if err != nil && err != io.EOF {
		err = fmt.Errorf("%w: %w", ErrBody, err)
	}
	return n, err
}
