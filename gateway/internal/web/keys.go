package web

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"dfs/client"
	"dfs/gateway/internal/frontend"
)

// The page of a user's keys. The masters refuse calls about keys that come with a key, so the
// gateway makes them as a machine on which the user works. The masters then do not know the
// sign-in's limits, and this file has to apply them.

// keysPage is the data of the page that lists the user's keys and sign-ins.
type keysPage struct {
	Rows    []keyRow
	Limited bool // the sign-in may not see the user's other keys
	Done    string
	New     string // the URL of the form that creates a key
	S3      *s3Access
}

// keyRow is a key, or a sign-in by link.
type keyRow struct {
	client.Key
	SignIn  bool
	Current bool   // the request has come with it
	Revoke  string // URL; empty if the sign-in may not
}

// limited reports whether the sign-in has less access than its user.
func (q *request) limited() bool { return q.ReadOnly || q.Path != "/" }

// ownKeys returns the keys that the sign-in may see. A limited one sees only itself.
func (q *request) ownKeys(ctx context.Context) (rows []keyRow, err error) {
	if !q.limited() { // the gateway accepts a revoked sign-in for a few more seconds, but the leader does not
		if _, err := q.FS.Peek(ctx, "/", true); err != nil {
			return nil, err
		}
	}
	keys, err := q.d.cfg.Cluster.As(q.User).AccessKeys().List(ctx, client.ListKeysOptions{})
	for _, k := range keys {
		if k.UID != q.User.UID || k.Proxy() || k.Of != "" || k.Kind == client.KindCode || q.limited() && k.ID != q.Key {
			continue
		}
		row := keyRow{Key: k, SignIn: k.Kind == client.KindToken, Current: k.ID == q.Key}
		if !q.limited() {
			row.Revoke = q.link("/revoke", "/"+k.ID)
		}
		rows = append(rows, row)
	}
	return rows, err
}

func (q *request) keys(string) {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	rows, err := q.ownKeys(ctx)
	if err != nil {
		q.refuse(q.explain(err))
		return
	}
	page := keysPage{Rows: rows, Limited: q.limited(), New: q.link("/newkey", ""), Done: outcomes[q.r.URL.Query().Get("done")]}
	if q.d.cfg.S3URL != nil {
		page.S3 = s3Settings(q.d.cfg.S3URL(), rows)
	}
	q.d.render(q.w, http.StatusOK, "keys", q.frame("keys", "Keys", page))
}

// s3Settings returns the variables for S3 clients. They name the key with which the user has signed
// in, or else the newest. The gateway knows no secret.
func s3Settings(endpoint string, rows []keyRow) *s3Access {
	id := "YOUR_KEY"
	for _, k := range rows {
		if !k.SignIn {
			if id = k.ID; k.Current {
				break
			}
		}
	}
	return s3AccessOf(endpoint, id, "YOUR_SECRET")
}

// descendants returns the children of a key, each followed by its own descendants.
func descendants(rows []keyRow, id string) (all []keyRow) {
	for _, k := range rows {
		if k.Parent == id {
			all = append(append(all, k), descendants(rows, k.ID)...)
		}
	}
	return all
}

// revoke asks whether to revoke a key, and does so on a POST.
func (q *request) revoke(id string) {
	if q.limited() {
		q.refuse(http.StatusForbidden, "A sign-in that is read-only or limited to a directory cannot revoke keys.")
		return
	}
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	rows, err := q.ownKeys(ctx)
	// A gateway that is an administrator could remove any user's key, so the list decides.
	i := slices.IndexFunc(rows, func(k keyRow) bool { return k.ID == id })
	switch {
	case err != nil:
		q.refuse(q.explain(err))
		return
	case i < 0:
		q.refuse(http.StatusNotFound, "You have no such key. It may have expired, or been revoked already.")
		return
	}
	page := struct {
		form
		Key      keyRow
		Children []keyRow
		SignsOut bool
	}{form: form{Action: rows[i].Revoke, Back: q.link("/keys", ""), status: http.StatusOK}, Key: rows[i], Children: descendants(rows, id)}
	page.SignsOut = page.Key.Current || slices.ContainsFunc(page.Children, func(k keyRow) bool { return k.Current })
	if q.r.Method == http.MethodPost {
		switch _, err := q.d.cfg.Cluster.As(q.User).AccessKeys().Revoke(ctx, id); {
		case err != nil && !errors.Is(err, client.ErrNotExist): // else the reply to an earlier attempt was lost
			q.alert(&page.form, "revoked", err)
		case page.SignsOut:
			q.redirect(q.link("/in", ""))
			return
		default:
			q.redirect(page.Back + "?done=revoked")
			return
		}
	}
	q.d.render(q.w, page.status, "revoke", q.frame("keys", "Revoke a key", page))
}
