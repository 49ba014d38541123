package fusefs

import (
	"context"
	"errors"
	"fmt"

	"dfs/client"
	"dfs/internal/dfserr"
	"dfs/internal/namespace"
)

// obstaclePage is the number of entries that obstacle reads at a time.
const obstaclePage = 1024

// obstacle says why a recursive delete would stop at a directory or at one of its entries, or
// returns "". The kernel knows neither snapshots, nor flags, nor how the login maps users.
func (s *sdk) obstacle(ctx context.Context, who client.Caller, dir client.Attr) (string, error) {
	const pinned = "/dir"
	ctx = client.Below(ctx, pinned, (&client.FileInfo{Attr: dir}).Dir())
	c, mapped := s.c.As(who), s.c.CountsAs(who)
	if _, about, err := c.Snapshots(ctx, pinned); about.Snapshots > 0 {
		return "it has snapshots", nil
	} else if err != nil && !errors.Is(err, dfserr.ErrUnsupported) {
		return "", err
	}
	user := namespace.Caller{UID: mapped.UID, GID: mapped.GID, Groups: mapped.Groups}
	allowed := map[[3]uint32]bool{} // by an entry's owner, group and flags
	for after := ""; ; {
		page, err := s.Inodes.ReadDir(ctx, who, dir.Inode, []byte(after), obstaclePage)
		if err != nil {
			return "", err
		}
		for _, e := range page.Entries {
			after = e.Name()
			kind := [3]uint32{e.Attr.UID, e.Attr.GID, uint32(e.Attr.Flags)}
			if allowed[kind] || namespace.CheckRemove(user, dir.Inode, permissionsOf(&dir), permissionsOf(&e.Attr)) == nil {
				continue
			}
			// Only the leader evaluates capabilities. The second removal fails the whole batch.
			var dryRun client.Batch
			dryRun.Remove(pinned + "/" + after)
			dryRun.Remove(pinned + "/" + after)
			switch err := c.Commit(ctx, &dryRun); {
			case errors.Is(err, dfserr.ErrPermission), errors.Is(err, dfserr.ErrNotPermitted):
				return fmt.Sprintf("permissions or flags protect its entry %q", after), nil
			case !errors.Is(err, dfserr.ErrNotExist) && !errors.Is(err, dfserr.ErrNotEmpty):
				return "", err
			}
			allowed[kind] = true
		}
		if page.End {
			return "", nil
		}
	}
}

func permissionsOf(a *client.Attr) *namespace.Inode {
	return &namespace.Inode{Mode: client.StatMode(a.Mode), UID: a.UID, GID: a.GID, ACL: a.ACL, Flags: a.Flags}
}
