package payload

import (
	"bytes"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"dfs/gateway/internal/s3/s3err"
	"dfs/gateway/internal/s3/s3test"
	"dfs/gateway/internal/s3/signature"
	"dfs/internal/auth"
)

// sent is a signed request with its encoded body.
type sent struct {
	name   string
	header http.Header
	body   []byte
}

func newRequest() *http.Request {
	r, _ := http.NewRequest(http.MethodPut, "http://localhost/bucket/key", nil)
	return r
}

func testSigner() s3test.Signer {
	return s3test.Signer{ID: "id", Secret: "secret", At: time.Unix(1.8e9, 0)}
}

func checksumOf(a Algorithm, data []byte) string {
	h := a.New()
	h.Write(data)
	return Checksum{a, h.Sum(nil)}.String()
}

func plain(body string, headers ...string) sent {
	r := newRequest()
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Add(pair[0], pair[1])
	}
	testSigner().Sign(r)
	return sent{strings.Join(headers, " "), r.Header, []byte(body)}
}

// forms returns data in every form that protects it.
func forms(data []byte, chunkBytes int) []sent {
	all := []sent{plain(string(data), "x-amz-content-sha256", s3test.Hash(data)), plain(string(data), "Content-MD5", checksumOf(MD5, data))}
	chunked := func(signed bool, trailer string) {
		r := newRequest()
		body := testSigner().SignChunked(r, s3test.Chunked{Data: data, ChunkBytes: chunkBytes, Signed: signed, Trailer: trailer})
		all = append(all, sent{r.Header.Get("x-amz-content-sha256") + " " + trailer, r.Header, body})
	}
	chunked(true, "")
	chunked(true, CRC32C.Header()+":"+checksumOf(CRC32C, data))
	for _, a := range []Algorithm{CRC32, CRC32C, CRC64NVME, MD5, SHA1, SHA256, SHA512, XXHash64, XXHash3, XXHash128} {
		all = append(all, plain(string(data), a.Header(), checksumOf(a, data)))
		chunked(false, a.Header()+":"+checksumOf(a, data))
	}
	return all
}

// open returns the reader of the request with another body, which the request announces with the
// length of its own.
func (s sent) open(body io.Reader) (*Reader, error) {
	r := newRequest()
	r.Header, r.Body, r.ContentLength = s.header, io.NopCloser(body), int64(len(s.body))
	sig, err := signature.Parse(r, nil, "")
	if err != nil {
		return nil, err
	}
	return NewReader(r, Options{Form: sig.Payload, Chain: sig.Chain(auth.AWSSigningKey("secret", sig.Scope))})
}

func (s sent) decode(body []byte) ([]byte, error) {
	b, err := s.open(bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(b)
}

func codeOf(err error) s3err.Code {
	if e, ok := errors.AsType[*s3err.Error](err); ok {
		return e.Code
	}
	return ""
}

func TestCRCCheckValues(t *testing.T) {
	for a, want := range map[Algorithm]string{CRC32: "cbf43926", CRC32C: "e3069283", CRC64NVME: "ae8b14860a799888"} {
		if sum, _ := a.Decode(checksumOf(a, []byte("123456789"))); hex.EncodeToString(sum) != want {
			t.Errorf("%s is %x, want %s", a, sum, want)
		}
	}
}

func TestEveryFormRoundTrips(t *testing.T) {
	for _, size := range []int{0, 1, blockBytes, (maxBlocks+3)*blockBytes + 7} {
		data := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{}).Read(data)
		wantMD5 := md5.Sum(data)
		for _, s := range forms(data, 10_000) {
			b, err := s.open(iotest.DataErrReader(iotest.HalfReader(bytes.NewReader(s.body))))
			if err != nil {
				t.Fatalf("%s: %v", s.name, err)
			}
			got, err := io.ReadAll(b)
			if err != nil || !bytes.Equal(got, data) || b.Size() != int64(size) || !bytes.Equal(b.MD5(), wantMD5[:]) {
				t.Errorf("%s: %d of %d bytes with MD5 %x: %v", s.name, len(got), size, b.MD5(), err)
			}
			if c := b.Checksum(); c.Algorithm != "" && c.String() != checksumOf(c.Algorithm, data) {
				t.Errorf("%s: the checksum is %s", s.name, c)
			}
		}
	}
}

const sample = "the only copy of somebody's data"

