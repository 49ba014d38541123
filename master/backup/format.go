package backup

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// The versions of the file's layout. They differ only in how they store the state.
const (
	formatPlain      = 1
	formatCompressed = 2
)

// Header describes a backup.
type Header struct {
	Cluster  dfs.ClusterID
	Index    dfs.Index // of the state
	Time     time.Time // of the state, to the second; for a salvaged state, its last change
	Software string    // version that wrote the backup, one word
	// Uncompressed selects format 1, the only one that earlier releases read.
	Uncompressed bool
	// Encrypted reports that the header was read from an encrypted backup. Writers ignore it.
	Encrypted bool
}

const (
	magic     = "dfs backup\n"
	endLayout = "\nend %016x %08x\n" // bytes before it, and their CRC32C
	endBytes  = 1 + 3 + 1 + 16 + 1 + 8 + 1
	maxHeader = 4 << 10
)

// encode returns the header's text. Its last line is the CRC of the preceding lines.
func (h Header) encode() []byte {
	software := strings.Join(strings.Fields(h.Software), "-")
	format := formatCompressed
	if h.Uncompressed {
		format = formatPlain
	}
	b := fmt.Appendf(nil, magic+"format %d\ncluster %s\nindex %d\ntime %s\nsoftware %s\n",
		format, h.Cluster, h.Index, h.Time.UTC().Format(time.RFC3339), software)
	return fmt.Appendf(b, "crc %08x\n", dfs.CRC(b))
}

// parseHeader parses the header at the start of b. It checks the format version first, so that a
// newer format is not reported as corruption.
func parseHeader(b []byte) (h Header, err error) {
	bad := func(err error) (Header, error) {
		return Header{}, dfserr.Errorf(dfserr.ErrCorrupt, "its header is damaged (%v)", err)
	}
	if !bytes.HasPrefix(b, []byte(magic)) {
		return Header{}, dfserr.Errorf(dfserr.ErrFormat, "it is not a dfs master backup%s", formatHint(b))
	}
	var version int
	if _, err := fmt.Sscanf(string(b[len(magic):]), "format %d\n", &version); err != nil {
		return bad(err)
	}
	if version != formatPlain && version != formatCompressed {
		return Header{}, dfserr.Errorf(dfserr.ErrFormat,
			"it has format %d, but this version of dfs supports %d and %d (use the version that created it, or a later one)",
			version, formatPlain, formatCompressed)
	}
	h.Uncompressed = version == formatPlain
	text, _, _ := bytes.Cut(b, []byte("\ncrc "))
	for line := range strings.Lines(string(text) + "\n") {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		switch key {
		case "cluster":
			_, err = fmt.Sscanf(value, "%x", (*uint64)(&h.Cluster))
		case "index":
			_, err = fmt.Sscanf(value, "%d", &h.Index)
		case "time":
			h.Time, err = time.Parse(time.RFC3339, value)
		case "software":
			h.Software = value
		}
		if err != nil {
			return bad(err)
		}
	}
	if h.Cluster == 0 || h.Index == 0 || !bytes.HasPrefix(b, h.encode()) {
		return bad(fmt.Errorf("cluster %s, index %d", h.Cluster, h.Index))
	}
	return h, nil
}

// formatHint returns advice for an error message if b starts like an encrypted or compressed file.
func formatHint(b []byte) string {
	switch text := string(b); {
	case strings.HasPrefix(text, ageMagic), strings.HasPrefix(text, "-----BEGIN AGE ENCRYPTED FILE"):
		return "; another program has encrypted it: run 'age -d' on it first"
	case strings.HasPrefix(text, strings.TrimSpace(ageMagic)+"\r"):
		return "; it was transferred as text: copy it again in binary mode"
	}
	for mark, name := range map[string]string{"\x1f\x8b": "gzip", "\x28\xb5\x2f\xfd": "zstd", "\xfd7zXZ": "xz", "BZh": "bzip2"} {
		if strings.HasPrefix(string(b), mark) {
			return "; it is compressed with " + name + ": decompress it first"
		}
	}
	return ""
}

// total is a running byte count and CRC32C.
type total struct {
	bytes int64
	crc   uint32
}

