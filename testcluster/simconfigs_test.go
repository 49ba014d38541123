package testcluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"dfs/internal/suite"
)

// This file has the configurations of both simulations. A seed that has failed becomes a row of its
// table, with the configuration that the run has printed.

// simConfig is a configuration of TestSimulation.
type simConfig struct {
	layout       layout
	threeMasters bool
	certificates bool // clients then act on behalf of some users only
	partialScans bool
	oldPieces    bool // one chunkserver takes only whole frames, like an older release
	idleChunks   bool // chunkservers soon drop idle chunks from memory
	inlineGuard  bool // the file under the bank's guarded lock is inline
	lanes        bool // clients have four data connections, and chunkservers one to four
	hardDisks    bool // the chunkservers' disks take time
	hungSyncs    bool // with hardDisks: a chunkserver's syncs sometimes hang
	slowParts    bool // disks, links and the leader become slow, some for long enough to get a verdict
	snapshots    bool
	history      bool // with snapshots: those of the root come from a schedule of history
	policies     bool
}

var simRuns = []namedRun[simConfig]{
	{"classes", 1, later, simConfig{
		layout: layout{servers: 7, ssds: 3}, threeMasters: true, idleChunks: true, inlineGuard: true, slowParts: true, snapshots: true, policies: true,
	}},
	{"racks and certificates", 295, inCI, simConfig{
		layout: layout{servers: 6, racks: 3}, threeMasters: true, certificates: true, idleChunks: true, policies: true,
	}},
	{"machines in uneven racks", 65, later, simConfig{layout: layout{servers: 8, machines: 4, racks: 3}, partialScans: true, policies: true}},
	{"three machines", 76010, inCI, simConfig{layout: layout{servers: 7, machines: 3}, policies: true}},
	{"no policies", 42, inCI, simConfig{layout: layout{servers: 4}, partialScans: true, snapshots: true}},
	{"old pieces", 2012, inCI, simConfig{layout: layout{servers: 4}, oldPieces: true, snapshots: true, policies: true}},
	{"lanes", 8, later, simConfig{layout: layout{servers: 4}, lanes: true, slowParts: true, snapshots: true, policies: true}},
	{"hard disks", 26, later, simConfig{layout: layout{servers: 5}, hardDisks: true, idleChunks: true, snapshots: true, policies: true}},
	{"hung syncs", 37, later, simConfig{layout: layout{servers: 4}, hardDisks: true, hungSyncs: true, snapshots: true}},
	{"wide codes", 3049, later, simConfig{layout: layout{servers: 7}, threeMasters: true, idleChunks: true, snapshots: true, policies: true}},
	{"inline guard", 3057, later, simConfig{
		layout: layout{servers: 7}, threeMasters: true, partialScans: true, idleChunks: true, inlineGuard: true, snapshots: true, policies: true,
	}},
	{"late copy", 79179, inCI, simConfig{
		layout: layout{servers: 5}, threeMasters: true, certificates: true, partialScans: true, idleChunks: true, lanes: true, snapshots: true, policies: true,
	}},
	{"killed writers", 79099, inCI, simConfig{
		layout: layout{servers: 7}, threeMasters: true, certificates: true, idleChunks: true, lanes: true, snapshots: true, policies: true,
	}},
	{"history", 105, inCI, simConfig{layout: layout{servers: 5}, threeMasters: true, snapshots: true, history: true, policies: true}},
	{"partial scans", 540021, later, simConfig{
		layout: layout{servers: 7}, threeMasters: true, partialScans: true, idleChunks: true, snapshots: true, policies: true,
	}},
}

// drawSimConfig returns the configuration for a seed that has no row.
func drawSimConfig(seed uint64) simConfig {
	c := simConfig{
		layout: layout{servers: 4 + int(seed%2)}, threeMasters: seed%2 == 1, idleChunks: seed%2 == 1,
		certificates: seed%4 == 3, oldPieces: seed%4 == 0, inlineGuard: seed/4%4 == 0, lanes: seed/8%2 == 1,
		partialScans: seed%3 == 0, snapshots: seed%5 != 0, policies: seed%7 != 0, hardDisks: seed%11 == 4 || seed%11 == 5,
		hungSyncs: seed%11 == 5, slowParts: seed%13 < 4, history: seed%5 > 2,
	}
	if c.policies {
		layouts := []layout{c.layout, c.layout, c.layout, {servers: 7}, {servers: 6, racks: 3}, {servers: 7, ssds: 3}}
		layouts = append(layouts, layout{servers: 7, machines: 3}, layout{servers: 8, machines: 4, racks: 3})
		c.layout = layouts[rand.New(rand.NewPCG(seed, 9900)).IntN(len(layouts))]
	}
	return c
}

