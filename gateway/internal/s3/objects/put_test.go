package objects

import (
	"bytes"
	"errors"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/suite"
)

func TestKeysAndDirectories(t *testing.T) {
	withRig(t, func(g *rig) {
		g.put("file", "a/b/c", "a/b/d", "e/", "e/f")
		g.must(g.root.Symlink(g.ctx, "nowhere", dir+"/dangling"))
		for key, code := range map[string]s3err.Code{
			"../x": s3err.InvalidArgument, "a//b": s3err.InvalidArgument, "a/./b": s3err.InvalidArgument, "/x": s3err.InvalidArgument,
			"x\x00": s3err.InvalidArgument, "a/.s3-uploads-0/x": s3err.InvalidArgument,
			strings.Repeat("x", 256): s3err.KeyTooLong, strings.Repeat("x/", 512) + "x": s3err.KeyTooLong,
			"file/x": s3err.ObjectParentIsFile, "file/x/y": s3err.ObjectParentIsFile, "file/": s3err.ObjectParentIsFile,
			"dangling/x": s3err.ObjectParentIsFile, "a/b": s3err.ExistingObjectIsDirectory,
		} {
			g.wantCode(key, g.tryPut(key, ""), code)
		}
		g.wantCode("data in a directory", g.tryPut("d/", "x"), s3err.DirectoryObjectContainsData)
		for _, key := range []string{"a", "a/", "e", "file/", "file/x"} {
			_, _, err := g.get(g.b, key)
			g.wantCode(key, err, s3err.NoSuchKey)
			g.must(g.b.Delete(g.ctx, key, Conditions{}))
		}
		_, _, err := g.get(g.b, "dangling")
		g.wantCode("a dangling link", err, s3err.NoSuchKey)
		g.wantNames(dir, "a dangling e file")
		g.wantCode("removal", g.b.Remove(g.ctx), s3err.BucketNotEmpty)

		// A directory stays if a PUT has named it, or if it belongs to another user.
		g.must(g.root.Mkdir(g.ctx, dir+"/mounted", 0o777))
		g.put("mounted/x")
		for _, key := range []string{"a/b/c", "a/b/d", "e/f", "mounted/x"} {
			g.must(g.b.Delete(g.ctx, key, Conditions{}))
		}
		g.wantNames(dir, "dangling e file mounted")
		g.put("e/f", "dangling")
		for _, key := range []string{"e/", "e/f", "mounted/", "file", "dangling"} {
			g.must(g.b.Delete(g.ctx, key, Conditions{}))
		}
		g.wantNames(dir, "")

		_, err = g.b.CreateUpload(g.ctx, "unfinished", Metadata{}, "", "")
		g.must(err)
		g.must(g.b.Remove(g.ctx))
		g.wantCode("put", g.tryPut("a/b", ""), s3err.NoSuchBucket)
		g.wantNames("/s3", "")
	})
}

func TestRefusedBucketRemovalRemovesNothing(t *testing.T) {
	withRig(t, func(g *rig) {
		u := g.upload("key")
		p := g.part(u, 1, []byte("text"))
		g.must(g.root.Chmod(g.ctx, "/s3", 0o755))
		if err := g.b.Remove(g.ctx); !errors.Is(err, client.ErrPermission) {
			g.Errorf("without access to the directory of the buckets: %v", err)
		}
		g.must(g.complete(u, p))
	})
}

// Listings hide every name with the reserved prefix, but not all of them hold uploads.
func TestBucketRemovalKeepsOtherHiddenNames(t *testing.T) {
	withRig(t, func(g *rig) {
		const saved = reservedPrefix + "-1000.saved"
		g.must(g.b.FS.Mkdir(g.ctx, dir+"/"+saved, 0o755))
		g.must(g.b.FS.WriteFile(g.ctx, dir+"/"+saved+"/file", []byte("text"), 0o644))
		g.wantCode("removal", g.b.Remove(g.ctx), s3err.BucketNotEmpty)
		g.wantNames(dir+"/"+saved, "file")
	})
}

// A directory that gets a quota, an ACL or another mode must not lose them with its last object.
func TestPutMakesADirectoryPermanent(t *testing.T) {
	withRig(t, func(g *rig) {
		g.put("team/file", "team/")
		g.must(g.b.Delete(g.ctx, "team/file", Conditions{}))
		g.wantNames(dir, "team")
	})
}

// A user could get rid of an administrator's quota by deleting the last object below it.
func TestImplicitDirectoryKeepsItsQuota(t *testing.T) {
	withRig(t, func(g *rig) {
		g.put("team/sub/file")
		g.must(g.root.Admin().SetQuota(g.ctx, dir+"/team", client.QuotaChange{Names: new(int64(3))}))
		g.must(g.b.Delete(g.ctx, "team/sub/file", Conditions{}))
		g.wantNames(dir+"/team", "")
		if err := g.tryPut("team/a/b/file", ""); !errors.Is(err, client.ErrQuota) {
			g.Errorf("beyond the quota: %v", err)
		}
	})
}

