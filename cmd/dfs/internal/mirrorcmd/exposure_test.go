package mirrorcmd

import (
	"testing"

	"dfs/internal/auth"
)

// The copy of a directory below a private one was readable by all.
func TestCopyOfAHiddenSource(t *testing.T) {
	mirrored(t, setUp{}, "open/f closed/f", func(primary, standby *cluster) {
		primary.do(primary.Chmod(primary.ctx, "/p", 0o700), primary.Chmod(primary.ctx, "/p/closed", 0o700), primary.Symlink(primary.ctx, "p/open", "/link"))
		standby.fails("add dfs://far/p/open /a", "more users could read")
		standby.fails("add dfs://far/link /a", "more users could read")
		standby.ok("add --accept-exposure dfs://far/p/open /a", "is now a read-only copy")
		standby.ok("add --adopt dfs://far/p/open /b", "more users could read")
		standby.ok("add dfs://far/p/closed /c", "is now a read-only copy")
		standby.do(standby.Mkdir(standby.ctx, "/private", 0o700))
		standby.ok("add dfs://far/p/open /private/d", "is now a read-only copy")
	})
}

// The manual's token is confined to the source, and must still see the directories above it.
func TestCopyOfAHiddenSourceWithAConfinedLogin(t *testing.T) {
	mirrored(t, setUp{tls: true}, "open/f", func(primary, standby *cluster) {
		primary.login = must(primary.nodes.Login(auth.Client, "dr", auth.Users{Last: 1000, ReadOnly: true, Path: "/p/open"}))
		standby.ok("add dfs://far/p/open /a", "is now a read-only copy")
		primary.do(primary.Chmod(primary.ctx, "/p", 0o750))
		standby.fails("add dfs://far/p/open /b", "more users could read")
	})
}