// lifeConfig is a configuration of TestLife.
type lifeConfig struct {
	ssds          int // the machines that have a class of their own
	partialScans  bool
	earlySnapshot bool // the third event is a snapshot, so that most events meet one
	history       bool // a schedule of history runs, and most snapshots come from it
	policies      bool
}

func (c lifeConfig) layout() layout { return layout{servers: lifeMachines, ssds: c.ssds} }

var lifeRuns = []namedRun[lifeConfig]{
	{"early snapshot", 2, later, lifeConfig{earlySnapshot: true, policies: true}},
	{"no policies", 21, later, lifeConfig{partialScans: true, earlySnapshot: true}},
	{"classes", 3013, inCI, lifeConfig{ssds: 2, earlySnapshot: true, policies: true}},
	{"late snapshots", 3028, later, lifeConfig{policies: true}},
	{"history", 105, inCI, lifeConfig{earlySnapshot: true, history: true, policies: true}},
	{"torn mark", 82015, inCI, lifeConfig{earlySnapshot: true, policies: true}},
}

// drawLifeConfig returns the configuration for a seed that has no row.
func drawLifeConfig(seed uint64) lifeConfig {
	c := lifeConfig{partialScans: seed%3 == 0, earlySnapshot: seed%4 != 0, history: seed%5 > 2, policies: seed%7 != 0}
	if c.policies && seed%4 == 1 {
		c.ssds = 1 + int(seed/4%2)
	}
	return c
}

// namedRun is a configuration with its fixed seed.
type namedRun[C any] struct {
	name     string
	seed     uint64
	deferred bool
	config   C
}

// A row runs in CI if a planted bug names it, or if it has found a fault of the product.
const inCI, later = false, true

// runSeeds runs each row as a subtest. A chosen seed runs alone, as its row if it has one.
func runSeeds[C any](t *testing.T, rows []namedRun[C], draw func(uint64) C, run func(*testing.T, uint64, C)) {
	var fixed []uint64
	for _, r := range rows {
		fixed = append(fixed, r.seed)
	}
	for _, seed := range suite.Seeds(t, fixed...) {
		r := namedRun[C]{fmt.Sprint("seed ", seed), seed, inCI, draw(seed)}
		if i := slices.Index(fixed, seed); i >= 0 {
			r = rows[i]
		}
		t.Run(r.name, func(t *testing.T) {
			if r.deferred {
				suite.Later(t)
			}
			t.Logf("%s=%d has the configuration %+v", suite.SeedVariable, seed, r.config)
			run(t, seed, r.config)
		})
	}
}

func TestNamedRunsCoverAllOptions(t *testing.T) {
	checkOptions(t, simRuns, drawSimConfig)
	checkOptions(t, lifeRuns, drawLifeConfig)
}

// checkOptions expects that the rows turn the same options on and off as new seeds do.
func checkOptions[C any](t *testing.T, rows []namedRun[C], draw func(uint64) C) {
	t.Helper()
	named, drawn, seeds := map[string]bool{}, map[string]bool{}, map[uint64]bool{}
	for _, r := range rows {
		if seeds[r.seed] {
			t.Errorf("%q never runs, because an earlier row has its seed", r.name)
		}
		seeds[r.seed] = true
		addOptions(named, reflect.ValueOf(r.config))
	}
	for seed := range uint64(100) {
		addOptions(drawn, reflect.ValueOf(draw(seed)))
	}
	if !maps.Equal(named, drawn) {
		t.Errorf("the rows have\n%v, but new seeds have\n%v", slices.Sorted(maps.Keys(named)), slices.Sorted(maps.Keys(drawn)))
	}
}

// addOptions adds to set whether each field of a configuration is on or off.
func addOptions(set map[string]bool, config reflect.Value) {
	for field, value := range config.Fields() {
		if value.Kind() == reflect.Struct {
			addOptions(set, value)
		} else {
			set[fmt.Sprintf("%s=%v", field.Name, !value.IsZero())] = true
		}
	}
}
