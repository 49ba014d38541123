package main

import (
	"slices"
	"strings"
)

// A mode is a way to run tests. A tier consists of one or more.
type mode struct {
	name     string
	packages func(*pkg) bool // nil: all
	takes    func(test) bool
	short    bool // with -short
	race     bool // with the race detector
	soak     bool // with suite.Effort's greater value
	defers   bool // suite.Later skips
	// selector is the flag that selects the tests, if it is not -run, and limit bounds each.
	selector, limit string
	timeout         string // of a job, if it may take more than 40 minutes
}

func isBenchmark(t test) bool { return strings.HasPrefix(t.name, "Benchmark") }
func isFuzzed(t test) bool    { return strings.HasPrefix(t.name, "Fuzz") }
func isTest(t test) bool      { return !isBenchmark(t) }

// racedInCI reports whether CI runs a package's short tests with the race detector. These packages
// have most of the concurrent code, and few of the slow tests.
func racedInCI(p *pkg) bool {
	return slices.Contains([]string{
		"master", "master/raftlog", "chunkserver", "client", "client/internal/chunkio", "client/internal/files",
		"internal/rpc", "internal/mountguard", "fusefs", "gateway",
	}, p.dir)
}

// tiers returns the modes of each tier. The tiers ci and later together run all that check runs.
func tiers() map[string][]mode {
	return map[string][]mode{
		"test": {{name: "short", takes: isTest, short: true}},
		"check": {
			{name: "full", takes: isTest},
			{name: "race", takes: isTest, short: true, race: true},
		},
		"ci": {
			{name: "full", takes: isTest, defers: true},
			{name: "race", packages: racedInCI, takes: isTest, short: true, race: true},
		},
		"later": {
			{name: "full", takes: func(t test) bool { return isTest(t) && t.deferred }},
			{name: "race", packages: func(p *pkg) bool { return !racedInCI(p) }, takes: isTest, short: true, race: true},
		},
		"soak": {
			{name: "soak", takes: func(t test) bool { return isTest(t) && t.soaks }, soak: true, timeout: "4h"},
			{name: "fuzz", takes: isFuzzed, selector: "fuzz", limit: "fuzztime=30s"},
			{name: "race", takes: isTest, race: true, timeout: "4h"},
			{name: "bench", takes: isBenchmark, selector: "bench", limit: "benchtime=1x"},
		},
	}
}
