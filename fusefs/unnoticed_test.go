package fusefs_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/statefile"
	"dfs/internal/suite"
)

// A shell took the EIO of a listing for its end.
func TestListingContinuesAfterACrash(t *testing.T) {
	runScenes(t, map[string]func(*scene){"with removals": func(s *scene) {
		want := listedNames()
		for _, name := range want {
			s.must(os.Symlink("target", s.there+"/"+name))
		}
		fd, buf := int(s.open("", os.O_RDONLY).Fd()), make([]byte, 200)
		var got []string
		for i, replace := range []func(){s.kill, s.restart, s.kill, func() {}} {
			n, err := unix.Getdents(fd, buf)
			s.must(err)
			_, _, got = unix.ParseDirent(buf[:n], -1, got)
			s.must(os.Remove(s.there + "/" + got[i]))
			replace()
		}
		if !slices.Equal(got, want) {
			s.Errorf("the listing has %q", got)
		}
	}})
}

// Programs still write while a restart is prepared. The client gave such a write the present time,
// although the mount knew of another.
func TestHandoverLeavesTimesToTheMount(t *testing.T) {
	suite.Long(t)
	ctx, past := t.Context(), time.Unix(5, 0)
	c, err := client.Dial(ctx, client.Config{Masters: strings.Split(masters(t), ","), LoginDir: t.TempDir(), CacheNames: true})
	must(t, err)
	defer c.Close()
	state, err := statefile.Create()
	must(t, err)
	_, err = c.Inodes().Inherit(ctx, client.Inheritance{State: state})
	must(t, err)
	f, err := c.OpenFile(ctx, fmt.Sprint("/times-", freshDirs.Add(1)), os.O_CREATE|os.O_RDWR, 0o644)
	must(t, err)
	defer f.Close()
	f.LowLevel().Save(1, client.Caller{})
	_, err = f.WriteAt(make([]byte, 120<<10), 0)
	must(t, errors.Join(err, c.Inodes().PrepareHandover(ctx)))
	asked := false
	if must(t, f.LowLevel().Record(ctx, func() time.Time { asked = true; return past })); !asked {
		t.Error("the write was recorded without the mount's time")
	}
}
