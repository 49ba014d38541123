package web

import (
	"bytes"
	"cmp"
	"embed"
	"errors"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/dfserr"
	"dfs/internal/onclient/health"
	"dfs/internal/wording"
)

//go:embed pages
var pageFiles embed.FS

// parsePages returns the templates by name. Each includes frame.html and parts.html.
func parsePages() map[string]*template.Template {
	common := template.Must(template.New("frame.html").Funcs(template.FuncMap{
		"size": wording.Size, "rate": wording.Rate, "number": number, "often": formatRate, "takes": wording.Takes, "span": span, "ago": ago, "count": count,
		"text": text, "pieces": pieces, "capital": wording.Capital, "date": date, "timestamp": timestamp, "mood": mood,
		"interval": interval, "every": every,
	}).ParseFS(pageFiles, "pages/frame.html", "pages/parts.html"))
	pages := map[string]*template.Template{}
	names, _ := fs.Glob(pageFiles, "pages/*.html") // the pattern is well-formed
	for _, name := range names {
		pages[strings.TrimSuffix(path.Base(name), ".html")] = template.Must(template.Must(common.Clone()).ParseFS(pageFiles, name))
	}
	return pages
}

// frame is the data of the layout that all pages share.
type frame struct {
	Base, Stamp string
	Title       string
	Icon        string    // the name of the tab's icon
	Section     string    // highlighted in the menu
	Who         *userInfo // nil without a user; the page then has no menu
	Version     string
	Refresh     int       // seconds until the script refetches the page; 0 means never
	Seen        *snapshot // source of the page; nil unless it is about the cluster
	Body        any
}

// userInfo describes the user.
type userInfo struct {
	Name, Limits string
	Files        string // URL of the root of the user's tree
	SignedIn     bool
	Root         bool // without a limit to a directory
}

func (d *FrontEnd) frame(base url.URL, title string, body any) frame {
	return frame{Base: base.EscapedPath(), Stamp: d.stamp, Title: title, Icon: "icon", Body: body}
}

// frame returns the layout data for the request's user.
func (q *request) frame(section, title string, body any) frame {
	f := q.d.frame(q.Base, title, body)
	var limits []string
	if q.Path != "/" {
		limits = append(limits, "limited to "+text(q.Path))
	}
	if q.ReadOnly {
		limits = append(limits, "read-only")
	}
	f.Section, f.Version = section, q.d.cfg.Version
	f.Who = &userInfo{Name: q.d.cfg.Names.User(q.User.UID), Limits: strings.Join(limits, ", "), Files: q.link("/files", q.Path), SignedIn: q.Key != ""}
	f.Who.Root = q.isRoot()
	return f
}

// live renders a page about the cluster that refreshes itself.
func (q *request) live(page string, s *snapshot, f frame) {
	f.Seen, f.Refresh, f.Icon = s, int(pollEvery.Seconds()), "icon-"+mood(s.Verdict.Status)
	q.d.render(q.w, http.StatusOK, page, f)
}

