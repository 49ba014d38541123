package web

import (
	"fmt"
	"math"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"

	"dfs/gateway/door"
)

// download answers with the bytes of a file. No browser takes them for a page.
func (q *request) download(p string) {
	ctx, cancel := door.Quick(q.r.Context())
	defer cancel()
	f, err := q.FS.Open(ctx, p)
	if err != nil {
		q.fail(p, err)
		return
	}
	defer release(f)
	a, written, err := q.FS.Inodes().GetAttrShared(ctx, f.Inode())
	if err == nil && !a.Mode.IsRegular() {
		err = badRequest("Only regular files can be downloaded.")
	}
	if err != nil {
		q.fail(p, err)
		return
	}
	h, version := q.w.Header(), ""
	if !written { // a writer changes bytes before it changes any of these
		version = fmt.Sprintf(`"%x-%x-%x"`, uint64(a.Inode), uint64(a.Version), a.Size)
	}
	status, off, n := http.StatusOK, int64(0), a.Size
	if same := q.r.Header.Get("If-Range"); same == "" || same == version {
		status, off, n = wanted(q.r.Header.Get("Range"), a.Size)
	}
	switch status {
	case http.StatusRequestedRangeNotSatisfiable:
		h.Set("Content-Range", fmt.Sprintf("bytes */%d", a.Size))
		q.refuse(status, "The range is beyond the end of the file.")
		return
	case http.StatusPartialContent:
		h.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", off, off+n-1, a.Size))
	}
	h.Set("Content-Type", "application/octet-stream")
	h.Set("Content-Disposition", attachment(path.Base(p)))
	h.Set("Cache-Control", "no-store")
	h.Set("Accept-Ranges", "bytes")
	if version != "" {
		h.Set("ETag", version)
	}
	if err := q.Send(q.w, q.r, status, f, off, n); err != nil {
		for _, name := range []string{"Content-Disposition", "Content-Range", "Accept-Ranges", "ETag"} {
			h.Del(name)
		}
		q.fail(p, err)
	}
}

// wanted returns the part of a file that a Range header asks for, and the status that goes with it.
// Several ranges, and what cannot be read, get the whole file (RFC 9110 §14.2).
func wanted(header string, size int64) (status int, off, n int64) {
	spec, inBytes := strings.CutPrefix(strings.ToLower(header), "bytes=")
	from, to, dash := strings.Cut(strings.TrimSpace(spec), "-")
	if !inBytes || !dash || from+to == "" || strings.Trim(from+to, "0123456789") != "" {
		return http.StatusOK, 0, size
	}
	first, _ := strconv.ParseInt(from, 10, 64) // too large a number gives the largest
	last, _ := strconv.ParseInt(to, 10, 64)
	switch {
	case from == "":
		first, last = max(0, size-last), math.MaxInt64
	case to == "":
		last = math.MaxInt64
	case last < first:
		return http.StatusOK, 0, size
	}
	if first >= size {
		return http.StatusRequestedRangeNotSatisfiable, 0, 0
	}
	return http.StatusPartialContent, first, min(last, size-1) - first + 1
}

// attachment returns the Content-Disposition for a name (RFC 6266). What cannot be shown of it
// becomes an underscore.
func attachment(name string) string {
	var shown strings.Builder
	for _, p := range pieces(name) {
		if p.Escaped {
			p.Text = "_"
		}
		shown.WriteString(p.Text)
	}
	ascii := strings.Map(func(r rune) rune {
		if r > '~' || strings.ContainsRune(`"\%`, r) {
			return '_'
		}
		return r
	}, shown.String())
	return `attachment; filename="` + ascii + `"; filename*=UTF-8''` + strings.ReplaceAll(url.QueryEscape(shown.String()), "+", "%20")
}
