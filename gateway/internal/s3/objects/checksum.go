package objects

import (
	"encoding/base64"
	"fmt"
	"strings"

	"dfs/gateway/internal/s3/payload"
)

// The types of checksums.
const (
	FullObject = "FULL_OBJECT" // the checksum of the object's bytes
	Composite  = "COMPOSITE"   // the checksum of its parts' checksums
)

// Checksum is the checksum of an object or a part. The zero value means none.
type Checksum struct {
	Algorithm payload.Algorithm
	// Value is in base64. A composite checksum ends with a dash and the number of parts.
	Value string
}

// NewChecksum encodes a sum.
func NewChecksum(algorithm payload.Algorithm, sum []byte) Checksum {
	return Checksum{algorithm, base64.StdEncoding.EncodeToString(sum)}
}

// Type returns FullObject or Composite, or "" if there is no checksum.
func (c Checksum) Type() string {
	switch {
	case c.Value == "":
		return ""
	case strings.Contains(c.Value, "-"):
		return Composite
	}
	return FullObject
}

// compositeChecksum returns the checksum of the parts' checksums.
func compositeChecksum(algorithm payload.Algorithm, parts []Part) Checksum {
	h := algorithm.New()
	if h == nil {
		return Checksum{}
	}
	for _, p := range parts {
		sum, err := algorithm.Decode(p.Checksum.Value)
		if err != nil {
			return Checksum{}
		}
		h.Write(sum)
	}
	c := NewChecksum(algorithm, h.Sum(nil))
	c.Value += fmt.Sprintf("-%d", len(parts))
	return c
}

// fullChecksum returns the CRC of the parts' bytes, or no checksum unless all parts have a CRC of
// the same kind.
func fullChecksum(parts []Part) Checksum {
	algorithm := parts[0].Checksum.Algorithm
	field, ok := crcFieldOf(algorithm)
	if !ok {
		return Checksum{}
	}
	// A CRC that starts and ends by inverting all bits has crc(a+b) = crc(a) * x^bits(b) + crc(b).
	var crc, shift uint64
	for i, p := range parts {
		sum, err := algorithm.Decode(p.Checksum.Value)
		if err != nil || p.Checksum.Algorithm != algorithm {
			return Checksum{}
		}
		if i == 0 || p.Size != parts[i-1].Size {
			shift = field.power(8 * uint64(p.Size))
		}
		crc = field.multiply(crc, shift)
		for k, b := range sum {
			crc ^= uint64(b) << (8 * (len(sum) - 1 - k))
		}
	}
	sum := make([]byte, field.bits/8)
	for k := range sum {
		sum[k] = byte(crc >> (8 * (len(sum) - 1 - k)))
	}
	return NewChecksum(algorithm, sum)
}

// crcField is the arithmetic of polynomials over GF(2) modulo that of a CRC. The highest of the
// bits is the coefficient of x^0, as in package hash/crc32.
type crcField struct {
	bits       int
	polynomial uint64
}

func crcFieldOf(algorithm payload.Algorithm) (_ crcField, ok bool) {
	switch algorithm {
	case payload.CRC32:
		return crcField{32, 0xedb88320}, true
	case payload.CRC32C:
		return crcField{32, 0x82f63b78}, true
	case payload.CRC64NVME:
		return crcField{64, 0x9a6c9329ac4bc9b5}, true
	}
	return crcField{}, false
}

func (f crcField) multiply(a, b uint64) (product uint64) {
	for bit := uint64(1) << (f.bits - 1); bit != 0; bit >>= 1 {
		if a&bit != 0 {
			product ^= b
		}
		b = b>>1 ^ (b&1)*f.polynomial
	}
	return product
}

// power returns x^n.
func (f crcField) power(n uint64) uint64 {
	result := uint64(1) << (f.bits - 1)
	for square := result >> 1; n > 0; n, square = n>>1, f.multiply(square, square) {
		if n&1 != 0 {
			result = f.multiply(result, square)
		}
	}
	return result
}

// ChecksumType returns the type of an upload's checksum: the requested one, or else the algorithm's
// default. ok is false if the algorithm cannot have that type.
func ChecksumType(algorithm payload.Algorithm, requested string) (_ string, ok bool) {
	_, isCRC := crcFieldOf(algorithm)
	switch {
	case algorithm == "":
		return "", requested == ""
	case algorithm == payload.CRC64NVME:
		return FullObject, requested != Composite
	case requested == FullObject:
		return FullObject, isCRC
	}
	return Composite, true
}
