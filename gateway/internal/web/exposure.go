package web

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"dfs/client"
)

// exposure is what the restore form says about who can reach an entry once it has left the trash.
type exposure struct {
	Dir     string // the destination's directory
	Missing bool   // the restore creates it as a private one
	// Access identifies the permissions of Dir, so that the form confirms only those that it has
	// described. It is empty if no other user has access.
	Access string
	// Closed is the origin of a directory that holds the entry in the trash and is less open than
	// Dir. Unsure says that the trash may have created that one.
	Closed string
	Unsure bool
}

// othersBits let the group and others list and enter a directory. With an ACL, the group's bits are
// the mask, so they cover the named users and groups.
const othersBits fs.FileMode = 0o055

// exposureIn compares dir with the directories that hold an entry in the trash.
func (q *request) exposureIn(ctx context.Context, dir string, e *trashed) (exposure, error) {
	x := exposure{Dir: dir}
	info, err := q.FS.Peek(ctx, dir, false)
	if x.Missing = errors.Is(err, client.ErrNotExist); x.Missing {
		return x, nil
	} else if err != nil {
		return x, err
	}
	a := &info.Attr
	if a.UID == q.User.UID && a.Mode&othersBits == 0 {
		return x, nil
	}
	x.Access = fmt.Sprintf("%d-%d-%o-%x", a.UID, a.GID, a.Mode.Perm(), string(a.ACL))
	for holder := e.dir; holder != nil && err == nil; holder = holder.dir {
		if holder.maker != byTrash && mayAdmitMore(a, &holder.attr) && (x.Closed == "" || x.Unsure && holder.maker == byUser) {
			x.Closed, err = q.originOf(ctx, holder)
			x.Unsure = holder.maker != byUser
		}
	}
	return x, err
}

// mayAdmitMore reports whether some user may be able to list or enter directory a, but not b. The
// gateway does not know the members of groups, so it errs towards true.
func mayAdmitMore(a, b *client.Attr) bool {
	if b.ACL == "" && b.Mode&othersBits == othersBits {
		return false
	}
	return a.UID != b.UID || a.GID != b.GID || a.ACL != b.ACL || a.Mode&^b.Mode&othersBits != 0
}
