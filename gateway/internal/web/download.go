package web

import (
	"net/url"
	"path"
	"strings"

	"dfs/gateway/internal/frontend"
)

// download sends the bytes of a file as an attachment, so that no browser renders them as a page.
func (q *request) download(p string) {
	headers, err := frontend.ParseHeaders(q.r, frontend.FileReads)
	if err != nil {
		q.fail(p, err)
		return
	}
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	f, err := q.FS.Open(ctx, p)
	if err != nil {
		q.fail(p, err)
		return
	}
	defer closeQuietly(f)
	content, a, err := q.Describe(ctx, f)
	if err == nil && !a.Mode.IsRegular() {
		err = badRequest("Only regular files can be downloaded.")
	}
	if err == nil {
		content.Disposition = attachment(path.Base(p))
		err = q.ServeFile(q.w, q.r, headers, content)
	}
	if err != nil {
		q.fail(p, err)
	}
}

// attachment returns the Content-Disposition for a name (RFC 6266). Unprintable characters become
// underscores.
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
