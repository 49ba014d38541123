package main

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/examples/internal/faulttest"
	"dfs/internal/suite"
)

// The value always lies between the sum of the acknowledged additions and that of the attempted
// ones.
func TestEachAdditionCountsOnce(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	var tried, added atomic.Int64
	look := func(ctx context.Context, k *counter) error {
		least := added.Load()
		got, err := k.value(ctx)
		if most := tried.Load(); err == nil && (got < least || got > most) {
			t.Errorf("the value is %d, and must be from %d to %d", got, least, most)
		}
		return err
	}
	faulttest.Run(t, func(ctx context.Context, w *faulttest.Writer) error {
		k, err := open(ctx, w.Client, "/visits")
		for i := 0; i < 5 && err == nil; i++ {
			if i == 2 {
				w.InjectFault()
			}
			n := int64(1 + w.ID)
			tried.Add(n)
			if err = k.add(ctx, n); err == nil {
				added.Add(n)
				time.Sleep(100 * time.Millisecond)
			}
		}
		if err != nil {
			return err
		}
		return look(ctx, k)
	}, func(ctx context.Context, t *testing.T, c *client.Client) {
		k, err := open(ctx, c, "/visits")
		if err == nil {
			err = look(ctx, k)
		}
		if _, none := c.Stat(ctx, "/visits/sum"); err != nil || none != nil {
			t.Fatal(err, none)
		}
	})
}

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}
