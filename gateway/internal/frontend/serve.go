package frontend

import (
	"context"
	"fmt"
	"maps"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"dfs/client"
)

// Content is the part of an open file that a URL stands for. Byte ranges count from its start.
type Content struct {
	File       *client.File
	Off, Size  int64 // in bytes
	Validators Validators
	// Disposition is the value of Content-Disposition.
	Disposition string

	attr client.Attr
}

// Describe returns a whole open file as Content, and its attributes.
func (p *Principal) Describe(ctx context.Context, f *client.File) (Content, *client.Attr, error) {
	a, otherWriters, err := p.FS.Inodes().GetAttrShared(ctx, f.Inode())
	c := Content{File: f, Size: a.Size, Validators: ValidatorsOf(&a), Disposition: "attachment", attr: a}
	c.Validators.Weak = otherWriters
	return c, &a, err
}

// ServeFile answers a GET or HEAD with content from Describe, honouring the FileReads headers in h.
// If it returns an error, it has sent nothing and the caller must answer. If a read or the Check
// fails later, it aborts the connection by a panic with http.ErrAbortHandler, so that the client
// cannot mistake a partial or mixed body for a complete one.
func (p *Principal) ServeFile(w http.ResponseWriter, r *http.Request, h Headers, c Content) error {
	current, err := h.Conditions.evaluate(&c.Validators)
	if err != nil {
		return err
	}
	header := c.Validators.header()
	if current {
		maps.Copy(w.Header(), header)
		w.WriteHeader(http.StatusNotModified)
		return nil
	}
	status, off, n := http.StatusOK, int64(0), c.Size
	// A date in If-Range never matches: the file may have changed twice within that second (RFC
	// 9110 §13.1.5).
	if h.byteRange != "" && (h.ifRange == "" || h.ifRange != "*" && c.Validators.matches(h.ifRange)) {
		if off, n, err = parseRange(h.byteRange, c.Size); err != nil {
			w.Header().Set("Content-Range", fmt.Sprintf("bytes */%d", c.Size))
			return err
		}
		if n > 0 { // Content-Range cannot describe the last bytes of an empty file.
			status = http.StatusPartialContent
			header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", off, off+n-1, c.Size))
		}
	}
	header.Set("Accept-Ranges", "bytes")
	header.Set("Content-Type", "application/octet-stream")
	header.Set("Content-Disposition", c.Disposition)
	header.Set("Content-Length", strconv.FormatInt(n, 10))
	begun := false
	begin := func() {
		begun = true
		maps.Copy(w.Header(), header)
		w.WriteHeader(status)
	}
	if r.Method == http.MethodHead || n == 0 {
		begin()
		return nil
	}
	check := Check{FS: p.FS, File: c.File, Off: c.Off + off, N: n, Attr: &c.attr, Writing: c.attr.BeingWritten, MayGrow: true}
	err = p.Read(r.Context(), w, c.File, c.Off+off, n, func(piece []byte) error {
		if err := check.Pass(r.Context(), piece); err != nil {
			return err
		}
		if !begun {
			// Hadoop's positioned read takes one TLS record and hangs up. Beside the headers, that
			// record would have less than 4 KiB of the file.
			if begin(); n > relayBytes {
				_ = http.NewResponseController(w).Flush() // Write reports a failure.
			}
		}
		_, err := w.Write(piece)
		return err
	})
	if err != nil && begun {
		panic(http.ErrAbortHandler)
	}
	return err
}

// header returns the validators as the headers of a response.
func (v *Validators) header() http.Header {
	h, tag, modified := http.Header{}, v.ETag, v.Modified
	if v.Weak { // This tag must not match after the writer has closed the file either.
		tag = "W/" + strings.TrimSuffix(tag, `"`) + `-open"`
	}
	if now := time.Now(); modified.After(now) { // A date in the future would hide later changes.
		modified = now
	}
	h.Set("ETag", tag)
	h.Set("Last-Modified", modified.UTC().Format(http.TimeFormat))
	return h
}

// parseRange returns the bytes that a Range header selects (RFC 9110 §14.1.2). It refuses ranges
// that it does not support. HTTP would allow ignoring them, but a client might then mistake the
// whole file for the range.
func parseRange(header string, size int64) (off, n int64, _ error) {
	spec, inBytes := strings.CutPrefix(strings.ToLower(header), "bytes=")
	from, to, dash := strings.Cut(strings.TrimSpace(spec), "-")
	if !inBytes || !dash || from+to == "" || strings.Trim(from+to, "0123456789") != "" {
		return 0, 0, fmt.Errorf("%w: Range must be a single range of bytes, such as bytes=0-99", ErrRange)
	}
	first, _ := strconv.ParseInt(from, 10, 64) // ParseInt saturates on overflow.
	last, _ := strconv.ParseInt(to, 10, 64)
	switch {
	case from == "" && last > 0:
		return size - min(last, size), min(last, size), nil
	case to == "":
		last = math.MaxInt64
	}
	if from == "" || last < first || first >= size {
		return 0, 0, fmt.Errorf("%w: Range selects none of the %d bytes", ErrRange, size)
	}
	return first, min(last, size-1) - first + 1, nil
}
