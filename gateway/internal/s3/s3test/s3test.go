// Package s3test signs S3 requests for tests. It shares no code with the gateway's verifier.
package s3test

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Signer signs requests with Signature Version 4.
type Signer struct {
	ID, Secret string
	Region     string    // us-east-1 if empty
	At         time.Time // the current time if zero
}

const contentSHA256 = "X-Amz-Content-Sha256"

// Escape encodes a path as S3 clients do.
func Escape(path string) string {
	return strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(path))
}

func (s Signer) fixed() Signer {
	if s.At.IsZero() {
		s.At = time.Now()
	}
	return s
}

func (s Signer) date() string { return s.At.UTC().Format("20060102T150405Z") }

func (s Signer) scope() string {
	return s.date()[:8] + "/" + cmp.Or(s.Region, "us-east-1") + "/s3/aws4_request"
}

func (s Signer) sign(kind string, lines ...string) string {
	sum := []byte("AWS4" + s.Secret)
	for _, text := range append(strings.Split(s.scope(), "/"), strings.Join(append([]string{kind, s.date(), s.scope()}, lines...), "\n")) {
		mac := hmac.New(sha256.New, sum)
		mac.Write([]byte(text))
		sum = mac.Sum(nil)
	}
	return hex.EncodeToString(sum)
}

// Hash returns the SHA-256 of data in hexadecimal.
func Hash(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

func signedHeaders(r *http.Request) []string {
	names := []string{"host"}
	for name := range r.Header {
		names = append(names, strings.ToLower(name))
	}
	slices.Sort(names)
	return names
}

func (s Signer) signRequest(r *http.Request, payload string) string {
	lines := []string{r.Method, cmp.Or(Escape(r.URL.Path), "/"), strings.ReplaceAll(r.URL.Query().Encode(), "+", "%20")}
	for _, name := range signedHeaders(r) {
		value := strings.Join(r.Header.Values(name), ",")
		if name == "host" {
			value = cmp.Or(r.Host, r.URL.Host)
		}
		lines = append(lines, name+":"+strings.Join(strings.Fields(value), " "))
	}
	lines = append(lines, "", strings.Join(signedHeaders(r), ";"), payload)
	return s.sign("AWS4-HMAC-SHA256", Hash([]byte(strings.Join(lines, "\n"))))
}

// Sign signs a request and all of its headers, and returns the signature. The body is unsigned
// unless the request has x-amz-content-sha256.
func (s Signer) Sign(r *http.Request) string {
	s = s.fixed()
	r.Header.Del("Authorization")
	r.Header.Set("X-Amz-Date", s.date())
	r.Header.Set(contentSHA256, cmp.Or(r.Header.Get(contentSHA256), "UNSIGNED-PAYLOAD"))
	signature := s.signRequest(r, r.Header.Get(contentSHA256))
	r.Header.Set("Authorization",
		fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%s", s.ID, s.scope(), strings.Join(signedHeaders(r), ";"), signature))
	return signature
}

// Presign puts a signature into the request's URL.
func (s Signer) Presign(r *http.Request, life time.Duration) {
	s = s.fixed()
	query := r.URL.Query()
	query.Set("X-Amz-Algorithm", "AWS4-HMAC-SHA256")
	query.Set("X-Amz-Credential", s.ID+"/"+s.scope())
	query.Set("X-Amz-Date", s.date())
	query.Set("X-Amz-Expires", strconv.Itoa(int(life.Seconds())))
	query.Set("X-Amz-SignedHeaders", strings.Join(signedHeaders(r), ";"))
	r.URL.RawQuery = query.Encode()
	r.URL.RawQuery += "&X-Amz-Signature=" + s.signRequest(r, "UNSIGNED-PAYLOAD")
}

// Chunked describes a body in the aws-chunked encoding.
type Chunked struct {
	Data       []byte
	ChunkBytes int
	Signed     bool
	Trailer    string // name:value; may be empty
}

// SignChunked sets the headers for a chunked body, signs the request, and returns the encoded body.
func (s Signer) SignChunked(r *http.Request, c Chunked) []byte {
	s = s.fixed()
	form := "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
	if c.Signed {
		form = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
	}
	if name, _, ok := strings.Cut(c.Trailer, ":"); ok {
		r.Header.Set("X-Amz-Trailer", name)
		form = strings.TrimSuffix(form, "-TRAILER") + "-TRAILER"
	}
	r.Header.Set(contentSHA256, form)
	r.Header.Set("X-Amz-Decoded-Content-Length", strconv.Itoa(len(c.Data)))
	previous := s.Sign(r)
	var body bytes.Buffer
	for _, chunk := range append(slices.Collect(slices.Chunk(c.Data, c.ChunkBytes)), nil) {
		if fmt.Fprintf(&body, "%x", len(chunk)); c.Signed {
			previous = s.sign("AWS4-HMAC-SHA256-PAYLOAD", previous, Hash(nil), Hash(chunk))
			body.WriteString(";chunk-signature=" + previous)
		}
		if body.WriteString("\r\n"); chunk != nil {
			fmt.Fprintf(&body, "%s\r\n", chunk)
		}
	}
	if c.Trailer != "" {
		if body.WriteString(c.Trailer + "\r\n"); c.Signed {
			body.WriteString("x-amz-trailer-signature:" + s.sign("AWS4-HMAC-SHA256-TRAILER", previous, Hash([]byte(c.Trailer+"\n"))) + "\r\n")
		}
	}
	body.WriteString("\r\n")
	return body.Bytes()
}
