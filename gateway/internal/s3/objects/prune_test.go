package objects

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"testing"
	"time"

	"dfs/client"
)

// link makes the bucket a link to /data.
func (g *rig) link() {
	g.must(errors.Join(g.root.Rename(g.ctx, dir, "/data"), g.root.Symlink(g.ctx, "/data", dir)))
}

func (g *rig) deleteAll(keys ...string) {
	g.Helper()
	for _, key := range keys {
		g.must(g.b.Delete(g.ctx, key, Conditions{}))
	}
}

// A dropped table left its directories, so that Spark could not create it again.
func TestPruningInALinkedBucket(t *testing.T) {
	withRig(t, func(g *rig) {
		g.link()
		for _, keys := range [][]string{{"t/a/b/f", "t/c/f"}, {"t/", "t/a/", "t/a/f"}, {"t/a/f", "t/a/", "t/", "t/a/g"}} {
			g.put(keys...)
			g.deleteAll(keys...)
			g.wantNames("/data", "")
		}

		mount := g.b.FS
		g.put("marker/", "old name/f", "original/f", "chmod/f", "key/f", "bucket/f")
		mark, err := mount.Getxattr(g.ctx, "/data/original", recordAttr)
		g.must(err)
		_, _, err = mount.AccessKeys().Create(g.ctx, client.KeyOptions{Path: "/data/key", Life: time.Hour})
		g.must(errors.Join(err,
			mount.Mkdir(g.ctx, "/data/made", 0o755), mount.Mkdir(g.ctx, "/data/marked", 0o755),
			mount.Mkdir(g.ctx, "/data/copy", 0o755), mount.Setxattr(g.ctx, "/data/copy", recordAttr, mark, client.XattrSet),
			mount.Rename(g.ctx, "/data/old name", "/data/moved"), mount.Chmod(g.ctx, "/data/chmod", 0o755|fs.ModeSetgid),
			g.root.Symlink(g.ctx, "/data/bucket/", "/s3/inner"),
		))
		keys := []string{"marker/f", "original/f", "chmod/f", "key/f", "bucket/f", "made/new/f", "marked/", "marked/f", "copy/f", "moved/f"}
		g.put(keys...)
		g.deleteAll(keys...)
		g.wantNames("/data", "bucket chmod copy key made marked marker moved")
		g.wantNames("/data/made", "")
	})
}

func TestPruningADirectoryFromWebHDFS(t *testing.T) {
	withRig(t, func(g *rig) {
		g.must(g.b.FS.Mkdir(g.ctx, dir+"/a", 0o755|fs.ModeSetgid))
		g.put("a/f")
		g.deleteAll("a/f")
		g.wantNames(dir, "")
	})
}

// Another gateway prunes the directory before each of an upload's calls in turn.
func TestPruningAtEveryStepOfAnUpload(t *testing.T) {
	withRig(t, func(g *rig) {
		g.link()
		other := g.b
		store, user := *other.Store, *other.Principal
		user.FS = g.root.As(user.User)
		store.Principal, other.Store = &user, &store
		data := randomBytes(1, 5000)
		for name, upload := range map[string]func() error{
			"small": func() error { return g.tryPut("a/b/new", "x") },
			"large": func() error { return g.tryPut("a/b/new", string(data)) },
			"parts": func() error {
				u, err := g.b.CreateUpload(g.ctx, "a/b/new", Metadata{}, "", "")
				if err != nil {
					return err
				}
				p, err := u.PutPart(g.ctx, 1, bodyOf(data))
				if err == nil {
					err = g.complete(u, p)
				}
				return err
			},
		} {
			for step := int64(1); ; step++ {
				g.put("a/b/old")
				at := g.calls.Load() + step
				g.beforeCall.Store(new(func(call int64) {
					if call != at {
						return
					}
					if err := other.Delete(g.ctx, "a/b/old", Conditions{}); err != nil {
						g.Error(err)
					}
				}))
				if err := upload(); err != nil {
					g.Fatalf("%s, call %d: %v", name, step, err)
				}
				g.beforeCall.Store(nil)
				reached := g.calls.Load() >= at
				g.deleteAll("a/b/old", "a/b/new")
				if g.wantNames("/data", ""); !reached {
					break
				}
			}
		}
	})
}

// Bob may write to the directory, but could not create it again.
func TestPruningUnderAnotherUsersPut(t *testing.T) {
	withRig(t, func(g *rig) {
		g.must(g.root.Chmod(g.ctx, dir, 0o755))
		g.must(g.root.SetDefaultACL(g.ctx, dir, (&client.Attr{Mode: 0o777}).ACLEntries()))
		g.put("a/old")
		r := io.MultiReader(onRead(func() { g.deleteAll("a/old") }), bytes.NewReader(make([]byte, 5000)))
		_, err := g.gateway(bob).Put(g.ctx, "a/new", NewBody(r, 5000, ""), Metadata{}, Conditions{})
		g.must(err)
		g.deleteAll("a/new")
		g.wantNames(dir, "")

		g.put("closed/a/old")
		g.must(errors.Join(g.root.Chmod(g.ctx, dir, 0o777), g.root.Chmod(g.ctx, dir+"/closed", 0o755)))
		owner := g.b
		g.b = g.gateway(bob)
		u := g.upload("closed/a/new")
		g.must(owner.Delete(g.ctx, "closed/a/old", Conditions{}))
		g.must(g.complete(u, g.part(u, 1, []byte("x"))))
	})
}

// The hold of a killed gateway, or a copy of a hold, kept its directory for ever.
func TestOnlyAbandonedHoldsExpire(t *testing.T) {
	withRig(t, func(g *rig) {
		g.put("live/f", "dead/f")
		info, err := g.b.FS.Stat(g.ctx, dir+"/live")
		g.must(err)
		release := g.b.Hold(g.ctx, dir+"/live", info)
		names, err := g.b.FS.Listxattr(g.ctx, dir+"/live")
		g.must(err)
		g.must(g.b.FS.Setxattr(g.ctx, dir+"/dead", names[1], []byte("1"), client.XattrSet))
		time.Sleep(11 * time.Minute) // of virtual time
		g.deleteAll("live/f", "dead/f")
		g.wantNames(dir, "live")
		release()
		g.deleteAll("live/f")
		g.wantNames(dir, "")
	})
}
