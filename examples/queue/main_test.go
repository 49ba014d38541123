package main

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"dfs/client"
	"dfs/examples/internal/faulttest"
	"dfs/internal/suite"
)

// Each writer enqueues three messages and dequeues two. It creates a directory for each message,
// which fails if a message is consumed twice.
func TestEachMessageTakesEffectOnce(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	var put sync.Map
	consume := func(b *client.Batch, message string) { b.Mkdir("/jobs/"+message, 0o755) }
	faulttest.Run(t, func(ctx context.Context, w *faulttest.Writer) error {
		q, err := open(ctx, w.Client, "/jobs")
		for i := 0; i < 3 && err == nil; i++ {
			message := fmt.Sprint("done-", w.ID, "-", i)
			if err = q.put(ctx, message); err == nil {
				put.Store(message, true)
			}
		}
		if err == nil {
			_, err = q.take(ctx, 2, func(b *client.Batch, message string) {
				w.InjectFault()
				consume(b, message)
			})
		}
		return err
	}, func(ctx context.Context, t *testing.T, c *client.Client) {
		q, err := open(ctx, c, "/jobs")
		for n := 1; n > 0 && err == nil; {
			n, err = q.take(ctx, 100, consume)
		}
		if err != nil {
			t.Fatal(err)
		}
		count := 0
		for message := range put.Range {
			if _, err := c.Stat(ctx, fmt.Sprint("/jobs/", message)); err != nil {
				t.Error(err)
			}
			count++
		}
		if count != 3*faulttest.Writers {
			t.Errorf("%d messages were put in", count)
		}
	})
}

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}