func TestImplicitDirectoryKeepsItsPolicy(t *testing.T) {
	withRig(t, func(g *rig) {
		g.put("team/sub/file")
		g.must(g.root.Admin().SetPolicy(g.ctx, dir+"/team", client.Policy{Replication: 2}))
		g.must(g.b.Delete(g.ctx, "team/sub/file", Conditions{}))
		g.wantNames(dir+"/team", "")
	})
}

func TestLongestKey(t *testing.T) {
	suite.Long(t)
	withRig(t, func(g *rig) {
		key := strings.Repeat("abcdefg/", 127) + "12345678"
		g.put(key)
		g.wantContent(key, []byte(key))
		g.must(g.b.Delete(g.ctx, key, Conditions{}))
		g.wantNames(dir, "")
	})
}

func TestSmallPutIsOneCommit(t *testing.T) {
	withRig(t, func(g *rig) {
		index := func(key string) uint64 {
			_, err := g.b.Put(g.ctx, key, bodyOf(make([]byte, 1024)), Metadata{Headers: map[string]string{"content-type": "a/b"}}, Conditions{})
			g.must(err)
			info, err := g.root.Stat(g.ctx, dir+"/"+key)
			g.must(err)
			return uint64(info.Attr.Version)
		}
		last := index("first")
		for _, key := range []string{"new", "new", "in/new/directories"} {
			now := index(key)
			if now != last+1 {
				g.Errorf("%s took %d commits", key, now-last)
			}
			last = now
		}
	})
}

func TestFailedPutKeepsTheOldObject(t *testing.T) {
	withRig(t, func(g *rig) {
		g.put("key")
		for _, size := range []int{10, 100_000} {
			data := make([]byte, size)
			for name, r := range map[string]io.Reader{
				"short": bytes.NewReader(data[1:]), "long": bytes.NewReader(append(data, 0)),
				"unverified": io.MultiReader(bytes.NewReader(data), iotest.ErrReader(io.ErrClosedPipe)),
			} {
				if _, err := g.b.Put(g.ctx, "key", NewBody(r, int64(size), ""), Metadata{}, Conditions{}); err == nil {
					g.Errorf("a %s body of %d bytes was accepted", name, size)
				}
				g.wantContent("key", []byte("key"))
			}
		}
	})
}

func TestFilesOfOtherClients(t *testing.T) {
	withRig(t, func(g *rig) {
		data, path := randomBytes(1, 10_000), dir+"/key"
		meta := Metadata{Headers: map[string]string{"content-type": "a/b", "x-amz-meta-md5": "\xe9"}, Tags: []Tag{{"k", "v"}}}
		put, err := g.b.Put(g.ctx, "key", NewBody(bytes.NewReader(data), 10_000, "CRC32"), meta, Conditions{})
		g.must(err)
		g.must(g.root.Chmod(g.ctx, path, 0o640))
		if o := g.wantContent("key", data); o.ETag != put.ETag || o.Checksum != put.Checksum || o.Headers["x-amz-meta-md5"] != "\xe9" {
			g.Errorf("after chmod: %+v, want %+v", o, put)
		}

		f, err := g.root.OpenFile(g.ctx, path, os.O_WRONLY|os.O_APPEND, 0)
		g.must(err)
		_, err = f.WriteString("more")
		g.must(err)
		o := g.wantContent("key", append(data, "more"...))
		if !strings.HasSuffix(o.ETag, "-1") || o.Checksum.Value != "" || len(o.Headers) != 1 || len(o.Tags) != 1 {
			g.Errorf("after an append: %+v", o)
		}
		_, err = g.b.Put(g.ctx, "key", bodyOf(nil), Metadata{}, Conditions{ETags: []string{"*"}})
		g.wantCode("If-Match while a mount writes", err, s3err.ConditionalRequestConflict)
		g.must(f.Close())

		// A replacement keeps the permissions, and needs the right to write the old file.
		for _, text := range []string{"small", string(data)} {
			g.must(g.tryPut("key", text))
			g.wantContent("key", []byte(text))
			if info, err := g.root.Stat(g.ctx, path); err != nil || info.Mode() != 0o640 {
				g.Errorf("the replacement is %v: %v", info, err)
			}
		}
		g.must(g.root.Chmod(g.ctx, dir, 0o777))
		other := g.gateway(bob)
		if _, err := other.Put(g.ctx, "key", bodyOf(nil), Metadata{}, Conditions{}); !errors.Is(err, client.ErrPermission) {
			g.Errorf("another user's PUT: %v", err)
		}
		if l, err := other.List(g.ctx, Query{Limit: 1}); err != nil || l.Objects[0].ETag == put.ETag {
			g.Errorf("a user who may not read the file sees its MD5: %+v, %v", l, err)
		}
	})
}

