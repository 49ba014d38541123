package objects

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"dfs/client"
	"dfs/gateway/internal/s3/s3err"
	"dfs/internal/suite"
)

const stride = minPartBytes

func (g *rig) upload(key string) *Upload {
	g.Helper()
	u, err := g.b.CreateUpload(g.ctx, key, Metadata{}, "", "")
	g.must(err)
	return u
}

// tryPart uploads a part as a request of its own would.
func (g *rig) tryPart(u *Upload, number int, body Body) (Part, error) {
	u, err := u.b.Upload(g.ctx, u.Key, u.ID)
	if err != nil {
		return Part{}, err
	}
	return u.PutPart(g.ctx, number, body)
}

func (g *rig) part(u *Upload, number int, data []byte) Part {
	g.Helper()
	p, err := g.tryPart(u, number, bodyOf(data))
	if err != nil {
		g.Errorf("part %d: %v", number, err)
	}
	return p
}

func (g *rig) complete(u *Upload, parts ...Part) error {
	_, err := g.b.Complete(g.ctx, Completion{Key: u.Key, UploadID: u.ID, Parts: parts})
	return err
}

func (g *rig) wantCopied(want int64) {
	g.Helper()
	if got := g.copied.Swap(0); got != want {
		g.Errorf("%d bytes were copied, want %d", got, want)
	}
}

func TestEqualPartsAreWrittenOnce(t *testing.T) {
	suite.Long(t)
	withRig(t, func(g *rig) {
		const size = stride + 1<<20
		data, u := randomBytes(1, 2*size+stride), g.upload("a/key")
		other, err := g.gateway(ann).Upload(g.ctx, u.Key, u.ID)
		g.must(err)
		before, parts := g.written.Load(), make([]Part, 3)
		var writers sync.WaitGroup
		for i := range parts {
			writers.Go(func() {
				time.Sleep(time.Duration(len(parts)-i) * 100 * time.Millisecond) // The short last part comes first.
				parts[i] = g.part([]*Upload{u, other}[i%2], i+1, data[i*size:min(len(data), (i+1)*size)])
			})
		}
		writers.Wait()
		g.must(g.complete(u, parts...))
		ratio := float64(g.written.Load()-before) / float64(len(data))
		if g.Logf("a replica got %.4f times the length", ratio); ratio < 1 || ratio > 1.05 {
			g.Fail()
		}
		time.Sleep(5 * time.Second) // Nothing that the master does later may change the ETag.
		if o := g.wantContent("a/key", data); o.ETag != multipartETag(parts) {
			g.Errorf("the ETag is %s", o.ETag)
		}
		g.wantNames(dir, "a")

		g.must(g.complete(u, parts...))
		g.wantCode("another list", g.complete(u, parts[:2]...), s3err.NoSuchUpload)
		_, err = other.PutPart(g.ctx, 4, bodyOf(nil))
		g.wantCode("a late part", err, s3err.NoSuchUpload)
	})
}

func TestPartsOutsideTheirSlots(t *testing.T) {
	suite.Long(t)
	withRig(t, func(g *rig) {
		data := randomBytes(1, 2*stride+100)
		type part struct{ number, from, to int }
		for name, c := range map[string]struct {
			sent   []part
			listed []int // indexes in sent
			copied int64
		}{
			"unequal":       {[]part{{1, 0, stride + 1}, {2, stride + 1, 2*stride + 1}, {3, 2*stride + 1, 2*stride + 9}}, []int{0, 1, 2}, 2*stride + 9},
			"long last":     {[]part{{1, 0, stride}, {2, stride, 2*stride + 1}}, []int{0, 1}, stride + 1},
			"last first":    {[]part{{2, stride, stride + 7}, {1, 0, stride}}, []int{1, 0}, 7},
			"gap":           {[]part{{1, 0, stride}, {MaxParts, stride, stride + 7}}, []int{0, 1}, stride + 7},
			"replaced":      {[]part{{1, 9, 99}, {1, 0, 20}}, []int{1}, 20},
			"unlisted tail": {[]part{{1, 0, 5000}, {2, 0, 5000}}, []int{0}, 0},
			"empty":         {[]part{{1, 0, 0}}, []int{0}, 0},
		} {
			u := g.upload(name)
			var sent, listed []Part
			for _, p := range c.sent {
				sent = append(sent, g.part(u, p.number, data[p.from:p.to]))
			}
			size := int64(0)
			for _, i := range c.listed {
				listed, size = append(listed, sent[i]), size+sent[i].Size
			}
			g.Log(name)
			g.must(g.complete(u, listed...))
			g.wantContent(name, data[:size])
			g.wantCopied(c.copied)
		}
	})
}

// TestStalledPart holds the first attempt of a part until its retry has been published.
func TestStalledPart(t *testing.T) {
	withRig(t, func(g *rig) {
		u, good, stale := g.upload("key"), randomBytes(1, 10_000), randomBytes(2, 10_000)
		first, err := g.gateway(ann).Upload(g.ctx, u.Key, u.ID)
		g.must(err)
		var etag string
		_, err = first.PutPart(g.ctx, 1, NewBody(io.MultiReader(onRead(func() {
			g.must(g.complete(u, g.part(u, 1, good)))
			etag = g.wantContent("key", good).ETag
		}), bytes.NewReader(stale)), 10_000, ""))
		g.wantCode("the stalled part", err, s3err.NoSuchUpload)
		if o := g.wantContent("key", good); o.ETag != etag {
			g.Errorf("the ETag has changed from %s to %s", etag, o.ETag)
		}
	})
}

