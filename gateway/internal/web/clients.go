package web

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"slices"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/onclient/inuse"
)

// The page of clients and open files. It asks the leader as its user, who must be an administrator.

// shownRows bounds each of its tables.
const shownRows = 500

// clientsPage is the data of that page.
type clientsPage struct {
	Denied      bool
	Clients     []clientRow
	MoreClients int
	Path        string // of the listed files
	Uses        []useRow
	MoreUses    bool
}

type clientRow struct {
	client.ClientInfo
	Host, Program string
}

type useRow struct {
	inuse.Use
	Path string
}

// isRoot reports whether the user is root, and is not limited to a directory.
func (q *request) isRoot() bool { return q.User.UID == 0 && q.Path == "/" }

func (q *request) clients(string) {
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	page := clientsPage{Path: cmp.Or(q.r.URL.Query().Get("path"), "/")}
	err := client.ErrPermission
	if q.isRoot() { // Without certificates, the leader takes the gateway for an administrator.
		err = q.listClients(ctx, &page)
	}
	switch {
	case errors.Is(err, client.ErrPermission), errors.Is(err, client.ErrNoAccess):
		page = clientsPage{Denied: true}
	case errors.Is(err, client.ErrInvalid):
		q.refuse(http.StatusBadRequest, "The path must begin with a slash.")
		return
	case err != nil:
		q.refuse(q.explain(err))
		return
	}
	q.d.render(q.w, http.StatusOK, "clients", q.frame("activity", "Clients and open files", page))
}

func (q *request) listClients(ctx context.Context, page *clientsPage) error {
	sessions, err := inuse.ListSessions(ctx, q.FS.Admin())
	if err != nil {
		return err
	}
	for _, c := range sessions {
		page.Clients = append(page.Clients, clientRow{c, inuse.Machine(c), inuse.Program(c)})
	}
	slices.SortFunc(page.Clients, func(a, b clientRow) int {
		return cmp.Or(cmp.Compare(b.Read+b.Written, a.Read+a.Written), cmp.Compare(b.Calls, a.Calls), cmp.Compare(a.Session, b.Session))
	})
	page.Clients, page.MoreClients = page.Clients[:min(len(page.Clients), shownRows)], max(0, len(page.Clients)-shownRows)
	for _, c := range page.Clients {
		for i, u := range c.Users {
			c.Users[i].User = inuse.UserName(q.d.cfg.Names, u)
		}
	}
	err = q.FS.Admin().OpenFiles(ctx, page.Path, func(f client.OpenFile) error {
		for _, u := range sessions.Uses(f) {
			if page.MoreUses = len(page.Uses) == shownRows; page.MoreUses {
				return fs.SkipAll
			}
			page.Uses = append(page.Uses, useRow{u, inuse.Path(f)})
		}
		return nil
	})
	if page.MoreUses {
		return nil
	}
	return err
}
