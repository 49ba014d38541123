package master

import (
	"fmt"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

// The other tests shorten the interval, because an idle master costs CPU time.
func TestUploadsAreSearchedEverySixHours(t *testing.T) {
	if got := (Config{}).withDefaults().uploadSearchEvery; got != 6*time.Hour {
		t.Errorf("the interval is %v", got)
	}
}

func TestRuleAbortsUploads(t *testing.T) {
	const day = 24 * time.Hour
	var ahead atomic.Int64
	inBubble(t, func(t *testing.T, w *world) {
		begun := 0
		begin := func(home string, depth int, key string) string {
			begun++
			dir := fmt.Sprintf("%s/.s3-uploads-1000/%032x-%d", home, begun, depth)
			w.place(1000, dir+"/data")
			w.check(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path(dir), Mode: new(uint32(0o700))}))
			w.check(w.client.SetXattr(w.ctx(), &dfsv1.SetXattrRequest{Header: w.header(), Ref: path(dir), Name: []byte("user.s3"), Value: []byte("key=" + url.QueryEscape(key))}))
			return dir
		}
		slow := begin("/b", 0, "slow/k")
		w.check(w.client.CloseSession(w.ctx(), &dfsv1.CloseSessionRequest{Session: w.session}))
		w.check(nil, w.m.Close())
		ahead.Store(int64(8 * day))
		w.start()
		w.open()
		w.place(1000, "/b/tmp/object", "/b/tmp/log")
		gone := []string{begin("/b", 0, "tmp/k"), begin("/b/tmp", 1, "tmp/k"), "/b/tmp/log"}
		kept := []string{slow, begin("/b", 0, "k"), begin("/paused", 0, "tmp/k"), "/b/tmp/object"}
		for _, bucket := range []string{"/b", "/paused"} {
			w.check(w.client.SetExpiry(w.ctx(), &dfsv1.SetExpiryRequest{Header: w.header(), Ref: path(bucket), Home: []byte("root"), Clauses: []*dfsv1.ExpiryClause{
				{Prefix: []byte("tmp/log"), AgeNs: int64(8 * time.Minute)},
				{Prefix: []byte("tmp/"), AbortUploadsNs: int64(time.Minute)},
				{Prefix: []byte("slow/"), AbortUploadsNs: int64(30 * day)},
				{AbortUploadsNs: int64(time.Minute), Disabled: true},
			}}))
		}
		w.check(w.client.SetAttr(w.ctx(), &dfsv1.SetAttrRequest{Header: w.header(), Ref: path("/paused"), Uid: new(uint32(1001))}))
		time.Sleep(13 * time.Minute)
		w.wantThere(false, gone...)
		w.wantThere(true, kept...)
	}, func(c *Config) {
		c.SessionTTL, c.uploadSearchEvery = day, 6*time.Minute
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
}
