package s3

import (
	"bytes"
	"encoding/xml"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/payload"
	"dfs/gateway/internal/s3/s3err"
)

func (q *Request) newReader(o payload.Options) (*payload.Reader, error) {
	o.Form, o.Chain = q.signature.Payload, q.chain
	return payload.NewReader(q.r, o)
}

// body returns the data of an object or a part, whose Size is known. The reader computes the
// checksum fallback, which may be empty, if the request gives none. The first read tells the client
// to send the body, so a handler should refuse what it can before that.
func (q *Request) body(fallback payload.Algorithm) (*payload.Reader, error) {
	b, err := q.newReader(payload.Options{Default: fallback})
	if err == nil && !payload.IsChunked(q.signature.Payload) && q.r.Header.Get("Content-Length") == "" {
		return nil, s3err.New(s3err.MissingContentLength, "The request needs a Content-Length header.")
	}
	return b, err
}

// receive writes size bytes of a body to a file, as Principal.Receive does.
func (q *Request) receive(f *client.File, body io.Reader, size int64) (int64, error) {
	r := q.r.WithContext(q.r.Context())
	r.ContentLength = size // for the scheduler
	return q.v.Receive(q.w, r, f, body)
}

// contentEncoding returns the Content-Encoding to store with an object.
func (q *Request) contentEncoding() string {
	codings := strings.Split(strings.Join(q.r.Header.Values("Content-Encoding"), ","), ",")
	codings = slices.DeleteFunc(codings, func(c string) bool { return strings.EqualFold(strings.TrimSpace(c), "aws-chunked") })
	return strings.TrimSpace(strings.Join(codings, ","))
}

const (
	// maxXMLBytes admits 10,000 parts with checksums, or 1,000 keys of the greatest length.
	maxXMLBytes = 4 << 20
	// The gateway holds at most maxLargeXML bodies of more than largeXMLBytes at a time.
	largeXMLBytes = 256 << 10
	maxLargeXML   = 8
	maxXMLDepth   = 8
	// maxXMLTokens bounds the memory of the decoded value.
	maxXMLTokens = 200_000
	// maxXMLAttributes counts the "=" in a tag. The decoder holds all of a tag's attributes in
	// memory.
	maxXMLAttributes = 100
)

// readXML verifies the request's body and decodes it into v. An empty body is malformed.
func (q *Request) readXML(v any) error {
	return q.readSmallBody(func(text []byte) error { return decodeXML(text, v) })
}

// discardBody verifies a body that the operation does not use.
func (q *Request) discardBody() error { return q.readSmallBody(func([]byte) error { return nil }) }

// readSmallBody passes the verified body of a request that carries no object data to use.
func (q *Request) readSmallBody(use func(text []byte) error) error {
	b, err := q.newReader(payload.Options{ForeignChecksum: !q.op.readsBody || q.op.name == "CompleteMultipartUpload"})
	if err != nil {
		return err
	}
	tooLong := func() error {
		return s3err.New(s3err.MaxMessageLengthExceeded, "The body of %s may have %d bytes at most.", q.op.name, maxXMLBytes)
	}
	if b.Size() > maxXMLBytes {
		return tooLong()
	}
	if b.Size() < 0 || b.Size() > largeXMLBytes {
		ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
		defer cancel()
		select {
		case q.front.largeXML <- struct{}{}:
			defer func() { <-q.front.largeXML }()
		case <-ctx.Done():
			return s3err.New(s3err.SlowDown, "The gateway is reading too many large XML bodies. Try again.")
		}
	}
	text, err := io.ReadAll(io.LimitReader(b, maxXMLBytes+1))
	switch {
	case err != nil:
		return err
	case len(text) > maxXMLBytes:
		return tooLong()
	}
	return use(text)
}

func decodeXML(text []byte, v any) error {
	malformed := func(why any) error {
		return s3err.New(s3err.MalformedXML, "The XML in the body is not valid: %.200v.", why)
	}
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	if hasCrowdedTag(text) {
		return malformed("an element has too many attributes")
	}
	d, depth, roots := xml.NewDecoder(bytes.NewReader(text)), 0, 0
	for tokens := 0; ; tokens++ {
		token, err := d.Token()
		if err == io.EOF {
			break
		} else if err != nil {
			return malformed(err)
		}
		switch token.(type) {
		case xml.StartElement:
			if depth++; depth == 1 {
				roots++
			}
		case xml.EndElement:
			depth--
		}
		if depth > maxXMLDepth || tokens > maxXMLTokens {
			return malformed("it has too many elements, or they are nested too deeply")
		}
	}
	if roots != 1 {
		return malformed("it must have exactly one root element")
	}
	if err := xml.Unmarshal(text, v); err != nil {
		return malformed(err)
	}
	return nil
}

// hasCrowdedTag reports whether a tag has more than maxXMLAttributes attributes.
func hasCrowdedTag(text []byte) bool {
	for tag := range bytes.SplitSeq(text, []byte("<")) {
		var quote byte
		attributes := 0
		for _, c := range tag {
			if quote == 0 && c == '>' {
				break
			}
			switch {
			case c == quote:
				quote = 0
			case quote != 0:
			case c == '"' || c == '\'':
				quote = c
			case c == '=':
				attributes++
			}
		}
		if attributes > maxXMLAttributes {
			return true
		}
	}
	return false
}

// trackedBody records how far a request's body has been read.
type trackedBody struct {
	io.ReadCloser
	begun, ended bool
}

// Read implements io.Reader.
func (b *trackedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.begun, b.ended = true, b.ended || err != nil
	return n, err
}

// drainTime is how long the gateway keeps reading the body of a request that has failed.
const drainTime = time.Second

// drain reads what a client is still sending. Many clients look at the response only after they
// have sent everything, and would report a closed connection instead of the error.
func (q *Request) drain() {
	waits := !q.source.begun && q.r.Header.Get("Expect") != ""
	if waits || q.source.ended || q.r.ContentLength == 0 || q.r.Context().Err() != nil {
		return
	}
	if http.NewResponseController(q.w).SetReadDeadline(time.Now().Add(drainTime)) != nil {
		return
	}
	if _, err := io.Copy(io.Discard, q.source); err != nil {
		q.w.Header().Set("Connection", "close")
	}
}