func TestConditionalWritesAreAtomic(t *testing.T) {
	withRig(t, func(g *rig) {
		gateways := []Bucket{g.b, g.gateway(ann)}
		for _, padding := range []string{"", strings.Repeat(" ", 5000)} {
			key := "new/directory/" + strconv.Itoa(len(padding))
			var creators atomic.Int32
			var writers sync.WaitGroup
			for i := range 4 {
				b := gateways[i%2]
				writers.Go(func() {
					_, err := b.Put(g.ctx, key, bodyOf([]byte("0"+padding)), Metadata{}, Conditions{Absent: true})
					if err == nil {
						creators.Add(1)
					}
					for added := 0; added < 2 && (err == nil || hasCode(err, s3err.PreconditionFailed)); {
						o, data, _ := g.get(b, key)
						n, _ := strconv.Atoi(strings.TrimSpace(string(data)))
						if _, err = b.Put(g.ctx, key, bodyOf([]byte(strconv.Itoa(n+1)+padding)), Metadata{}, Conditions{ETags: []string{o.ETag}}); err == nil {
							added++
						}
					}
					if err != nil {
						g.Error(err)
					}
				})
			}
			writers.Wait()
			if g.wantContent(key, []byte("8"+padding)); creators.Load() != 1 {
				g.Errorf("%d writers have created the key", creators.Load())
			}
			g.wantCode("delete", g.b.Delete(g.ctx, key, Conditions{ETags: []string{"0"}}), s3err.PreconditionFailed)
		}

		g.loseReply.Store(true)
		_, err := g.b.Put(g.ctx, "once", bodyOf(nil), Metadata{}, Conditions{Absent: true})
		if err != nil || g.loseReply.Load() {
			g.Errorf("a write whose reply was lost: %v", err)
		}
	})
}

// TestPutWhileItsDirectoryIsRemoved deletes the last key of an implicit directory in mid-upload.
func TestPutWhileItsDirectoryIsRemoved(t *testing.T) {
	withRig(t, func(g *rig) {
		g.put("a/old")
		data := randomBytes(1, 10_000)
		r := io.MultiReader(onRead(func() { g.must(g.b.Delete(g.ctx, "a/old", Conditions{})); g.wantNames(dir, "") }), bytes.NewReader(data))
		_, err := g.b.Put(g.ctx, "a/new", NewBody(r, 10_000, ""), Metadata{}, Conditions{})
		g.must(err)
		g.wantContent("a/new", data)
	})
}

// onRead is an empty reader that calls a function.
type onRead func()

func (f onRead) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

func TestConfinedKey(t *testing.T) {
	withRig(t, func(g *rig) {
		g.put("secret", "team/file")
		g.must(g.b.FS.Symlink(g.ctx, "../secret", dir+"/team/link"))
		key, _, err := g.b.FS.AccessKeys().Create(g.ctx, client.KeyOptions{Path: dir + "/team", Life: time.Hour})
		g.must(err)
		c, who := g.b.FS.Gateway().As(key, nil)
		b := g.bucketOf(&frontend.Principal{FS: c, User: who, Path: key.Path})
		for _, key := range []string{"secret", "team/link"} {
			if _, _, err := g.get(b, key); !errors.Is(err, client.ErrPermission) {
				g.Errorf("GET %s: %v", key, err)
			}
		}
		if l, err := b.List(g.ctx, Query{Limit: 10}); err != nil || keysOf(l) != "team/file" {
			g.Errorf("the listing has %q: %v", keysOf(l), err)
		}
		g.wantCode("create", b.Create(g.ctx, Metadata{}), s3err.BucketAlreadyOwnedByYou)

		u, err := b.CreateUpload(g.ctx, "team/sub/big", Metadata{}, "", "")
		g.must(err)
		if l, err := b.Uploads(g.ctx, Query{Limit: 10}, ""); err != nil || len(l.Uploads) != 1 {
			g.Errorf("uploads: %+v, %v", l, err)
		}
		_, err = b.Complete(g.ctx, Completion{Key: u.Key, UploadID: u.ID, Parts: []Part{g.part(u, 1, []byte("x"))}})
		g.must(err)
		g.wantNames(dir+"/team", "file link sub")
	})
}

func TestNoMaster(t *testing.T) {
	withRig(t, func(g *rig) {
		u := g.upload("key")
		g.must(g.cluster.KillMaster(g.ctx))
		for name, call := range map[string]func() error{
			"put":    func() error { return g.tryPut("key", "") },
			"get":    func() error { _, _, err := g.get(g.b, "key"); return err },
			"delete": func() error { return g.b.Delete(g.ctx, "key", Conditions{}) },
			"list":   func() error { _, err := g.b.List(g.ctx, Query{Limit: 1}); return err },
			"part":   func() error { _, err := u.PutPart(g.ctx, 1, bodyOf([]byte("x"))); return err },
			"complete": func() error {
				_, err := g.b.Complete(g.ctx, Completion{Key: u.Key, UploadID: u.ID, Parts: []Part{{Number: 1}}})
				return err
			},
		} {
			began := time.Now()
			if err := call(); !frontend.IsUnavailable(err) || time.Since(began) > 10*time.Second {
				g.Errorf("%s: %v after %v of virtual time", name, err, time.Since(began))
			}
		}
	})
}
