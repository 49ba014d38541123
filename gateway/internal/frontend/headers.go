package frontend

import (
	"fmt"
	"net/http"
	"strings"
)

// Features is the set of the kinds of headers that an operation supports.
type Features uint

// The kinds of headers. No operation supports Content-Range or Content-Encoding in a request.
const (
	Preconditions Features = 1 << iota
	Ranges
	Digests

	// FileReads is what Principal.ServeFile supports.
	FileReads = Preconditions | Ranges
)

// Headers holds the headers of a request that change its meaning.
type Headers struct {
	Conditions Conditions
	// Given lists the names of the headers that the request contains.
	Given []string

	byteRange, ifRange string
	digests            []digest
}

// ParseHeaders reads the headers that change the meaning of a request. Every route calls it with
// the features that it supports, so that no route ignores such a header. It returns ErrHeader for a
// malformed or unsupported header, and ErrEncoding for an encoded body.
func ParseHeaders(r *http.Request, supported Features) (h Headers, err error) {
	if coding := joined(r.Header, "Content-Encoding"); coding != "" && !strings.EqualFold(coding, "identity") {
		return h, ErrEncoding
	}
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	for _, known := range []struct {
		name    string
		feature Features
	}{
		{"If-Match", Preconditions},
		{"If-None-Match", Preconditions},
		{"If-Unmodified-Since", Preconditions},
		{"If-Modified-Since", Preconditions},
		{"Range", Ranges},
		{"If-Range", Ranges},
		{"Content-Range", 0},
		{"Content-MD5", Digests},
		{"Content-Digest", Digests},
		{"Repr-Digest", Digests},
		{"Digest", Digests},
	} {
		name := known.name
		if _, announced := r.Trailer[http.CanonicalHeaderKey(name)]; announced {
			return h, fmt.Errorf("%w: send %s as a header, not as a trailer", ErrHeader, name)
		}
		if r.Header.Values(name) == nil {
			continue
		}
		value := joined(r.Header, name)
		revalidates := name == "If-Modified-Since" || name == "If-None-Match" && value != "*"
		switch {
		case supported&known.feature == 0 && reads && revalidates:
			continue // A response without validators is never current, so the full one is correct.
		case supported&known.feature == 0, name == "If-Modified-Since" && !reads:
			return h, fmt.Errorf("%w: this operation does not support %s", ErrHeader, name)
		case value == "":
			return h, fmt.Errorf("%w: %s is empty", ErrHeader, name)
		case name == "Range":
			h.byteRange = value
		case name == "If-Range":
			h.ifRange = value
		case known.feature == Preconditions:
			err = h.Conditions.parse(name, value)
		default:
			err = h.parseDigests(name, value)
		}
		if err != nil {
			return h, fmt.Errorf("%w: %s %v", ErrHeader, name, err)
		}
		h.Given = append(h.Given, name)
	}
	return h, nil
}

// joined returns all lines of a header as one list.
func joined(h http.Header, name string) string { return strings.Join(h.Values(name), ",") }
