package frontend

import (
	"bytes"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"errors"
	"fmt"
	"hash"
	"io"
	"strings"
)

// digest is a checksum that a request states for its body.
type digest struct {
	header, algorithm string
	want              []byte
}

// newHash returns nil for an algorithm that the gateway does not know.
func newHash(algorithm string) hash.Hash {
	switch algorithm {
	case "md5":
		return md5.New()
	case "sha":
		return sha1.New()
	case "sha-256":
		return sha256.New()
	case "sha-512":
		return sha512.New()
	}
	return nil
}

// parseDigests reads Content-MD5 (RFC 1864), Digest (RFC 3230), or Content-Digest and Repr-Digest
// (RFC 9530). A list may offer unknown algorithms, provided that it has one known algorithm.
func (h *Headers) parseDigests(name, value string) error {
	before := len(h.digests)
	for item := range strings.SplitSeq(value, ",") {
		algorithm, encoded := "md5", strings.TrimSpace(item)
		if name != "Content-MD5" {
			algorithm, encoded, _ = strings.Cut(encoded, "=")
			algorithm, encoded = strings.ToLower(algorithm), strings.Trim(encoded, ":")
		}
		sum := newHash(algorithm)
		if sum == nil {
			continue
		}
		want, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(encoded, "="))
		if err != nil || len(want) != sum.Size() {
			return fmt.Errorf("must have %d bytes in Base64 for %s", sum.Size(), algorithm)
		}
		h.digests = append(h.digests, digest{name, algorithm, want})
	}
	if len(h.digests) == before {
		return errors.New("must use one of the algorithms md5, sha, sha-256 or sha-512")
	}
	return nil
}

// Verified returns a reader of body that ends with ErrDigest in place of io.EOF unless the body
// matches every digest in the headers. The caller must not publish what it reads before io.EOF.
func (h *Headers) Verified(body io.Reader) io.Reader {
	if len(h.digests) == 0 {
		return body
	}
	v := &verifier{body: body, digests: h.digests, sums: map[string]hash.Hash{}}
	for _, d := range h.digests {
		v.sums[d.algorithm] = newHash(d.algorithm)
	}
	return v
}

type verifier struct {
	body    io.Reader
	digests []digest
	sums    map[string]hash.Hash // by algorithm
}

// Read implements io.Reader.
func (v *verifier) Read(p []byte) (int, error) {
	n, err := v.body.Read(p)
	for _, sum := range v.sums {
		sum.Write(p[:n])
	}
	if err != io.EOF {
		return n, err
	}
	for _, d := range v.digests {
		if got := v.sums[d.algorithm].Sum(nil); !bytes.Equal(got, d.want) {
			return n, fmt.Errorf("%w in %s: the %s of the bytes received is %s", ErrDigest, d.header, d.algorithm, base64.StdEncoding.EncodeToString(got))
		}
	}
	return n, io.EOF
}