func (t *total) add(p []byte) {
	t.bytes += int64(len(p))
	t.crc = dfs.UpdateCRC(t.crc, p)
}

// checksumWriter counts and checksums the bytes that it forwards to w.
type checksumWriter struct {
	w io.Writer
	total
}

func (s *checksumWriter) Write(p []byte) (int, error) {
	n, err := s.w.Write(p)
	s.add(p[:n])
	return n, err
}

// Write writes a backup. state writes the stream of package kv.
func Write(w io.Writer, h Header, state func(w io.Writer) error) error {
	s := &checksumWriter{w: w}
	if _, err := s.Write(h.encode()); err != nil {
		return err
	}
	if !h.Uncompressed {
		state = compressed(state)
	}
	if err := state(s); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, endLayout, s.bytes, s.crc)
	return err
}

// Checker is a Writer that verifies a backup as it streams in. The zero value is ready for use.
type Checker struct {
	head   []byte // the first bytes, at most maxHeader
	before total
	tail   []byte // the last bytes, at most endBytes: they may be the end mark
}

// Write consumes the next part of the backup. It never fails.
func (c *Checker) Write(p []byte) (int, error) {
	c.head = append(c.head, p[:min(len(p), maxHeader-len(c.head))]...)
	c.tail = append(c.tail, p...)
	if past := len(c.tail) - endBytes; past > 0 {
		c.before.add(c.tail[:past])
		c.tail = append(c.tail[:0], c.tail[past:]...)
	}
	return len(p), nil
}

// Close returns the header if the bytes written form a complete backup. Its errors are those of
// Open. Of an encrypted backup it checks only the header, so the caller must know that the writer
// has succeeded.
func (c *Checker) Close() (Header, error) {
	if rest, ok := bytes.CutPrefix(c.head, []byte(stanzaStart)); ok {
		return parseStanza(rest)
	}
	return c.closePlain()
}

func (c *Checker) closePlain() (Header, error) {
	if len(c.head) == 0 {
		return Header{}, dfserr.Errorf(dfserr.ErrCorrupt, "it is empty")
	}
	h, err := parseHeader(c.head)
	if err != nil {
		return Header{}, err
	}
	if string(c.tail) == fmt.Sprintf(endLayout, c.before.bytes, c.before.crc) {
		return h, nil
	}
	var end total
	if _, err := fmt.Sscanf(string(c.tail), endLayout, &end.bytes, &end.crc); err == nil && end.bytes == c.before.bytes {
		return Header{}, dfserr.Errorf(dfserr.ErrCorrupt, "its contents have changed since it was created")
	}
	return Header{}, dfserr.Errorf(dfserr.ErrCorrupt, "it is truncated or has trailing data: its length is %d bytes",
		c.before.bytes+int64(len(c.tail)))
}

// File is a backup that has been read completely and verified.
type File struct {
	Header
	r          io.ReaderAt
	begin, end int64 // of the state
}

// Open reads and verifies a backup of size bytes. Errors wrap ErrFormat for another kind of file or
// a newer format, and ErrCorrupt for a truncated or modified one. Their texts call the file "it". r
// must stay readable while the File is in use.
func Open(r io.ReaderAt, size int64) (*File, error) {
	var c Checker
	if _, err := io.CopyBuffer(&c, io.NewSectionReader(r, 0, size), make([]byte, min(size, 1<<20)+1)); err != nil {
		return nil, unreadable(err)
	}
	h, err := c.closePlain()
	if err != nil {
		return nil, err
	}
	return &File{Header: h, r: r, begin: int64(len(h.encode())), end: size - endBytes}, nil
}

// unreadable describes a failure to read or decrypt a backup.
func unreadable(err error) error {
	return dfserr.Errorf(dfserr.ErrCorrupt, "it is truncated, damaged or unreadable (%.200v)", err)
}

// State returns the stream of package kv, from its beginning.
func (f *File) State() io.Reader {
	stored := io.NewSectionReader(f.r, f.begin, f.end-f.begin)
	if f.Uncompressed {
		return stored
	}
	return &decompressor{stored: stored}
}
