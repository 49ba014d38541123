// Package settings defines the cluster-wide settings. They apply whichever master leads, so they
// are stored in the replicated state (docs/adr/0043-settings-of-the-cluster.md). Options of a
// single process, such as its directory, exist only in that process's configuration. The package is
// implementation and may change, except for Values, which master.Config embeds.
package settings

import (
	"time"

	"dfs/internal/conf"
	"dfs/internal/dfs"
)

// Values are the settings. Each field's tags give its name, allowed values and description, and
// Default has the defaults. Code that uses a value must read it each time, or be notified of
// changes (replicas.Replicas.Adopt).
type Values struct {
	MinReplicas           int           `toml:"min_replicas" range:"1 to 16" usage:"fewest replicas that may acknowledge a write; all of them, where a file has fewer"`
	Fence                 string        `toml:"fence" choice:"auto, process or lease" usage:"when an excluded replica is known to be silent: process (its address refuses connections, else wait), lease (always wait) or auto: process for chunkservers on the master's host, lease for others, for which a firewall may refuse"`
	DeadAfter             time.Duration `toml:"dead_after" range:"1s to 8760h" usage:"silence after which a chunkserver's replicas are made anew elsewhere"`
	GarbageGrace          time.Duration `toml:"garbage_grace" range:"0s to 8760h" usage:"how long the replicas of deleted chunks are kept while nothing else needs the room; they count as free"`
	SafeModeTimeout       time.Duration `toml:"safe_mode_timeout" range:"0s to 8760h" usage:"when safe mode ends although chunkservers are missing"`
	RepairCopies          int           `toml:"repair_copies" range:"1 to 10000" usage:"replicas copied at a time in the cluster"`
	RepairCopiesPerServer int           `toml:"repair_copies_per_server" range:"1 to 1000" usage:"replicas copied at a time from or to one chunkserver"`
	RepairRate            conf.Size     `toml:"repair_rate" range:"0 to 1TiB" usage:"bytes copied per second in the cluster; 0: no limit"`
}

// Default returns the values that apply unless a setting is configured or set.
func Default() Values {
	return Values{
		MinReplicas: dfs.DefaultMinReplicas, Fence: "auto", DeadAfter: time.Minute,
		GarbageGrace: 24 * time.Hour, SafeModeTimeout: 30 * time.Second, RepairCopies: 32, RepairCopiesPerServer: 2,
	}
}

// OrDefault returns v with zero fields replaced by their defaults.
func (v Values) OrDefault() Values {
	defaults := Default()
	standard := conf.Keys(&defaults)
	for i, k := range conf.Keys(&v) {
		if k.Value.IsZero() {
			k.Value.Set(standard[i].Value)
		}
	}
	return v
}

// Display formats a setting's value for the log.
func Display(value string) string {
	if value == "" {
		return "the default"
	}
	return value
}
