package web

import (
	"context"
	"errors"
	"net/http"
	"path"
	"strconv"
	"strings"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/wording"
)

// The masters' limits on the life and the name of a key.
const (
	maxKeyDays      = 3660
	maxKeyNameBytes = 100
)

// newKeyPage is the data of the form that creates a child key, and of its result.
type newKeyPage struct {
	form
	Parent, Name, Path, Days string // as typed
	ReadOnly                 bool

	Made   client.Key // the zero value until the key exists
	Secret string
	S3     *s3Access
}

// newKey shows the form for a child key, and creates the key on a POST. The cookie alone creates
// nothing: the masters check the parent's secret.
func (q *request) newKey(string) {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	page := newKeyPage{form: form{Action: q.link("/newkey", ""), Back: q.link("/keys", ""), status: http.StatusOK}, Days: "90"}
	if q.r.Method != http.MethodPost {
		rows, _ := q.ownKeys(ctx) // the form works without a suggestion
		for _, k := range rows {
			if k.Current && !k.SignIn {
				page.Parent = k.ID
			}
		}
	} else if err := q.makeChildKey(ctx, &page); err != nil {
		q.alert(&page.form, "created", err)
	}
	q.d.render(q.w, page.status, "newkey", q.frame("keys", "Create a key", page))
}

func (q *request) makeChildKey(ctx context.Context, page *newKeyPage) error {
	if err := q.parseForm(); err != nil {
		return err
	}
	f := q.r.PostForm
	page.Parent, page.Name, page.Path, page.Days, page.ReadOnly = f.Get("key"), f.Get("name"), f.Get("path"), f.Get("days"), f.Has("read_only")
	parent := client.KeyProof(page.Parent, f.Get("secret"))
	if uid, ok := dfs.KeyUser(parent.ID); !ok || uid != q.User.UID {
		return badRequest("Enter the id of one of your own keys, which begins with DFS.")
	}
	days, err := strconv.Atoi(strings.TrimSpace(page.Days))
	if err != nil || days < 1 || days > maxKeyDays {
		return badRequest("The lifetime must be between 1 and %d days.", maxKeyDays)
	}
	if len(page.Name) > maxKeyNameBytes {
		return badRequest("The purpose is %d bytes long; the limit is %d. A character outside ASCII takes 2 to 4 bytes.", len(page.Name), maxKeyNameBytes)
	}
	if page.Path != "" { // a mistake would otherwise show only when a program uses the key
		if !path.IsAbs(page.Path) {
			return badRequest("The directory must begin with a slash.")
		}
		if info, err := q.FS.Peek(ctx, page.Path, true); err != nil {
			return err
		} else if !info.IsDir() {
			return badRequest("The path is a file or a symbolic link, not a directory.")
		}
	}
	o := client.KeyOptions{Name: page.Name, Path: page.Path, ReadOnly: page.ReadOnly, Life: time.Duration(days) * 24 * time.Hour}
	page.Made, page.Secret, err = q.d.cfg.Cluster.Gateway().MakeChildKey(ctx, parent, o)
	if errors.Is(err, client.ErrPermission) || errors.Is(err, dfserr.ErrNoAccess) || errors.Is(err, client.ErrUnsupported) || errors.Is(err, client.ErrTooBig) {
		return userError{http.StatusForbidden, sentence(dfserr.Words(err))}
	}
	if err == nil && q.d.cfg.S3URL != nil {
		page.S3 = s3AccessOf(q.d.cfg.S3URL(), page.Made.ID, page.Secret)
	}
	return err
}

// s3Access has the settings for S3 clients.
type s3Access struct {
	Exports string // shell commands
	HTTPS   bool
}

// s3AccessOf returns nil if the gateway has no endpoint.
func s3AccessOf(endpoint, id, secret string) *s3Access {
	if endpoint == "" {
		return nil
	}
	return &s3Access{
		Exports: "export AWS_ENDPOINT_URL=" + wording.Quote(endpoint) + "\nexport AWS_ACCESS_KEY_ID=" + id + "\nexport AWS_SECRET_ACCESS_KEY=" + secret,
		HTTPS:   strings.HasPrefix(endpoint, "https:"),
	}
}
