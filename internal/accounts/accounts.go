// Package accounts maps user and group ids to names and back. The cluster stores only ids; the
// names come from the machine on which a shell or a gateway runs.
package accounts

import (
	"errors"
	"fmt"
	"os/user"
	"strconv"
	"sync"
	"time"

	"dfs/internal/dfserr"
)

// Directory is a machine's account database. Any error but ErrUnavailable means that the account
// does not exist.
type Directory interface {
	UserByID(id string) (*user.User, error)
	UserByName(name string) (*user.User, error)
	GroupByID(id string) (*user.Group, error)
	GroupByName(name string) (*user.Group, error)
	// GroupsOf returns the ids of the groups that a user is in.
	GroupsOf(u *user.User) ([]string, error)
}

// cacheTTL is how long names are cached. A listing looks up the same few names many times.
const cacheTTL = 30 * time.Second

// Names looks accounts up in a Directory and caches their names. It is safe for concurrent use.
type Names struct {
	dir Directory

	mu     sync.Mutex
	since  time.Time         // guarded by mu: when users and groups were last cleared
	users  map[uint32]string // guarded by mu
	groups map[uint32]string // guarded by mu
}

// New returns a Names that reads from dir.
func New(dir Directory) *Names {
	return &Names{dir: dir, users: map[uint32]string{}, groups: map[uint32]string{}}
}

// User returns the name of a user, or the id in decimal if the user is unknown.
func (n *Names) User(uid uint32) string {
	return n.name(n.users, uid, func(id string) string {
		if u, err := n.dir.UserByID(id); err == nil {
			return u.Username
		}
		return id
	})
}

// Group returns the name of a group, or the id in decimal if the group is unknown.
func (n *Names) Group(gid uint32) string {
	return n.name(n.groups, gid, func(id string) string {
		if g, err := n.dir.GroupByID(id); err == nil {
			return g.Name
		}
		return id
	})
}

func (n *Names) name(known map[uint32]string, id uint32, find func(id string) string) string {
	n.mu.Lock()
	if time.Since(n.since) > cacheTTL {
		n.since = time.Now()
		clear(n.users)
		clear(n.groups)
	}
	name, ok := known[id]
	n.mu.Unlock()
	if !ok {
		name = find(format(id)) // may query a server, so mu is not held
		n.mu.Lock()
		known[id] = name
		n.mu.Unlock()
	}
	return name
}

// Account returns the id of the named user.
func (n *Names) Account(name string) (uid uint32, ok bool) {
	u, err := n.dir.UserByName(name)
	if err != nil {
		return 0, false
	}
	return parse(u.Uid)
}

// UID returns the id of a user who is given by name or by number.
func (n *Names) UID(name string) (uid uint32, ok bool) {
	if uid, ok = n.Account(name); ok {
		return uid, true
	}
	return parse(name)
}

// Unavailable returns an error if the directory cannot say whether a user or a group exists.
// It ignores empty names and numbers.
func (n *Names) Unavailable(user, group string) error {
	var userErr, groupErr error
	if _, isID := parse(user); user != "" && !isID {
		_, userErr = n.dir.UserByName(user)
	}
	if _, isID := parse(group); group != "" && !isID {
		_, groupErr = n.dir.GroupByName(group)
	}
	for _, err := range []error{userErr, groupErr} {
		if errors.Is(err, dfserr.ErrUnavailable) {
			return fmt.Errorf("cannot look up the name; check the directory service, or use the numeric id: %v", err)
		}
	}
	return nil
}

// GID returns the id of a group that is given by name or by number.
func (n *Names) GID(name string) (gid uint32, ok bool) {
	if g, err := n.dir.GroupByName(name); err == nil {
		name = g.Gid
	}
	return parse(name)
}

// Home returns a user's home directory on this machine, or "" if it is unknown.
func (n *Names) Home(uid uint32) string {
	u, err := n.dir.UserByID(format(uid))
	if err != nil {
		return ""
	}
	return u.HomeDir
}

// Groups returns a user's current groups, the primary group first, or nil for an id without an
// account. It fails rather than return too few, because a group can also deny access.
func (n *Names) Groups(uid uint32) ([]uint32, error) {
	var ids []string
	u, err := n.dir.UserByID(format(uid))
	if err == nil {
		ids, err = n.dir.GroupsOf(u)
		ids = append([]string{u.Gid}, ids...)
	}
	if errors.Is(err, dfserr.ErrUnavailable) {
		return nil, fmt.Errorf("cannot look up the groups of user %d; check the directory service: %v", uid, err)
	}
	var groups []uint32
	for i, id := range ids {
		g, ok := parse(id)
		if !ok && i == 0 {
			break
		}
		if ok && (i == 0 || g != groups[0]) {
			groups = append(groups, g)
		}
	}
	return groups, nil
}

// GroupsOf is Groups for callers that treat an error like a missing account.
func (n *Names) GroupsOf(uid uint32) []uint32 {
	groups, _ := n.Groups(uid)
	return groups
}

func format(id uint32) string { return strconv.FormatUint(uint64(id), 10) }

// parse parses an id. It rejects the highest value, which means "unchanged" to chown(2).
func parse(text string) (uint32, bool) {
	id, err := strconv.ParseUint(text, 10, 32)
	return uint32(id), err == nil && id != 1<<32-1
}
