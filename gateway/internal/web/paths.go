package web

import (
	"net/http"
	"net/url"
	"strings"

	"dfs/internal/dfs"
)

// This file converts between cluster paths and URLs. Each name is one URL segment. Paths are never
// cleaned: a segment that is not a valid name is refused.

// checkName returns an error if name is not a valid file name.
func checkName(name string) error {
	switch {
	case name == "":
		return badRequest("The name is empty.")
	case name == "." || name == "..":
		return badRequest("“%s” cannot be the name of a file or directory.", name)
	case strings.ContainsAny(name, "/\x00"):
		return badRequest("A name cannot contain a slash or a NUL byte.")
	case len(name) > dfs.NameMax:
		return badRequest("The name is %d bytes long; the limit is %d.", len(name), dfs.NameMax)
	}
	return nil
}

// pathOf converts the escaped remainder of a URL to a cluster path.
func pathOf(escaped string) (string, error) {
	p := "/"
	for segment := range strings.FieldsFuncSeq(escaped, func(r rune) bool { return r == '/' }) {
		name, err := url.PathUnescape(segment)
		if err != nil {
			return "", badRequest("The URL is malformed.")
		}
		if err := checkName(name); err != nil {
			return "", err
		}
		p = child(p, name)
	}
	return p, nil
}

// atPath adapts a handler that takes a cluster path to a route.
func atPath(serve func(q *request, p string)) func(*request, string) {
	return func(q *request, rest string) {
		p, err := pathOf(rest)
		switch {
		case err != nil:
			q.refuse(q.explain(err))
		case within(p, q.Path):
			serve(q, p)
		case within(q.Path, p) && q.r.Method != http.MethodPost && strings.HasPrefix(q.r.URL.Path, "/files/"):
			q.redirect(q.link("/files", q.Path))
		default: // the master would refuse too, but with less explanation
			q.refuse(q.explain(q.errOutside()))
		}
	}
}

func (q *request) errOutside() error {
	return userError{http.StatusForbidden, "Your access is limited to " + text(q.Path) + "."}
}

func child(dir, name string) string { return strings.TrimSuffix(dir, "/") + "/" + name }

// within reports whether p is dir or lies below it.
func within(p, dir string) bool { return p == dir || strings.HasPrefix(p, child(dir, "")) }

// link returns the URL of a page about a path.
func (q *request) link(page, p string) string {
	names := strings.Split(p, "/")
	for i, name := range names {
		names[i] = url.PathEscape(name)
	}
	return q.Base.EscapedPath() + page + strings.Join(names, "/")
}

// crumb is a name with a link.
type crumb struct{ Name, Link string }

// crumbs returns the breadcrumbs from the root of the user's tree to a path.
func (q *request) crumbs(page, p string) []crumb {
	at := q.Path
	all := []crumb{{at, q.link(page, at)}}
	for name := range strings.FieldsFuncSeq(strings.TrimPrefix(p, at), func(r rune) bool { return r == '/' }) {
		at = child(at, name)
		all = append(all, crumb{name, q.link(page, at)})
	}
	all[len(all)-1].Link = ""
	return all
}
