package payload

import (
	"bufio"
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"strconv"
	"strings"

	"dfs/gateway/internal/s3/s3err"
	"dfs/gateway/internal/s3/signature"
)

// maxFraming bounds a chunk's header, and the trailer.
const maxFraming = 1024

// chunkReader decodes the aws-chunked encoding:
//
//	SIZE[;chunk-signature=HEX] CRLF DATA CRLF     repeated
//	0[;chunk-signature=HEX] CRLF
//	[x-amz-checksum-NAME:BASE64 CRLF] [x-amz-trailer-signature:HEX CRLF] CRLF
//
// It holds no chunk in memory. It returns io.EOF only after a complete and valid end.
type chunkReader struct {
	in      *bufio.Reader
	chain   *signature.Chain // nil if the chunks are unsigned
	trailer Algorithm        // of the announced trailer, if any

	left       int64 // bytes of the current chunk
	inChunk    bool
	signature  string    // of the current chunk
	sum        hash.Hash // of the current chunk, if it is signed
	trailerSum []byte
}

func newChunkReader(body io.Reader, chain *signature.Chain, trailer Algorithm) *chunkReader {
	return &chunkReader{in: bufio.NewReaderSize(body, maxFraming), chain: chain, trailer: trailer, sum: sha256.New()}
}

// Read implements io.Reader. It must not be called again after an error.
func (c *chunkReader) Read(p []byte) (int, error) {
	if c.left == 0 {
		if err := c.nextChunk(); err != nil {
			return 0, err
		}
	}
	n, err := c.in.Read(p[:min(int64(len(p)), c.left)])
	if c.left -= int64(n); c.chain != nil {
		c.sum.Write(p[:n])
	}
	return n, unexpected(err)
}

func unexpected(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

func errFraming(what string) error {
	return s3err.New(s3err.IncompleteBody, "The body is not in the aws-chunked encoding: %s.", what)
}

// nextChunk ends the current chunk and begins the next. After the last, it reads the trailer.
func (c *chunkReader) nextChunk() error {
	if c.inChunk {
		if rest, err := c.line(); err != nil {
			return err
		} else if rest != "" {
			return errFraming("a chunk is longer than its header says")
		}
		if err := c.verifyChunk(); err != nil {
			return err
		}
	}
	header, err := c.line()
	if err != nil {
		return err
	}
	digits, signed, isSigned := strings.Cut(header, ";chunk-signature=")
	size, err := strconv.ParseUint(digits, 16, 63)
	if err != nil || isSigned != (c.chain != nil) || isSigned && len(signed) != 2*sha256.Size {
		return errFraming("a chunk's header is malformed")
	}
	c.left, c.signature, c.inChunk = int64(size), signed, true
	if size > 0 {
		return nil
	}
	if err := c.verifyChunk(); err != nil {
		return err
	}
	if err := c.readTrailer(); err != nil {
		return err
	}
	return io.EOF
}

func (c *chunkReader) line() (string, error) {
	raw, err := c.in.ReadSlice('\n')
	if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
		return "", unexpected(err)
	}
	line, ended := strings.CutSuffix(string(raw), "\r\n")
	if !ended {
		return "", errFraming("a line does not end with CR LF where it should")
	}
	return line, nil
}

func (c *chunkReader) verifyChunk() error {
	defer c.sum.Reset()
	if c.chain != nil && !c.chain.Chunk(c.sum.Sum(nil), c.signature) {
		return s3err.New(s3err.SignatureDoesNotMatch, "A chunk of the body does not match its signature.")
	}
	return nil
}

// readTrailer reads the rest of the body. It skips empty lines, because minio-go ends a trailer's
// line with LF CR LF.
func (c *chunkReader) readTrailer() error {
	rest, err := io.ReadAll(io.LimitReader(c.in, maxFraming+1))
	switch {
	case err != nil:
		return err
	case len(rest) > maxFraming:
		return s3err.New(s3err.MalformedTrailer, "The trailer is longer than %d bytes.", maxFraming)
	case !strings.HasSuffix("\n"+string(rest), "\n\r\n"):
		return io.ErrUnexpectedEOF
	}
	fields := map[string]string{}
	for _, line := range strings.FieldsFunc(string(rest), func(c rune) bool { return c == '\r' || c == '\n' }) {
		name, value, _ := strings.Cut(line, ":")
		name = strings.ToLower(name)
		expected := c.trailer != "" && (name == c.trailer.Header() || name == trailerSignature && c.chain != nil)
		if _, repeated := fields[name]; repeated || !expected {
			return s3err.New(s3err.MalformedTrailer, "The trailer has a field that is repeated, or that x-amz-trailer does not announce.")
		}
		fields[name] = strings.TrimSpace(value)
	}
	if c.trailer == "" {
		return nil
	}
	return c.acceptTrailer(fields)
}

const trailerSignature = "x-amz-trailer-signature"

func (c *chunkReader) acceptTrailer(fields map[string]string) (err error) {
	name := c.trailer.Header()
	value, present := fields[name]
	if !present {
		return s3err.New(s3err.MalformedTrailer, "The body lacks the announced trailer %s.", name)
	}
	if c.trailerSum, err = c.trailer.Decode(value); err != nil || c.chain == nil {
		return err
	}
	signed, present := fields[trailerSignature]
	if !present {
		return s3err.New(s3err.MalformedTrailer, "The trailer lacks its signature.")
	}
	if sum := sha256.Sum256([]byte(name + ":" + value + "\n")); !c.chain.Trailer(sum[:], signed) {
		return s3err.New(s3err.SignatureDoesNotMatch, "The trailer does not match its signature.")
	}
	return nil
}
