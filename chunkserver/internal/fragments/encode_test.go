package fragments

import (
	"context"
	"testing"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/erasure"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestDescribeRefusals(t *testing.T) {
	type request = dfsv1.DescribeStripeRequest
	type test struct {
		want    error
		prepare func(*cluster, *request)
	}
	each(t, map[string]test{
		"none":              {nil, func(*cluster, *request) {}},
		"older version":     {dfserr.ErrStaleVersion, func(_ *cluster, r *request) { r.Version-- }},
		"newer version":     {dfserr.ErrStaleVersion, func(_ *cluster, r *request) { r.Version++ }},
		"no replica":        {dfserr.ErrNotExist, func(_ *cluster, r *request) { r.Chunk++ }},
		"no parity":         {dfserr.ErrInvalid, func(_ *cluster, r *request) { r.Parity = 0 }},
		"a chunk's id":      {dfserr.ErrInvalid, func(_ *cluster, r *request) { r.Stripe = 1 }},
		"uncommitted":       {dfserr.ErrBusy, func(c *cluster, _ *request) { c.write(c.replica(), 0, []byte{1}) }},
		"damaged block":     {dfserr.ErrCorrupt, func(c *cluster, _ *request) { c.primary().flip(testChunk, 0) }},
		"damaged structure": {dfserr.ErrCorrupt, func(c *cluster, _ *request) { c.primary().wreck(testChunk) }},
		"hole": {dfserr.ErrUnsupported, func(c *cluster, _ *request) {
			must(c.t, c.replica().SetCommitted(c.write(c.replica(), int64(len(c.data))+1, []byte{1})))
		}},
		"empty": {dfserr.ErrUnsupported, func(c *cluster, r *request) {
			r.Chunk++
			_, err := c.primary().cfg.Store.Create(testChunk+1, testVersion)
			must(c.t, err)
		}},
		"overwritten meanwhile": {dfserr.ErrStaleVersion, func(c *cluster, _ *request) {
			c.primary().duringNextRead(func() { c.write(c.replica(), 0, []byte{1}) })
		}},
		"the parity does not decode": {dfserr.ErrInvalid, func(c *cluster, _ *request) {
			weaker, err := erasure.New(dfs.Code{Data: 3, Parity: 1})
			must(c.t, err)
			c.primary().coders[c.code] = weaker
		}},
	}, func(t *testing.T, tc test) {
		c := newUncoded(t, twoPlusTwo, 30_000)
		c.writeReplica(c.primary(), 1)
		req := c.describeRequest()
		tc.prepare(c, req)
		_, err := c.primary().Describe(t.Context(), req)
		wantErr(t, err, tc.want)
		c.primary().wantReport(isCorrupt(tc.want))
	})
}

func TestEachWrongParityIsNoticed(t *testing.T) {
	c := smallCluster(t, fourPlusTwo)
	e, err := c.primary().newEncoder(testChunk, testVersion, c.code)
	must(t, err)
	row, spare := [][]byte{{1}, {2}, {3}, {4}, {0}, {0}}, [][]byte{{0}, {0}}
	must(t, e.coder.Encode(row))
	for first := range row {
		must(t, e.checkDecodes(row, first, spare))
		for _, parity := range row[c.code.Data:] {
			parity[0]++
			wantErr(t, e.checkDecodes(row, first, spare), dfserr.ErrCorrupt)
			parity[0]--
		}
	}
}

// The parity fragment has two frames: its bytes and its table.
func TestComputeRefusals(t *testing.T) {
	type test struct {
		before, reading, sending func(*cluster)
		full                     bool // the receiver refuses the last of the frames
		frames                   int
		want                     error
	}
	stale := dfserr.ErrStaleVersion
	renew := func(c *cluster) { must(c.t, c.replica().SetVersion(testVersion+1)) }
	each(t, map[string]test{
		"none":             {frames: 2},
		"other mutations":  {want: stale, before: func(c *cluster) { c.stripe.LastSeq++ }},
		"fewer mutations":  {want: stale, before: func(c *cluster) { c.stripe.LastSeq-- }},
		"another length":   {want: stale, before: func(c *cluster) { c.stripe.Length-- }},
		"new version":      {want: stale, reading: renew},
		"late new version": {want: stale, frames: 2, sending: renew},
		"appended":         {want: stale, reading: func(c *cluster) { c.write(c.replica(), int64(len(c.data)), []byte{1}) }},
		"overwritten":      {want: stale, frames: 2, reading: func(c *cluster) { c.write(c.replica(), 0, []byte{1}) }},
		"bytes refused":    {want: dfserr.ErrNoSpace, frames: 1, full: true},
		"table refused":    {want: dfserr.ErrNoSpace, frames: 2, full: true},
		"deleted": {want: dfserr.ErrNotExist, frames: 2, sending: func(c *cluster) {
			must(c.t, c.primary().cfg.Store.Delete(testChunk, testVersion))
		}},
	}, func(t *testing.T, tc test) {
		c := smallCluster(t, twoPlusOne)
		if tc.before != nil {
			tc.before(c)
		}
		if tc.reading != nil {
			c.primary().duringNextRead(func() { tc.reading(c) })
		}
		frames, req := 0, &dfsv1.ComputeFragmentRequest{Stripe: c.stripe, Index: 2, Version: testVersion}
		err := c.primary().Compute(t.Context(), req, func(Piece) error {
			if frames++; frames == 1 && tc.sending != nil {
				tc.sending(c)
			}
			if tc.full && frames == tc.frames {
				return dfserr.ErrNoSpace
			}
			return nil
		})
		if wantErr(t, err, tc.want); frames != tc.frames {
			t.Errorf("%d frames were sent, want %d", frames, tc.frames)
		}
	})
}

func TestEncodersStopWhenCanceled(t *testing.T) {
	c := newCluster(t, twoPlusOne, 2*dfs.FrameSize, 2)
	canceledSoon := func() context.Context {
		ctx, cancel := context.WithCancel(t.Context())
		c.primary().duringNextRead(cancel)
		return ctx
	}
	_, err := c.primary().Describe(canceledSoon(), c.describeRequest())
	wantErr(t, err, context.Canceled)
	req := &dfsv1.ComputeFragmentRequest{Stripe: c.stripe, Version: testVersion}
	wantErr(t, c.primary().Compute(canceledSoon(), req, func(Piece) error { return nil }), context.Canceled)
}
