package rebuild

import (
	"testing"

	"dfs/internal/dfs"
	"dfs/master/chunks"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestFormerStripeIsWithheld(t *testing.T) {
	s := stripeAt(5, 10)
	fragments := fragmentsOn(s, 1, 2, 3, 4)
	fragments[2].Chunk, fragments[2].Pins = uint64(s.ID), []uint64{12}
	marked := NewFoundStripe(s.ID, fragments)
	if marked.AsRecorded([]dfs.ServerID{1, 2, 3, 4}, below90) {
		t.Error("the inventory would drop the mark")
	}
	corrupt := func(s *dfsv1.ReplicaState) { s.State = "corrupt" }
	for name, c := range map[string]struct {
		stripe   FoundStripe
		replicas states
		withheld bool
	}{
		"one mark": {stripe: marked, withheld: true},
		"a mark, and a replica from before the encode": {stripe: marked, replicas: replicasOn(10, 10, 5, 6), withheld: true},
		"a mark, and an unwritten replica":             {stripe: marked, replicas: with(replicasOn(15, 10, 5), corrupt)},
		"the absent half may have the marks":           {stripe: foundOn(s, 1, 2), withheld: true},
		"too few are absent for that":                  {stripe: foundOn(s, 1, 2, 3)},
	} {
		f, _ := Choose(nil, c.replicas, []FoundStripe{c.stripe}, below90)
		if f.Stripe == nil || (&chunks.Coding{Servers: f.Replicas}).Withheld() != c.withheld || f.Stale != c.withheld {
			t.Errorf("%s: %+v", name, f)
		}
	}
}
