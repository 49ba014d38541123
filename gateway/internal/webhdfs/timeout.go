package webhdfs

import (
	"context"
	"net/http"
	"sync"
	"time"
)

// longTaskTimeout bounds operations that process a whole tree or file before they respond. Hadoop's
// client waits for one minute.
const longTaskTimeout = 50 * time.Second

// longContext returns the context for such an operation. instead is the advice for the user after a
// timeout.
func (q *request) longContext(ctx context.Context, instead string) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, longTaskTimeout, refused.errorf("%s of %s timed out after %v: %s", q.op, q.path, longTaskTimeout, instead))
}

// longChange runs a change in a longContext, except for Hadoop's client, whose jobs cannot take
// advice. That client skips any number of "100 Continue" responses, and each restarts its timeout.
// change must not use the response.
func (q *request) longChange(instead string, change func(context.Context) error) error {
	if !isHadoop(q.r) || !q.r.ProtoAtLeast(1, 1) {
		ctx, cancel := q.longContext(q.r.Context(), instead)
		defer cancel()
		return change(ctx)
	}
	var keepAlive sync.WaitGroup
	defer keepAlive.Wait()
	ctx, cancel := context.WithCancel(q.r.Context())
	defer cancel()
	keepAlive.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(longTaskTimeout):
				_ = http.NewResponseController(q.w).SetWriteDeadline(time.Now().Add(2 * longTaskTimeout))
				q.w.WriteHeader(http.StatusContinue)
			}
		}
	})
	return change(ctx)
}
