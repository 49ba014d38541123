package web

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"io/fs"
	"net/http"
	"path"
	"time"
)

//go:embed static
var staticFiles embed.FS

// assetTypes maps extensions to media types, because the machine's own MIME table is unreliable.
var assetTypes = map[string]string{".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml"}

// assets serves the style sheet, the script and the icons.
type assets struct {
	files map[string][]byte // by URL path
	stamp string            // hash of all files; pages add it to the URLs
}

func newAssets() *assets {
	a, sum := &assets{files: map[string][]byte{}}, sha256.New()
	names, _ := fs.Glob(staticFiles, "static/*") // the pattern is well-formed
	for _, name := range names {
		a.files["/"+name], _ = staticFiles.ReadFile(name) // embedded, so it cannot fail
		sum.Write(a.files["/"+name])
	}
	a.stamp = hex.EncodeToString(sum.Sum(nil)[:6])
	return a
}

func (a *assets) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	content, ok := a.files[r.URL.Path]
	if !ok {
		http.NotFound(w, r)
		return
	}
	h := w.Header()
	h.Set("Content-Type", assetTypes[path.Ext(r.URL.Path)])
	h.Set("ETag", `"`+a.stamp+`"`)
	h.Set("Cache-Control", "no-cache")
	if r.URL.Query().Get("v") == a.stamp { // during an upgrade another gateway may have made the page
		h.Set("Cache-Control", "max-age=31536000, immutable")
	}
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
}
