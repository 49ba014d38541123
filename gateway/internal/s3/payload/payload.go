// Package payload decodes and verifies the body of an S3 request. It is part of the gateway's
// implementation.
//
// A body has one of five forms: hashed, unsigned, or in the aws-chunked encoding, which is unsigned
// with a trailer, or signed with or without one. A Reader passes bytes on before it has verified
// them, so its user must not publish them until Read has returned io.EOF.
//
// MD5 is about as slow as the network, so a Reader computes it in short-lived goroutines while its
// user writes the bytes.
package payload

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"net/http"
	"strconv"
	"strings"

	"dfs/gateway/internal/s3/s3err"
	"dfs/gateway/internal/s3/signature"
)

// The values of x-amz-content-sha256 for the aws-chunked encoding.
const (
	unsignedWithTrailer = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
	signedChunks        = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
	signedWithTrailer   = signedChunks + "-TRAILER"
)

// Options says how to read a body.
type Options struct {
	// Form is the signed value of x-amz-content-sha256.
	Form string
	// Chain verifies signed chunks. If it is nil, they are refused.
	Chain *signature.Chain
	// Default is the checksum to compute if the request gives none. It may be empty.
	Default Algorithm
	// ForeignChecksum means that the x-amz-checksum-* headers do not describe the body.
	ForeignChecksum bool
}

// Reader returns the decoded bytes of a body, and never more than Size. It withholds the last bytes
// until it has verified the whole body, so reading exactly Size bytes verifies a body that is not
// empty. Its errors are of type *s3err.Error, or those of the connection. It is not safe for
// concurrent use.
type Reader struct {
	source io.Reader
	chunks *chunkReader // nil unless source is one
	size   int64
	read   int64
	err    error

	md5      *backgroundHash
	sha256   hash.Hash // nil unless the form is a hash
	checksum hash.Hash // nil without an algorithm

	wantMD5, wantSHA256 []byte
	announced           Checksum
	computed            Checksum
	md5Sum              []byte
}

// NewReader checks a request's headers and returns the reader of its body. It reads nothing yet, so
// the client is not told to continue. Errors are of type *s3err.Error.
func NewReader(r *http.Request, o Options) (_ *Reader, err error) {
	b := &Reader{source: r.Body, size: r.ContentLength, md5: &backgroundHash{hash: md5.New()}}
	if texts := r.Header.Values("Content-Md5"); texts != nil {
		if b.wantMD5, err = base64.StdEncoding.DecodeString(strings.Join(texts, ",")); err != nil || len(b.wantMD5) != md5.Size {
			return nil, s3err.New(s3err.InvalidDigest, "Content-MD5 must be 16 bytes in base64.")
		}
	}
	if !o.ForeignChecksum {
		if b.announced, err = announcedChecksum(r.Header); err != nil {
			return nil, err
		}
	}
	b.computed.Algorithm = cmp.Or(b.announced.Algorithm, o.Default)
	b.checksum = b.computed.Algorithm.New()
	if err := b.setForm(r, o); err != nil {
		return nil, err
	}
	return b, nil
}

// CheckForm returns an *s3err.Error unless form is a supported value of x-amz-content-sha256.
func CheckForm(form string) error {
	switch sum, err := hex.DecodeString(form); {
	case form == signature.UnsignedPayload, IsChunked(form), err == nil && len(sum) == sha256.Size:
		return nil
	case strings.HasPrefix(form, "STREAMING-AWS4-ECDSA"):
		return s3err.New(s3err.NotImplemented, "dfs does not implement Signature Version 4A.")
	}
	return s3err.New(s3err.InvalidArgument, "x-amz-content-sha256 must be a SHA-256 in hexadecimal, UNSIGNED-PAYLOAD, or one of the STREAMING forms.")
}

// IsChunked reports whether a value of x-amz-content-sha256 stands for the aws-chunked encoding.
func IsChunked(form string) bool {
	return form == unsignedWithTrailer || form == signedChunks || form == signedWithTrailer
}