func TestFailedPartsAndCompletions(t *testing.T) {
	withRig(t, func(g *rig) {
		u, good := g.upload("key"), randomBytes(1, 10_000)
		fail := func() {
			r := io.MultiReader(bytes.NewReader(make([]byte, len(good))), iotest.ErrReader(io.ErrClosedPipe))
			if _, err := g.tryPart(u, 1, NewBody(r, int64(len(good)), "")); !errors.Is(err, io.ErrClosedPipe) {
				g.Errorf("a broken part: %v", err)
			}
		}
		fail()
		p := g.part(u, 1, good)
		fail()
		second := g.part(u, 2, good)
		g.wantCode("order", g.complete(u, second, p), s3err.InvalidPartOrder)
		g.wantCode("small", g.complete(u, p, second), s3err.EntityTooSmall)
		g.wantCode("etag", g.complete(u, Part{Number: 1, ETag: emptyETag}), s3err.InvalidPart)
		g.put("key")
		_, err := g.b.Complete(g.ctx, Completion{Key: u.Key, UploadID: u.ID, Parts: []Part{p}, Conditions: Conditions{Absent: true}})
		g.wantCode("condition", err, s3err.PreconditionFailed)
		g.must(g.b.Delete(g.ctx, "key", Conditions{}))
		for _, id := range []string{"", "../" + u.ID, u.ID + "1"} {
			_, err := g.b.Upload(g.ctx, u.Key, id)
			g.wantCode(id, err, s3err.NoSuchUpload)
		}

		// A completion that loses against its own repetition still succeeds.
		var requests sync.WaitGroup
		for _, b := range []Bucket{g.b, g.gateway(ann), g.b} {
			requests.Go(func() {
				if _, err := b.Complete(g.ctx, Completion{Key: u.Key, UploadID: u.ID, Parts: []Part{p}, Conditions: Conditions{Absent: true}}); err != nil {
					g.Error(err)
				}
			})
		}
		requests.Wait()
		g.wantContent("key", good)
		g.wantCopied(0)
		g.wantNames(dir, "key")
	})
}

// TestCompletionAfterACrash continues an upload whose gateway has died with a seal and a claim.
func TestCompletionAfterACrash(t *testing.T) {
	withRig(t, func(g *rig) {
		u, data := g.upload("key"), randomBytes(1, 10_000)
		p, second := g.part(u, 1, data), g.part(u, 2, data)
		g.must(u.sealParts(g.ctx, &Completion{Parts: []Part{p}}, &draft{}))
		c, err := u.claimAll(g.ctx, []Part{p})
		g.must(err)
		closeFile(g.ctx, c.data)
		_, err = g.tryPart(u, 1, bodyOf(nil))
		g.wantCode("a part", err, s3err.NoSuchUpload)
		g.wantCode("another list", g.complete(u, second), s3err.InvalidPart)
		g.must(g.complete(u, p))
		g.wantContent("key", data)
	})
}

func TestQuota(t *testing.T) {
	withRig(t, func(g *rig) {
		g.must(g.root.Admin().SetQuota(g.ctx, dir, client.QuotaChange{Space: new(int64(100_000))}))
		u, data := g.upload("key"), randomBytes(1, 1000)
		g.part(u, 1, data)
		p := g.part(u, MaxParts, data) // The hole before its slot would exceed the quota.
		g.must(g.complete(u, p))
		g.wantContent("key", data)
		if err := g.tryPut("large", string(make([]byte, 50_000))); !errors.Is(err, client.ErrQuota) {
			g.Errorf("beyond the quota: %v", err)
		}
		g.wantNames(dir, "key")
	})
}

func TestListUploads(t *testing.T) {
	withRig(t, func(g *rig) {
		var want []string
		for _, key := range []string{"aged", "b", "a", "b", "d/1", "d/2"} {
			time.Sleep(time.Millisecond)
			u := g.upload(key)
			if key == "aged" { // a wrong clock must not make the gateway remove it
				g.must(g.root.Chtimes(g.ctx, u.path(""), time.Time{}, time.Now().Add(-365*24*time.Hour)))
			}
			if key[0] != 'd' {
				want = append(want, key+u.ID)
			}
		}
		slices.Sort(want)
		var got []string
		for page := (UploadListing{}); ; {
			var err error
			page, err = g.b.Uploads(g.ctx, Query{Delimiter: "/", After: page.NextKey, Limit: 2}, page.NextID)
			g.must(err)
			for _, u := range page.Uploads {
				got = append(got, u.Key+u.ID)
				g.must(u.Abort(g.ctx))
				g.wantCode("a second abort", u.Abort(g.ctx), s3err.NoSuchUpload)
			}
			if got = append(got, page.Prefixes...); page.NextKey == "" {
				break
			}
		}
		if want = append(want, "d/"); !slices.Equal(got, want) {
			g.Errorf("got %q, want %q", got, want)
		}
	})
}