// render sends a page. It buffers the output, so that a template error never yields a partial page.
func (d *FrontEnd) render(w http.ResponseWriter, status int, page string, f frame) {
	var b bytes.Buffer
	if err := d.pages[page].Execute(&b, f); err != nil {
		d.cfg.Logger.Error("cannot render a page", "page", page, "error", err)
		http.Error(w, "The gateway cannot render this page. Its log has the reason.", http.StatusInternalServerError)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Length", strconv.Itoa(b.Len()))
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(b.Bytes()) // fails only if the browser has disconnected
}

func (q *request) redirect(to string) {
	q.w.Header().Set("Location", to)
	q.w.WriteHeader(http.StatusSeeOther)
}

// refusal is the data of the error page.
type refusal struct {
	Why      string
	Advice   []health.Step
	Crumbs   []crumb // of the affected path
	Versions string  // URL of the snapshots of a path that does not exist
	Trash    string  // URL, likewise
}

func (d *FrontEnd) refusalOf(status int, why string) refusal {
	if status == http.StatusServiceUnavailable {
		return refusal{Why: why, Advice: []health.Step{
			{Text: "Check the cluster's health.", Command: "dfs admin health"}, health.SeeMasters(d.monitor.cluster.MasterAddrs()),
		}}
	}
	return refusal{Why: why}
}

func (q *request) refuse(status int, why string) {
	q.d.render(q.w, status, "refusal", q.frame("", headline(status), q.d.refusalOf(status, why)))
}

// fail renders the error page for a failed operation on a path.
func (q *request) fail(p string, err error) {
	status, why := q.explain(err)
	body := q.d.refusalOf(status, why)
	body.Crumbs = q.crumbs("/files", p)
	if status == http.StatusNotFound && !q.namesSnapshot(p) {
		body.Versions, body.Trash = q.link("/snapshots", p), q.trashLink()
	}
	q.d.render(q.w, status, "refusal", q.frame("files", headline(status), body))
}

func headline(status int) string {
	switch status {
	case http.StatusForbidden:
		return "Access denied"
	case http.StatusNotFound:
		return "Not found"
	case http.StatusServiceUnavailable:
		return "The cluster is unavailable"
	}
	return "The request failed"
}

// userError is an error with an HTTP status and a message for the user.
type userError struct {
	status int
	why    string
}

func (m userError) Error() string { return m.why }

func badRequest(format string, args ...any) error {
	return userError{http.StatusBadRequest, fmt.Sprintf(format, args...)}
}

// explain returns the HTTP status and the message for an error.
func (q *request) explain(err error) (status int, why string) {
	if m, ok := errors.AsType[userError](err); ok {
		return m.status, m.why
	}
	if status := frontend.Status(err); status != 0 {
		return status, sentence(err.Error())
	}
	for _, known := range []struct {
		err    error
		status int
		why    string
	}{
		{frontend.ErrBody, http.StatusBadRequest, "The gateway received only part of the data."},
		{client.ErrNotExist, http.StatusNotFound, "There is no such file or directory."},
		{client.ErrStaleInode, http.StatusNotFound, "The file or directory has just been deleted."},
		{client.ErrNotDir, http.StatusNotFound, "A component of this path is not a directory."},
		{client.ErrLoop, http.StatusNotFound, "The symbolic links in this path form a loop."},
		{client.ErrPermission, http.StatusForbidden, "Permission denied."},
		{dfserr.ErrReadOnly, http.StatusForbidden, "You have read-only access."},
		{client.ErrConflict, errChanged.status, errChanged.why},
		{client.ErrNotEmpty, http.StatusConflict, "The directory, or one below it, has snapshots, which must be deleted first."},
		{client.ErrExist, http.StatusConflict, "The name already exists."},
		{client.ErrIsDir, http.StatusConflict, "A directory with this name already exists."},
		{client.ErrNameTooLong, http.StatusBadRequest, "The name is too long: the limit is 255 bytes for a name and 4,095 for a path."},
		{client.ErrQuota, http.StatusInsufficientStorage, sentence(cmp.Or(client.QuotaMessage(err), "A directory's quota is exceeded")) +
			" Delete files, or ask an administrator for a higher limit."},
		{client.ErrNoSpace, http.StatusInsufficientStorage, "The cluster has no free space left."},
		{client.ErrNoReplica, http.StatusServiceUnavailable, "No chunkserver that stores this data is responding."},
		{client.ErrTooFewReplicas, http.StatusServiceUnavailable, "Too few chunkservers accept writes."},
		{client.ErrSafeMode, http.StatusServiceUnavailable, "The leader is in safe mode, waiting for chunk reports. Try again in a moment."},
	} {
		if errors.Is(err, known.err) {
			return known.status, known.why
		}
	}
	switch {
	case frontend.IsUnavailable(err):
		return http.StatusServiceUnavailable, "The masters or the required chunkservers are not responding."
	case errors.Is(err, client.ErrInvalid):
		return http.StatusBadRequest, sentence(err.Error())
	case q.r.Context().Err() == nil:
		q.d.cfg.Logger.Warn("web request failed", "error", text(err.Error()))
	}
	return http.StatusInternalServerError, sentence(err.Error())
}

// mood returns the CSS class for a status.
func mood(s health.Status) string {
	return [...]string{health.OK: "ok", health.Warning: "warn", health.Critical: "bad", health.Unknown: "bad"}[s]
}

// tag is a coloured status label.
type tag struct{ Mood, Text string }
