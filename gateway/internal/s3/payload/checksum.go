package payload

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"hash"
	"hash/crc32"
	"hash/crc64"
	"net/http"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/zeebo/xxh3"

	"dfs/gateway/internal/s3/s3err"
)

// Algorithm is a checksum algorithm, as S3 spells it. The empty value means none.
type Algorithm string

// The supported algorithms.
const (
	CRC32     Algorithm = "CRC32"
	CRC32C    Algorithm = "CRC32C"
	CRC64NVME Algorithm = "CRC64NVME"
	MD5       Algorithm = "MD5"
	SHA1      Algorithm = "SHA1"
	SHA256    Algorithm = "SHA256"
	SHA512    Algorithm = "SHA512"
	XXHash64  Algorithm = "XXHASH64"
	XXHash3   Algorithm = "XXHASH3"
	XXHash128 Algorithm = "XXHASH128"
)

const checksumPrefix = "x-amz-checksum-"

// nvmeTable is for the polynomial of CRC-64/NVME, in reversed bit order.
var nvmeTable = func() *crc64.Table { return crc64.MakeTable(0x9a6c9329ac4bc9b5) }()

// ParseAlgorithm reads the name of an algorithm in any letter case. Errors are of type
// *s3err.Error.
func ParseAlgorithm(name string) (Algorithm, error) {
	switch a := Algorithm(strings.ToUpper(name)); a {
	case "", CRC32, CRC32C, CRC64NVME, MD5, SHA1, SHA256, SHA512, XXHash64, XXHash3, XXHash128:
		return a, nil
	}
	return "", s3err.New(s3err.InvalidRequest, "%.40q is not a checksum algorithm of S3, such as CRC32, CRC64NVME or SHA256.", name)
}

// New returns a hash for the algorithm, or nil if a is empty.
func (a Algorithm) New() hash.Hash {
	switch a {
	case CRC32:
		return crc32.NewIEEE()
	case CRC32C:
		return crc32.New(crc32.MakeTable(crc32.Castagnoli))
	case CRC64NVME:
		return crc64.New(nvmeTable)
	case MD5:
		return md5.New()
	case SHA1:
		return sha1.New()
	case SHA256:
		return sha256.New()
	case SHA512:
		return sha512.New()
	case XXHash64:
		return xxhash.New()
	case XXHash3:
		return xxh3.New()
	case XXHash128:
		return xxh3.New128()
	}
	return nil
}

// Header returns the name of the header that carries the algorithm's checksum, in lower case.
func (a Algorithm) Header() string { return checksumPrefix + strings.ToLower(string(a)) }

// Decode reads a checksum in base64. Errors are of type *s3err.Error.
func (a Algorithm) Decode(text string) ([]byte, error) {
	sum, err := base64.StdEncoding.DecodeString(text)
	if size := a.New().Size(); err != nil || len(sum) != size {
		return nil, s3err.New(s3err.InvalidRequest, "The value of %s must be %d bytes in base64.", a.Header(), size)
	}
	return sum, nil
}

// Checksum is a checksum of some bytes. The zero value means none.
type Checksum struct {
	Algorithm Algorithm
	Sum       []byte
}

// String returns the sum in base64, as headers and XML carry it.
func (c Checksum) String() string { return base64.StdEncoding.EncodeToString(c.Sum) }

// ChecksumHeader returns the algorithm and the undecoded value of a request's x-amz-checksum-*
// header, if it has one. Errors are of type *s3err.Error.
func ChecksumHeader(h http.Header) (found Algorithm, value string, _ error) {
	for name, values := range h {
		name, isChecksum := strings.CutPrefix(strings.ToLower(name), checksumPrefix)
		if !isChecksum || name == "" || name == "algorithm" || name == "type" || name == "mode" {
			continue
		}
		a, err := ParseAlgorithm(name)
		if err != nil {
			return "", "", err
		}
		if found != "" || len(values) != 1 {
			return "", "", errSeveralChecksums()
		}
		found, value = a, values[0]
	}
	return found, value, nil
}

func errSeveralChecksums() error {
	return s3err.New(s3err.InvalidRequest, "The request may have only one x-amz-checksum-* header or trailer.")
}

// announcedChecksum returns the checksum that a request gives for its body. Its Sum is nil if the
// value follows in the trailer.
func announcedChecksum(h http.Header) (c Checksum, err error) {
	var value string
	if c.Algorithm, value, err = ChecksumHeader(h); err != nil {
		return c, err
	}
	trailer := strings.ToLower(strings.Join(h.Values("X-Amz-Trailer"), ","))
	name, isChecksum := strings.CutPrefix(trailer, checksumPrefix)
	switch {
	case trailer != "" && (c.Algorithm != "" || strings.Contains(trailer, ",")):
		err = errSeveralChecksums()
	case trailer != "" && (!isChecksum || name == ""):
		err = s3err.New(s3err.InvalidRequest, "x-amz-trailer is %.100q, but only a checksum can be a trailer.", trailer)
	case trailer != "":
		c.Algorithm, err = ParseAlgorithm(name)
	case c.Algorithm != "":
		c.Sum, err = c.Algorithm.Decode(value)
	}
	if err != nil {
		return c, err
	}
	named, err := ParseAlgorithm(h.Get("X-Amz-Sdk-Checksum-Algorithm"))
	if named != "" && named != c.Algorithm {
		err = s3err.New(s3err.InvalidRequest, "x-amz-sdk-checksum-algorithm is %s, but the request has no header or trailer %s.", named, named.Header())
	}
	return c, err
}
