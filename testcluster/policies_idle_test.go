package testcluster

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"dfs/client"
)

// Backups by hard links, as rsnapshot makes them, link and unlink every file each night.
func TestLinksAndTimesLeaveAFileIdle(t *testing.T) {
	withClasses(t, Config{}, "default default default ssd ssd ssd", func(k *classed) {
		const after = time.Minute
		ctx, c, old := k.ctx, k.c, time.Unix(1000, 0)
		k.set("/d", client.Policy{Class: "ssd", IdleClass: "default", After: after})
		rewrite := func(path string, finish func(*client.File) error) error {
			f, err := c.OpenFile(ctx, path, os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			_, err = f.WriteString("x")
			return errors.Join(err, finish(f), f.Close())
		}
		want := map[string]string{"/d/linked": onDefault, "/d/touched": onDefault, "/d/chmod": onSSD, "/d/written": onSSD, "/d/closed": onSSD}
		for path := range want {
			k.write(path)
		}
		for night := range 12 {
			link := fmt.Sprint("/d/link", night)
			check(k.t, errors.Join(
				c.Link(ctx, "/d/linked", link), c.Link(ctx, "/d/linked", link+"-old"), c.Remove(ctx, link+"-old"),
				c.Touch(ctx, "/d/touched"),
				c.Chmod(ctx, "/d/chmod", 0o600), c.Touch(ctx, "/d/chmod"),
				rewrite("/d/written", func(*client.File) error { return c.Chtimes(ctx, "/d/written", old, old) }),
				c.Link(ctx, "/d/written", link+"-written"),
				rewrite("/d/closed", func(f *client.File) error { return f.SetCloseTime(old) }),
			))
			time.Sleep(after / 2)
		}
		for path, classes := range want {
			if got := k.where(path); got != classes {
				k.t.Errorf("%s is on %q, want %q", path, got, classes)
			}
		}
	})
}
