package mirrorcmd

import (
	"errors"
	"io/fs"
	"strings"
	"testing"

	"dfs/client"
	"dfs/internal/rpc"
	"dfs/internal/suite"
)

// Neither snapshot lets other users read the last versions, so no step of a round may.
func TestLastVersionStaysPrivate(t *testing.T) {
	suite.NoRace(t)
	mirrored(t, setUp{}, "opened/f opened/former opened/dir/f private/dir/f private/f private/linked open/f", func(primary, standby *cluster) {
		ctx := primary.ctx
		primary.do(primary.Chmod(ctx, "/p/opened", 0o700), primary.Chmod(ctx, "/p/private", 0o700))
		standby.round("")
		primary.do(primary.Chmod(ctx, "/p/opened", 0o755), primary.Rename(ctx, "/p/opened/former", "/p/renamed"),
			primary.RemoveAll(ctx, "/p/opened/dir"), primary.Rename(ctx, "/p/private/dir", "/p/dir"), primary.Rename(ctx, "/p/private/f", "/p/f"),
			primary.Link(ctx, "/p/private/linked", "/p/link"), primary.Chmod(ctx, "/p/open", 0o775))
		const written = "opened/f opened/dir renamed dir/f f link"
		for name := range strings.FieldsSeq(written + " open/f") {
			primary.do(primary.write("/p/"+name, 0, 9000))
		}
		user := standby.As(client.Caller{UID: 7, GID: 7})
		pry := func(far bool, method string) rpc.Fault {
			if far || !strings.Contains("SetAttr Rename Link ChangeMirror", method) {
				return rpc.Fault{}
			}
			for name := range strings.FieldsSeq(written + " opened/former opened/dir/f") {
				if data, _ := user.ReadFile(ctx, "/p/"+name); len(data) > 0 {
					t.Errorf("another user reads %.20q in %s", data, name)
				}
			}
			return rpc.Fault{}
		}
		primary.outage(func() {
			for range 2 {
				if _, out := standby.command(ctx, "run /p", pry); !strings.Contains(out, "has copied everything else") {
					t.Error(out)
				}
				for _, name := range []string{"opened/f", "opened/former", "opened/dir/f", "private/f"} {
					standby.holds("/p/"+name, name)
				}
				must(user.ReadFile(ctx, "/p/open/f"))
			}
		})
		standby.round("")
	})
}

func TestOutdatedFileLosesOneName(t *testing.T) {
	for _, name := range []string{"/p/a/f", "/p/b/f"} {
		mirrored(t, setUp{}, "a/other b/other", func(primary, standby *cluster) {
			primary.do(primary.write("/p/a/f", 0, 9000), primary.Link(primary.ctx, "/p/a/f", "/p/b/f"))
			standby.round("")
			primary.do(primary.write("/p/a/f", 0, 10))
			primary.outage(func() { standby.fails("run /p", "2 outdated entries") })
			primary.do(primary.Remove(primary.ctx, name))
			standby.round("")
		})
	}
}

func TestLastVersionFollowsRestrictions(t *testing.T) {
	suite.NoRace(t)
	const files = "mode owner group acl widened linked former moved replaced"
	for _, when := range []string{"at once", "when outdated"} {
		mirrored(t, setUp{}, files, func(primary, standby *cluster) {
			ctx, user := primary.ctx, standby.As(client.Caller{UID: 7, GID: 7})
			primary.do(primary.Lchown(ctx, "/p/owner", 7, 0), primary.Chmod(ctx, "/p/owner", 0o600), primary.Lchown(ctx, "/p/group", 0, 7),
				primary.Chmod(ctx, "/p/group", 0o640), primary.Chmod(ctx, "/p/widened", 0o600), primary.Mkdir(ctx, "/p/private", 0o700),
				primary.Link(ctx, "/p/linked", "/p/link"), primary.Link(ctx, "/p/replaced", "/p/stays"))
			standby.round("")
			primary.do(primary.Remove(ctx, "/p/replaced"))
			for name := range strings.FieldsSeq(files) {
				primary.do(primary.write("/p/"+name, 0, 9000))
			}
			primary.do(primary.Rename(ctx, "/p/former", "/p/renamed"))
			primary.outage(func() {
				if when == "when outdated" {
					standby.fails("run /p", "has copied everything else")
				}
				for _, name := range []string{"/p/mode", "/p/linked", "/p/renamed", "/p/replaced"} {
					primary.do(primary.Chmod(ctx, name, 0o660))
				}
				acl := []client.ACLEntry{{Tag: client.ACLOwner, Perm: 6}, {Tag: client.ACLUser, ID: 7}, {Tag: client.ACLOwnerGroup, Perm: 4}, {Tag: client.ACLOther, Perm: 4}}
				primary.do(primary.Lchown(ctx, "/p/owner", 8, 0), primary.Lchown(ctx, "/p/group", 0, 8), primary.SetACL(ctx, "/p/acl", acl),
					primary.Chmod(ctx, "/p/widened", 0o644), primary.Rename(ctx, "/p/moved", "/p/private/moved"))
				for range 2 {
					standby.fails("run /p", "has copied everything else")
					for name := range strings.FieldsSeq(files) {
						standby.holds("/p/"+name, name)
						if _, err := user.ReadFile(ctx, "/p/"+name); !errors.Is(err, client.ErrPermission) {
							t.Errorf("%s: another user reads %s: %v", when, name, err)
						}
					}
					for name, want := range map[string]fs.FileMode{"mode": 0o640, "link": 0o640, "widened": 0o600, "stays": 0o644, "owner": 0, "group": 0} {
						if got := must(standby.Stat(ctx, "/p/"+name)).Mode(); got != want {
							t.Errorf("%s: %s has the mode %v, want %v", when, name, got, want)
						}
					}
				}
			})
			standby.round("")
		})
	}
}

// An outdated file with several names waits for the second walk, but the first opens its directory.
func TestLastVersionStaysPrivateUntilReplaced(t *testing.T) {
	mirrored(t, setUp{}, "d/f", func(primary, standby *cluster) {
		ctx, user := primary.ctx, standby.As(client.Caller{UID: 7, GID: 7})
		primary.do(primary.Chmod(ctx, "/p/d", 0o700), primary.Link(ctx, "/p/d/f", "/p/d/link"))
		standby.round("")
		primary.do(primary.write("/p/d/f", 0, 9000))
		primary.outage(func() { standby.fails("run /p", "2 outdated entries") })
		primary.do(primary.Chmod(ctx, "/p/d", 0o755))
		standby.command(ctx, "run /p", func(far bool, _ string) rpc.Fault {
			if far {
				if data, _ := user.ReadFile(ctx, "/p/d/f"); string(data) == "d/f" {
					t.Error("another user reads the last version")
				}
			}
			return rpc.Fault{}
		})
		standby.has("/p", primary.tree("/p"))
	})
}
