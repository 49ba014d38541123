package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"dfs/client"
	"dfs/examples/internal/faulttest"
	"dfs/internal/suite"
)

// Every audit finds the total with which the accounts were opened, and each final balance matches
// the transfers.
func TestMoneyIsKept(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	const accounts = 8
	var least, most [accounts]atomic.Int64 // bounds on each account's change
	audit := func(ctx context.Context, c *client.Client) (map[string]int, error) {
		all, err := balances(ctx, c, "/bank")
		sum := 0
		for _, has := range all {
			sum += has
		}
		if err == nil && sum != opening*len(all) {
			t.Errorf("the accounts have %d: %v", sum, all)
		}
		return all, err
	}
	rng := suite.Rand(t)
	faulttest.Run(t, func(ctx context.Context, w *faulttest.Writer) error {
		if err := w.MkdirAll(ctx, "/bank", 0o777); err != nil {
			return err
		}
		for range 3 {
			from, to, amount := rng.IntN(accounts), rng.IntN(accounts), rng.Int64N(50)
			err := transfer(ctx, w.Client, "/bank", fmt.Sprint(from), fmt.Sprint(to), int(amount))
			if errors.Is(err, errTooPoor) {
				continue
			}
			least[from].Add(-amount)
			most[to].Add(amount)
			if err != nil { // the transfer may have been committed
				return err
			}
			most[from].Add(-amount)
			least[to].Add(amount)
			w.InjectFault()
			time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond)
		}
		_, err := audit(ctx, w.Client)
		return err
	}, func(ctx context.Context, t *testing.T, c *client.Client) {
		all, err := audit(ctx, c)
		if err != nil || len(all) != accounts {
			t.Fatal(all, err)
		}
		for i := range accounts {
			if got := int64(all[fmt.Sprint(i)] - opening); got < least[i].Load() || got > most[i].Load() {
				t.Errorf("account %d has changed by %d, want %d to %d", i, got, least[i].Load(), most[i].Load())
			}
		}
	})
}

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}
