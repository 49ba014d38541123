package group

import (
	"testing"
	"time"

	"dfs/internal/bubble"
)

func TestStrandedClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var s stranded
		for i, step := range []struct {
			after                time.Duration
			client, leader, want string
		}{
			{0, "x", "a", ""},
			{strandedAfter, "y", "a", ""},
			{0, "x", "a", "x"},
			{0, "x", "b", ""},
			{2 * strandedMemory, "x", "b", ""},
			{strandedAfter, "x", "b", "x"},
		} {
			time.Sleep(step.after)
			if s.record(step.client, step.leader); s.from(step.leader) != step.want || s.from("c") != "" {
				t.Errorf("step %d: %+v", i, s)
			}
		}
	})
}
