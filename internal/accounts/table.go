package accounts

import (
	"io/fs"
	"os/user"
)

// Table is a Directory in memory, for tests.
type Table struct {
	Users   map[string]uint32   // ids by name
	Groups  map[string]uint32   // ids by name
	Members map[string][]string // groups by user, primary first; the default is the group with the user's id
}

// UserByID implements Directory.
func (t Table) UserByID(id string) (*user.User, error) { return t.UserByName(nameOf(t.Users, id)) }

// GroupByID implements Directory.
func (t Table) GroupByID(id string) (*user.Group, error) { return t.GroupByName(nameOf(t.Groups, id)) }

// UserByName implements Directory.
func (t Table) UserByName(name string) (*user.User, error) {
	uid, ok := t.Users[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	gid := uid
	if groups := t.Members[name]; len(groups) > 0 {
		gid = t.Groups[groups[0]]
	}
	return &user.User{Username: name, Uid: format(uid), Gid: format(gid)}, nil
}

// GroupByName implements Directory.
func (t Table) GroupByName(name string) (*user.Group, error) {
	gid, ok := t.Groups[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return &user.Group{Name: name, Gid: format(gid)}, nil
}

// GroupsOf implements Directory.
func (t Table) GroupsOf(u *user.User) (ids []string, _ error) {
	for _, name := range t.Members[u.Username] {
		ids = append(ids, format(t.Groups[name]))
	}
	return ids, nil
}

func nameOf(ids map[string]uint32, id string) string {
	for name, candidate := range ids {
		if format(candidate) == id {
			return name
		}
	}
	return ""
}
