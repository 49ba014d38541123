package coder

import (
	"testing"

	"dfs/master/internal/replica/replicatest"
)

func TestSurvey(t *testing.T) {
	type steps []func(w *world)
	var (
		otherRack  = func(w *world) { w.moveToRack("b", spareServer) }
		spareDies  = func(w *world) { w.kill(spareServer) }
		targetAway = func(w *world) { w.stop(4) }
	)
	for name, c := range map[string]struct {
		steps steps
		want  Obstacle
	}{
		"just enough servers":     {nil, 0},
		"one is away":             {steps{targetAway}, ServersAway},
		"one is dead":             {steps{func(w *world) { w.kill(4) }}, FewServers},
		"one is being drained":    {steps{func(w *world) { w.Server(4).Drain() }}, FewServers},
		"one has not registered":  {steps{func(w *world) { w.newLeader(1, 2, 3, 4, 5, 6, 7, 8) }}, ServersAway},
		"a rack of another class": {steps{otherRack}, LostWithRack},
		"that rack is dead":       {steps{otherRack, spareDies}, 0},
	} {
		run(t, name, func(w *world) {
			for _, step := range c.steps {
				step(w)
			}
			survey, r := w.coder.Survey(testGoal), w.Record(w.id)
			got := survey.Check(&r, replicatest.Length)
			w.check(got == c.want, "got the obstacle %q, want %q", got, c.want)
		})
	}
}
