package webhdfs

import (
	"bytes"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"dfs/client"
	"dfs/gateway/internal/frontend"
	"dfs/internal/suite"
)

// interrupted calls change before the first bytes of a response.
type interrupted struct {
	*httptest.ResponseRecorder
	change func()
}

func (w *interrupted) Write(p []byte) (int, error) {
	if w.Body.Len() == 0 {
		w.change()
	}
	return w.ResponseRecorder.Write(p)
}

// A download used to succeed with parts of two versions of its file.
func TestDownloadWhileTheFileChanges(t *testing.T) {
	suite.Long(t)
	const size = 16 << 20 // more than the gateway reads ahead
	g, ctx := newRig(t), t.Context()
	c, err := g.cluster.Client(ctx, "reader")
	must(t, err)
	defer c.Close()
	v := &frontend.Principal{FS: c.As(client.Caller{}), Path: "/", Scheduler: frontend.NewScheduler()}
	var f *client.File
	open := func() {
		f, err = g.root.OpenFile(ctx, "/f", os.O_WRONLY|os.O_CREATE, 0o644)
		must(t, err)
	}
	write := func(letter string, offsets ...int64) func() {
		return func() {
			for _, off := range offsets {
				_, err := f.WriteAt([]byte(letter), off)
				must(t, err)
			}
		}
	}
	closeIt := func() { must(t, f.Close()) }
	chmod := func() { must(t, g.root.Chmod(ctx, "/f", 0o600)) }
	touch := func() { must(t, g.root.Chtimes(ctx, "/f", time.Unix(1, 0), time.Unix(1, 0))) }
	list := func() { g.play(t, "", do("GET /?op=LISTSTATUS", http.StatusOK)) }
	overwrite, extend := write("n", 0, size-1), write("n", size)
	type steps = []func()
	run := func(all steps) {
		for _, step := range all {
			step()
		}
	}
	for name, c := range map[string]struct {
		before, during steps
		broken         bool
	}{
		"overwrite":                 {steps{closeIt}, steps{open, overwrite, closeIt}, true},
		"overwrite of an open file": {nil, steps{overwrite}, true},
		"append":                    {steps{closeIt}, steps{open, extend, closeIt}, false},
		"append to an open file":    {nil, steps{extend}, false},
		"listing of an open file":   {nil, steps{list}, false},
		"touch":                     {steps{closeIt}, steps{touch}, false},
		"chmod":                     {steps{closeIt}, steps{chmod}, false},
	} {
		run(append(steps{open, write("o", 0, size-1)}, c.before...))
		w := &interrupted{httptest.NewRecorder(), func() { run(c.during) }}
		aborted := func() (err error) {
			defer func() { err, _ = recover().(error) }()
			g.front.Serve(w, g.request("GET /f?op=OPEN", http.NoBody, "User-Agent", "python-requests/2"), v)
			return nil
		}()
		body := w.Body.Bytes()
		if errors.Is(aborted, http.ErrAbortHandler) != c.broken || (len(body) < size) != c.broken || bytes.ContainsRune(body, 'n') {
			t.Errorf("%s: status %d with %d bytes, of which %d are new: %v", name, w.Code, len(body), bytes.Count(body, []byte("n")), aborted)
		}
		_ = f.Close() // It may be closed already.
		must(t, g.root.Remove(ctx, "/f"))
	}
}
