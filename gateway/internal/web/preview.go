package web

import (
	"context"
	"errors"
	"io"
	"net/http"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/dfs"
	"dfs/internal/wording"
)

// previewBytes is how much of each end of a file its preview shows.
const previewBytes = 32 * dfs.KiB

// previewPage shows the beginning and the end of a text file.
type previewPage struct {
	Crumbs         []crumb
	File, Download string // URLs
	Size           int64
	Encoding       string // empty if the file is binary or empty
	Head, Tail     []piece
	Omitted        int64 // bytes between Head and Tail; 0 if Head is the whole file
	Command        string
}

func (q *request) preview(p string) {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	head, tail, size, err := readEnds(ctx, q.FS, p)
	if err != nil {
		q.fail(p, err)
		return
	}
	page := previewPage{
		Crumbs: q.crumbs("/files", p), File: q.link("/files", p), Download: q.link("/download", p), Size: size,
		Omitted: size - int64(len(head.bytes)+len(tail.bytes)), Command: "dfs cat " + wording.QuoteOperand(p),
	}
	enc := detectEncoding(head, tail)
	if page.Head = enc.display(head); page.Head != nil {
		page.Encoding, page.Tail = enc.name, enc.display(tail)
	}
	q.d.render(q.w, http.StatusOK, "preview", q.frame("files", "Preview of "+text(p), page))
}

// readEnds reads the first and the last previewBytes of a file. If they would cover it, head is the
// whole file.
func readEnds(ctx context.Context, tree *client.Client, p string) (head, tail excerpt, size int64, err error) {
	f, err := tree.Open(ctx, p)
	if err != nil {
		return head, tail, 0, err
	}
	defer closeQuietly(f)
	a, err := tree.Inodes().GetAttr(ctx, f.Inode())
	switch {
	case err != nil:
		return head, tail, 0, err
	case !a.Mode.IsRegular():
		return head, tail, 0, badRequest("Only regular files have a preview.")
	case a.Size <= 2*previewBytes:
		head = excerpt{bytes: make([]byte, a.Size)}
	default:
		head = excerpt{bytes: make([]byte, previewBytes), cutAtEnd: true}
		tail = excerpt{bytes: make([]byte, previewBytes), offInFile: a.Size - previewBytes}
	}
	for _, e := range []excerpt{head, tail} {
		if len(e.bytes) == 0 {
			continue
		}
		switch n, err := f.WithContext(ctx).ReadAt(e.bytes, e.offInFile); {
		case n == len(e.bytes):
		case errors.Is(err, io.EOF):
			return head, tail, 0, userError{http.StatusConflict, "The file was truncated while it was read. Reload the page."}
		default:
			return head, tail, 0, err
		}
	}
	return head, tail, a.Size, nil
}
