package objects

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"os"
	"testing"
	"time"

	"dfs/client"
)

// storedSizes are those of an inline file and of one with a chunk.
var storedSizes = []int{100, 10_000}

// putEncoded stores an object that a program cannot decode without its metadata.
func (g *rig) putEncoded(key string, data []byte) Object {
	g.Helper()
	meta := Metadata{Headers: map[string]string{"content-encoding": "gzip", "x-amz-meta-schema": "mtime=2&size=1"}}
	o, err := g.b.Put(g.ctx, key, NewBody(bytes.NewReader(data), int64(len(data)), "CRC32"), meta, Conditions{})
	g.must(err)
	time.Sleep(time.Second) // in virtual time, so that a touch gives another time
	return o
}

// wantMetadata checks that a GET and a listing describe an object as it was stored.
func (g *rig) wantMetadata(after string, put Object, data []byte) Object {
	g.Helper()
	o := g.wantContent(put.Key, data)
	if o.ETag != put.ETag || o.Checksum != put.Checksum || !maps.Equal(o.Headers, put.Headers) {
		g.Errorf("%d bytes, after %s: the ETag is %s and the headers are %v", len(data), after, o.ETag, o.Headers)
	}
	if l, err := g.b.List(g.ctx, Query{Prefix: put.Key, Limit: 1}); err != nil || l.Objects[0].ETag != put.ETag {
		g.Errorf("%d bytes, after %s: the listing has another ETag: %v", len(data), after, err)
	}
	return o
}

func TestTouchKeepsMetadata(t *testing.T) {
	withRig(t, func(g *rig) {
		const path = dir + "/key"
		for _, size := range storedSizes {
			data := randomBytes(1, size)
			put := g.putEncoded("key", data)
			for _, at := range []time.Time{time.Unix(5, 0), time.Unix(0, 0), time.Unix(-5, 0), put.Modified.Add(time.Hour)} {
				g.must(g.root.Chtimes(g.ctx, path, at, at))
				if o := g.wantMetadata("a new time", put, data); !o.Modified.Equal(at) {
					g.Errorf("the object has the time %v, and its file %v", o.Modified, at)
				}
			}
			f, err := g.root.OpenFile(g.ctx, path, os.O_WRONLY, 0) // as touch(1) does
			g.must(err)
			g.must(g.root.Touch(g.ctx, path))
			g.must(f.Close())
			g.wantMetadata("touch", put, data)

			_, err = g.b.Update(g.ctx, "key", Conditions{}, func(o *Object) (Metadata, error) { return o.Metadata, nil })
			g.must(err)
			g.wantMetadata("touch and new tags", put, data)
		}
	})
}

// The gateway reads a file's attributes and its record in two calls.
func TestTouchAtEveryStepOfAGet(t *testing.T) {
	withRig(t, func(g *rig) {
		put := g.putEncoded("key", randomBytes(1, 100))
		for step, touched := int64(1), true; touched; step++ {
			touched = false
			at := g.calls.Load() + step
			g.beforeCall.Store(new(func(call int64) {
				if call == at {
					touched = g.root.Chtimes(g.ctx, dir+"/key", time.Time{}, time.Unix(step, 0)) == nil
				}
			}))
			c, err := g.b.Open(g.ctx, "key")
			g.beforeCall.Store(nil)
			g.must(err)
			if c.Close(g.ctx); c.ETag != put.ETag {
				g.Errorf("touch before call %d gives %+v", step, c.Object)
			}
		}
	})
}

func TestWriteEndsMetadataDespiteRestoredTime(t *testing.T) {
	const path = dir + "/key"
	for name, finish := range map[string]func(g *rig, f *client.File, at time.Time){
		"after the close": func(g *rig, f *client.File, at time.Time) {
			g.must(f.Close())
			g.must(g.root.Chtimes(g.ctx, path, at, at))
		},
		"before the close": func(g *rig, f *client.File, at time.Time) {
			g.must(g.root.Chtimes(g.ctx, path, at, at))
			g.must(f.Close())
		},
		"with the close": func(g *rig, f *client.File, at time.Time) {
			g.must(f.SetCloseTime(at))
			g.must(f.Close())
		},
		"by another client": func(g *rig, f *client.File, at time.Time) {
			g.must(g.b.FS.Touch(g.ctx, path))
			g.must(g.b.FS.Chtimes(g.ctx, path, at, at))
			g.must(f.Close())
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(g *rig) {
				for _, size := range storedSizes {
					put, data := g.putEncoded("key", randomBytes(1, size)), randomBytes(2, size)
					f, err := g.root.OpenFile(g.ctx, path, os.O_WRONLY, 0)
					g.must(err)
					_, err = f.Write(data)
					g.must(err)
					g.must(f.Sync(g.ctx))
					finish(g, f, put.Modified)
					if o := g.wantContent("key", data); o.ETag == put.ETag || o.Checksum.Value != "" || len(o.Headers) > 0 {
						g.Errorf("%d new bytes have the ETag %s and the headers %v", size, o.ETag, o.Headers)
					}
				}
			})
		})
	}
}

func TestChangeBetweenOpenAndRead(t *testing.T) {
	withRig(t, func(g *rig) {
		const path, size = dir + "/key", 50_000
		for _, writes := range []bool{false, true} {
			put := g.putEncoded("key", randomBytes(1, size))
			c, err := g.b.Open(g.ctx, "key")
			g.must(err)
			if g.must(g.root.Touch(g.ctx, path)); writes {
				f, err := g.root.OpenFile(g.ctx, path, os.O_WRONLY, 0)
				g.must(err)
				_, err = f.WriteString("new")
				g.must(errors.Join(err, f.Close(), g.root.Chtimes(g.ctx, path, put.Modified, put.Modified)))
			}
			_, err = io.ReadAll(c.Body(g.ctx, 0, size, ""))
			if c.Close(g.ctx); (err != nil) != writes {
				g.Errorf("with a write: %v; the read gives %v", writes, err)
			}
		}
	})
}

func TestRestoreBringsMetadataBack(t *testing.T) {
	withRig(t, func(g *rig) {
		const path = dir + "/key"
		for _, size := range storedSizes {
			data := randomBytes(1, size)
			put := g.putEncoded("key", data)
			g.must(g.root.Touch(g.ctx, path))
			_, err := g.root.CreateSnapshot(g.ctx, dir, "s")
			g.must(err)
			for name, change := range map[string]func() error{
				"touch":   func() error { return g.root.Touch(g.ctx, path) },
				"a write": func() error { return g.root.Truncate(g.ctx, path, 1) },
				"rm":      func() error { return g.root.Remove(g.ctx, path) },
			} {
				g.must(change())
				_, err = g.root.Restore(g.ctx, dir+"/.snapshot/s/key", path, client.RestoreOptions{Replace: true})
				g.must(err)
				g.wantMetadata(name+" and a restore", put, data)
			}
			g.must(g.root.DeleteSnapshot(g.ctx, dir, "s"))
		}
	})
}