// checkDamaged fails unless a damaged body gives the right data, or an error before its last byte.
func checkDamaged(t *testing.T, s sent, body []byte) error {
	got, err := s.decode(body)
	if err == nil && string(got) != sample || err != nil && (codeOf(err) == "" || len(got) >= len(sample)) {
		t.Fatalf("%s: %q gives %q, %v", s.name, body, got, err)
	}
	return err
}

func TestFlippedBitsAndWrongLengths(t *testing.T) {
	for _, s := range forms([]byte(sample), 20) {
		for i := range s.body {
			flipped := slices.Clone(s.body)
			flipped[i] ^= 1 << (i % 8)
			_ = checkDamaged(t, s, flipped) // The case of a hexadecimal digit does not matter.
			if checkDamaged(t, s, s.body[:i]) == nil {
				t.Fatalf("%s: %q is accepted", s.name, s.body[:i])
			}
		}
		if checkDamaged(t, s, append(slices.Clone(s.body), 'x')) == nil {
			t.Errorf("%s: a further byte is accepted", s.name)
		}
	}
}

func TestCodes(t *testing.T) {
	const crc, sum = "x-amz-checksum-crc32", "NhCmhg==" // of "hello"
	chunked := func(body, length string, more ...string) sent {
		return plain(body, append(more, "x-amz-content-sha256", unsignedWithTrailer, "x-amz-decoded-content-length", length)...)
	}
	trailed := func(trailer string) sent { return chunked("5\r\nhello\r\n0\r\n"+trailer, "5", "x-amz-trailer", crc) }
	for i, c := range []struct {
		sent
		want s3err.Code
	}{
		{trailed(crc + ":" + sum + "\n\r\n\r\n"), ""}, // as minio-go sends it
		{trailed("X-Amz-Checksum-CRC32: " + sum + "\r\n\r\n"), ""},
		{trailed("\r\n"), s3err.MalformedTrailer},
		{trailed(strings.Repeat(crc+":"+sum+"\r\n", 2) + "\r\n"), s3err.MalformedTrailer},
		{trailed(strings.Repeat("\r\n", maxFraming)), s3err.MalformedTrailer},
		{trailed(crc + ":AAAAAA==\r\n\r\n"), s3err.BadDigest},
		{trailed(crc + ":AAAA\r\n\r\n"), s3err.InvalidRequest},
		{chunked("5\r\nhello\r\n0\r\n"+crc+":"+sum+"\r\n\r\n", "5"), s3err.MalformedTrailer},
		{chunked("5\r\nhello\r\n0\r\n\r\n", "4"), s3err.IncompleteBody},
		{chunked("5\r\nhello\r\n0\r\n\r\n", "6"), s3err.IncompleteBody},
		{chunked("5\r\nhello\r\n0\r\n\r\n", "-5"), s3err.MissingContentLength},
		{chunked("ffffffffffffffff\r\nhello\r\n0\r\n\r\n", "5"), s3err.IncompleteBody},
		{chunked(strings.Repeat("0", maxFraming)+"5\r\nhello\r\n0\r\n\r\n", "5"), s3err.IncompleteBody},
		{plain("5\r\nhello\r\n0\r\n\r\n", "x-amz-decoded-content-length", "5"), s3err.InvalidRequest},
		{plain("hello", "x-amz-trailer", crc), s3err.InvalidRequest},
		{plain("hello", crc, sum, "x-amz-checksum-crc32c", sum), s3err.InvalidRequest},
		{plain("hello", "x-amz-sdk-checksum-algorithm", "CRC32"), s3err.InvalidRequest},
		{plain("hello", "x-amz-checksum-adler32", sum), s3err.InvalidRequest},
		{plain("hello", "Content-MD5", ""), s3err.InvalidDigest},
		{plain("hello", "x-amz-content-sha256", s3test.Hash(nil)), s3err.ContentSHA256Mismatch},
		{plain("hello", "x-amz-content-sha256", "abcd"), s3err.InvalidArgument},
	} {
		if got, err := c.decode(c.body); codeOf(err) != c.want || c.want == "" && string(got) != "hello" {
			t.Errorf("row %d: %q, %v, want %q", i, got, err, c.want)
		}
	}
}

func FuzzReader(f *testing.F) {
	all := forms([]byte(sample), 20)
	for i, s := range all {
		f.Add(uint8(i), s.body)
	}
	f.Fuzz(func(t *testing.T, form uint8, body []byte) { _ = checkDamaged(t, all[int(form)%len(all)], body) })
}