func (b *Reader) setForm(r *http.Request, o Options) error {
	if err := CheckForm(o.Form); err != nil {
		return err
	}
	var trailer Algorithm
	if b.announced.Sum == nil {
		trailer = b.announced.Algorithm
	}
	if trailer != "" && o.Form != unsignedWithTrailer && o.Form != signedWithTrailer {
		return s3err.New(s3err.InvalidRequest, "The request announces a trailer, but x-amz-content-sha256 names a form without one.")
	}
	const decodedLength = "X-Amz-Decoded-Content-Length"
	if !IsChunked(o.Form) {
		// Storing such a body would put the chunk headers into the file.
		if text := r.Header.Get(decodedLength); text != "" && text != strconv.FormatInt(b.size, 10) {
			return s3err.New(s3err.InvalidRequest, "The request has x-amz-decoded-content-length, but x-amz-content-sha256 is not a STREAMING form.")
		}
		if o.Form != signature.UnsignedPayload {
			b.wantSHA256, _ = hex.DecodeString(o.Form) // CheckForm has accepted it.
			b.sha256 = sha256.New()
		}
		return nil
	}
	size, err := strconv.ParseUint(r.Header.Get(decodedLength), 10, 63)
	switch {
	case err != nil:
		return s3err.New(s3err.MissingContentLength, "A body in the aws-chunked encoding needs its length in x-amz-decoded-content-length.")
	case o.Form == unsignedWithTrailer:
		o.Chain = nil
	case o.Chain == nil:
		return s3err.New(s3err.InvalidRequest, "Signed chunks need Signature Version 4.")
	}
	b.chunks = newChunkReader(r.Body, o.Chain, trailer)
	b.source, b.size = b.chunks, int64(size)
	return nil
}

// Size returns the length of the decoded body in bytes, or -1 if the request does not state it.
func (b *Reader) Size() int64 { return b.size }

// Announced returns the algorithm of the checksum that the request gives, if any.
func (b *Reader) Announced() Algorithm { return b.announced.Algorithm }

// MD5 returns the body's MD5. It is nil until the whole body is verified.
func (b *Reader) MD5() []byte { return b.md5Sum }

// Checksum returns the body's checksum with the announced or the default algorithm. Its Sum is nil
// until the whole body is verified.
func (b *Reader) Checksum() Checksum { return b.computed }

// Read implements io.Reader.
func (b *Reader) Read(p []byte) (n int, err error) {
	if b.err != nil {
		return 0, b.err
	}
	if b.size >= 0 {
		p = p[:min(int64(len(p)), b.size-b.read)]
	}
	if len(p) > 0 {
		n, err = b.source.Read(p)
	}
	b.read += int64(n)
	b.md5.write(p[:n])
	for _, h := range []hash.Hash{b.sha256, b.checksum} {
		if h != nil {
			h.Write(p[:n])
		}
	}
	if err == nil && b.read == b.size {
		err = b.expectEnd()
	}
	switch {
	case err == nil:
		return n, nil
	case err == io.EOF && b.read >= b.size:
		err = cmp.Or(b.verify(), io.EOF)
	case err == io.EOF, errors.Is(err, io.ErrUnexpectedEOF):
		err = s3err.New(s3err.IncompleteBody, "The body ends after %d bytes of data, before its announced end.", b.read)
	}
	if b.err = err; err != io.EOF {
		n = 0
	}
	return n, err
}

// expectEnd returns io.EOF if the source has no further bytes.
func (b *Reader) expectEnd() error {
	if _, err := io.ReadFull(b.source, make([]byte, 1)); err != nil {
		return err
	}
	return s3err.New(s3err.IncompleteBody, "The body is longer than its announced %d bytes.", b.size)
}

func (b *Reader) verify() error {
	if b.sha256 != nil && !bytes.Equal(b.sha256.Sum(nil), b.wantSHA256) {
		return s3err.New(s3err.ContentSHA256Mismatch, "The body's SHA-256 is %x, which differs from x-amz-content-sha256.", b.sha256.Sum(nil))
	}
	md5Sum := b.md5.sum()
	if b.wantMD5 != nil && !bytes.Equal(md5Sum, b.wantMD5) {
		return s3err.New(s3err.BadDigest, "The body's MD5 is %s, which differs from Content-MD5.", base64.StdEncoding.EncodeToString(md5Sum))
	}
	computed, want := b.computed, b.announced.Sum
	if b.checksum != nil {
		computed.Sum = b.checksum.Sum(nil)
	}
	if want == nil && b.chunks != nil {
		want = b.chunks.trailerSum
	}
	if b.announced.Algorithm != "" && !bytes.Equal(computed.Sum, want) {
		return s3err.New(s3err.BadDigest, "The body's %s is %s, which differs from %s.", computed.Algorithm, computed, computed.Algorithm.Header())
	}
	b.md5Sum, b.computed = md5Sum, computed
	return nil
}
