package webhdfs

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"time"
)

const (
	batchEntries = 1000     // of LISTSTATUS_BATCH, as in HDFS
	listBuffer   = 64 << 10 // bytes of a listing that are sent at a time
	// slowReader is how long a client may leave a part of a listing unread.
	slowReader = time.Minute
)

// watchdog applies the timeout of frontend.WithMasterTimeout to a task of many RPCs. Each reply
// restarts it.
type watchdog struct {
	timer   *time.Timer
	timeout time.Duration
}

// watch returns a context that ends with the request, or with the cause DeadlineExceeded if the
// watchdog is not fed in time. The timeout is the time that quick has left.
func (q *request) watch(quick context.Context) (context.Context, watchdog, func()) {
	deadline, _ := quick.Deadline()
	ctx, cancel := context.WithCancelCause(q.r.Context())
	dog := watchdog{timeout: time.Until(deadline)}
	dog.timer = time.AfterFunc(dog.timeout, func() { cancel(context.DeadlineExceeded) })
	return ctx, dog, func() {
		dog.timer.Stop()
		cancel(nil)
	}
}

func (w watchdog) feed() { w.timer.Reset(w.timeout) }

// withCause replaces an error that a cancelled context has produced with the context's cause.
func withCause(ctx context.Context, err error) error {
	if _, explained := errors.AsType[*exception](err); err != nil && !explained && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// list streams a directory of any size.
func (q *request) list(quick context.Context) error {
	ctx, dog, stop := q.watch(quick)
	defer stop()
	out, begun, comma := bytes.NewBufferString(`{"FileStatuses":{"FileStatus":[`), false, ""
	encoder, control := json.NewEncoder(out), http.NewResponseController(q.w)
	send := func() error {
		dog.timer.Stop()
		begun = true
		typeJSON(q.w, q.r)
		_ = control.SetWriteDeadline(time.Now().Add(slowReader)) // not every writer supports deadlines
		_, err := out.WriteTo(q.w)
		return err
	}
	err := q.entries(ctx, "", func(s fileStatus) (err error) {
		defer dog.feed()
		out.WriteString(comma)
		comma = ","
		if err = encoder.Encode(s); err == nil && out.Len() >= listBuffer {
			err = send()
		}
		return err
	})
	if err == nil {
		out.WriteString("]}}\n")
		err = send()
	}
	if err != nil && begun {
		panic(http.ErrAbortHandler)
	}
	return withCause(ctx, err)
}

// listBatch sends one page of a directory. It reports 0 or 1 remaining entries, because clients
// only test whether any remain.
func (q *request) listBatch(ctx context.Context) error {
	batch, remaining := []fileStatus{}, 0
	err := q.entries(ctx, decodeName(q.params.Get("startafter")), func(s fileStatus) error {
		if len(batch) == batchEntries {
			remaining = 1
			return fs.SkipAll
		}
		batch = append(batch, s)
		return nil
	})
	if err != nil {
		return err
	}
	return q.reply(object{"DirectoryListing": object{
		"partialListing": object{"FileStatuses": object{"FileStatus": batch}}, "remainingEntries": remaining,
	}})
}
