package web

import (
	"slices"

	"dfs/gateway/internal/frontend"
)

// usersShown bounds the rows of the gateway's load.
const usersShown = 20

// gatewayLoad returns the load of this gateway, or nil if it is not known. A sign-in that is
// confined to a directory learns nothing about other users, as it cannot see their files either.
func (q *request) gatewayLoad() *frontend.Load {
	if q.d.cfg.Load == nil {
		return nil
	}
	load := q.d.cfg.Load()
	if q.Path != "/" {
		self := q.d.cfg.Names.User(q.User.UID)
		load.Users = slices.DeleteFunc(slices.Clone(load.Users), func(u frontend.UserLoad) bool { return u.User != self })
	}
	load.Users = load.Users[:min(len(load.Users), usersShown)]
	return &load
}
