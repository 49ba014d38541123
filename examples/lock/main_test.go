package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"dfs/client"
	"dfs/examples/internal/faulttest"
	"dfs/internal/suite"
)

// Each number is handed out once, and the file records the writer that received it.
func TestNumbersAreGivenOnce(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	var mu sync.Mutex
	given, failed := map[string]int64{}, 0
	faulttest.Run(t, func(ctx context.Context, w *faulttest.Writer) error {
		who := fmt.Sprint("writer-", w.ID)
		number, err := draw(ctx, w.Client, "/tickets", who, func(context.Context) { w.InjectFault() })
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			given[who] = number
		} else {
			failed++
		}
		return err
	}, func(ctx context.Context, t *testing.T, c *client.Client) {
		text, err := c.ReadFile(ctx, "/tickets")
		if err != nil {
			t.Fatal(err)
		}
		lines := strings.Split(strings.TrimSpace(string(text)), "\n")
		for who, number := range given {
			if number >= int64(len(lines)) || strings.TrimSpace(lines[number]) != fmt.Sprint(number, " ", who) {
				t.Errorf("%s has got %d, and the file does not say so", who, number)
			}
		}
		if failed < 7 || len(given) < 90 || len(lines) > len(given)+failed {
			t.Errorf("%d writers have got a number, %d an error; the file has %d", len(given), failed, len(lines))
		}
	})
}

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}
