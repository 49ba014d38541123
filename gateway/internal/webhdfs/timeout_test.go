package webhdfs

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"dfs/internal/bubble"
)

type statuses struct {
	http.ResponseWriter
	sent []int
}

func (w *statuses) WriteHeader(status int) { w.sent = append(w.sent, status) }

// distcp could not join the parts of a file that takes over 50 seconds to copy.
func TestLongChange(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for hadoop, want := range map[string][]int{"": nil, "true": {100, 100, 100}} {
			w := &statuses{}
			q := &request{w: w, r: httptest.NewRequest("POST", "/", nil)}
			q.r.Header.Set("X-Hadoop-Accept-EZ", hadoop)
			err := q.longChange("", func(ctx context.Context) error {
				time.Sleep(3 * time.Minute)
				return ctx.Err()
			})
			if (err == nil) != (want != nil) || !slices.Equal(w.sent, want) {
				t.Errorf("Hadoop %q: sent %v: %v", hadoop, w.sent, err)
			}
		}
	})
}
