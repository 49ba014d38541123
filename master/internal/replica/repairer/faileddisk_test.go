package repairer

import (
	"testing"
)

func TestAdoptCopies(t *testing.T) {
	table(t, map[string]string{
		"readonly joining":      "1 2",
		"joining readonly":      "1 2",
		"readonly dead joining": "1 3",
		"readonly":              "1",

		"readonly joining+oldSeq":     "1",
		"readonly joining+oldVersion": "1",
		"readonly joining+unusable":   "1",
		"readonly+empty joining+gone": "1",

		"readonly joining+!Stat":                "1 (2), failed",
		"readonly+!Stat joining":                "1 (2), failed",
		"readonly+writable joining":             "1 (2), failed",
		"readonly+unusable joining":             "1 (2), failed",
		"restarted+readonly+torn dead joining":  "1 2 (3), failed",
		"readonly+away dead joining":            "1 2 (3), failed",
		"!Reconfigure: readonly joining+oldSeq": "1 (2), failed",
		"!CutDone: readonly joining":            "1 (2), failed",

		"readonly away joining":  "1 2 (3)",
		"readonly+stale joining": "1 (2)",
		"dead joining":           "1 (2)",
	}, func(f *fixture) string { return f.outcome(f.r.adoptCopies(f.ctx, f.id) != nil) })
}

func TestAdoptionReplacesTheActivation(t *testing.T) {
	with(t, "!Activate: readonly joining", func(f *fixture) {
		expect(f, "members", f.outcome(f.r.synchronize(f.ctx, f.id) != nil), "1 2")
		expect(f, "tasks for further copies", f.queued(), 1)
	})
}

func TestCopyWaitsForHungDisk(t *testing.T) {
	table(t, map[string]string{
		"readonly+hung+writable":       "waits",
		"readonly+!Stat":               "waits",
		"readonly+hung+failedDisk":     "joins",
		"readonly+writable":            "joins",
		"readonly+hung+writable whole": "joins",
	}, func(f *fixture) string {
		if rec := f.record(); f.r.waitsForHungDisk(f.ctx, f.id, rec, rec.Replicas[0]) {
			return "waits"
		}
		return "joins"
	})
}
