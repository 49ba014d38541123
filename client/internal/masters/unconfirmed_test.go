package masters

import (
	"slices"
	"testing"

	dfsv1 "dfs/proto/dfs/v1"
)

// scriptedTrust is a cache whose trust the test sets.
type scriptedTrust struct {
	Cache
	period  uint64
	trusted bool
}

func (c *scriptedTrust) Trust() (period uint64, ok bool) { return c.period, c.trusted }

// The reply of a leader that has asked no follower counts only if the client has trusted its cache
// throughout the call.
func TestUnconfirmedReplyNeedsUnbrokenTrust(t *testing.T) {
	const stream = 5
	first, second, none := scriptedTrust{period: 1, trusted: true}, scriptedTrust{period: 2, trusted: true}, scriptedTrust{period: 1}
	for name, tc := range map[string]struct {
		before, after scriptedTrust
		want          []uint64 // the stream that each request names
	}{
		"trust lasts":                 {first, first, []uint64{stream}},
		"trust ends":                  {first, none, []uint64{stream, 0}},
		"trust ends and begins again": {first, second, []uint64{stream, 0}},
		"trust begins":                {none, first, []uint64{0}},
	} {
		cache := tc.before
		m := &Conn{cache: &cache}
		m.stream.Store(stream)
		req, reply := &dfsv1.GetAttrRequest{}, &dfsv1.AttrReply{}
		var got []uint64
		err := m.invokeUnderTrust(req, reply, func() error {
			got, cache = append(got, req.GetStream()), tc.after
			return nil
		})
		if err != nil || !slices.Equal(got, tc.want) {
			t.Errorf("%s: the requests name the streams %v, want %v: %v", name, got, tc.want, err)
		}
	}
}
