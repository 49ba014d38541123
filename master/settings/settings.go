// Package settings defines the cluster-wide settings. They apply whichever master leads, so they
// are stored in the replicated state (docs/design/metadata.md). Options of a single process, such
// as its directory, exist only in that process's configuration. The package is implementation,
// except for Values, which master.Config embeds.
package settings

import (
	"time"

	"dfs/internal/agekey"
	"dfs/internal/conf"
	"dfs/internal/dfs"
)

// Values are the settings. Each field's tags give its name, allowed values and description, and
// Default has the defaults. Code that uses a value must read it each time, or be notified of
// changes (replicas.Replicas.Adopt).
type Values struct {
	MinReplicas           int           `toml:"min_replicas" range:"1 to 16" usage:"minimum number of replicas that must store a write before it is acknowledged; a file with a lower replication factor needs all of its replicas"`
	Fence                 string        `toml:"fence" choice:"auto, process or lease" usage:"how the leader makes sure that an excluded chunkserver has stopped serving reads: lease waits until its lease expires; process also accepts a refused connection as proof; auto uses process on the master's host and lease elsewhere, because a firewall can refuse connections to a running server"`
	DeadAfter             time.Duration `toml:"dead_after" range:"1s to 8760h" usage:"time without heartbeats after which a chunkserver is declared dead and its chunks are re-replicated"`
	GarbageGrace          time.Duration `toml:"garbage_grace" range:"0s to 8760h" usage:"how long chunkservers keep the replicas of deleted chunks; these count as free space, and are removed earlier if the space is needed; below 6h, it also limits how long a disconnected client keeps its open, unlinked files"`
	SafeMode              string        `toml:"safe_mode" choice:"auto or on" usage:"on makes the leader refuse changes, as 'dfs admin safemode enter' does; auto enters safe mode only while a new leader waits for the chunkservers"`
	SafeModeTimeout       time.Duration `toml:"safe_mode_timeout" range:"0s to 8760h" usage:"time after which a new leader leaves safe mode even if some chunkservers have not reported"`
	RepairCopies          int           `toml:"repair_copies" range:"1 to 10000" usage:"maximum number of concurrent replica copies in the cluster; unless it is set, it grows to a third of the cluster's disks, up to 1000"`
	RepairCopiesPerServer int           `toml:"repair_copies_per_server" range:"1 to 1000" usage:"maximum number of concurrent replica copies from or to one chunkserver; unless it is set, it grows to the number of that server's disks, up to 32"`
	RepairRate            conf.Size     `toml:"repair_rate" range:"0 to 1TiB" usage:"maximum throughput of replica copies and erasure coding in the cluster, in bytes per second; 0 means no limit"`
	TrashInterval         time.Duration `toml:"trash_interval" range:"0s to 8760h" usage:"how long files that dfs rm has removed stay in the trash before the leader deletes them; 0 turns the trash off"`

	BackupRecipients agekey.Recipients `toml:"backup_recipients" empty:"allowed" usage:"public keys from age-keygen, in one string with commas between them, for which all metadata backups are encrypted; a restore needs one of the private keys; none turns encryption off again"`

	// Whether an operator has set these two, even if to their defaults.
	copiesSet, copiesPerServerSet bool
}

// Default returns the values that apply unless a setting is configured or set.
func Default() Values {
	return Values{
		MinReplicas: dfs.DefaultMinReplicas, Fence: "auto", SafeMode: "auto", DeadAfter: time.Minute,
		GarbageGrace: 24 * time.Hour, SafeModeTimeout: 30 * time.Second, RepairCopies: 32, RepairCopiesPerServer: 2,
	}
}

// RepairCopiesFor returns the limit on concurrent copies in a cluster with this many chunkservers.
// Only the default grows with them.
func (v Values) RepairCopiesFor(servers int) int {
	if v.RepairCopies != Default().RepairCopies {
		return v.RepairCopies
	}
	return max(v.RepairCopies, servers/4)
}

// GrowWithDisks reports whether the limits on copies grow with the disks, because no operator has
// set them.
func GrowWithDisks(v *Values) (inCluster, perServer bool) {
	d := Default()
	return !v.copiesSet && v.RepairCopies == d.RepairCopies, !v.copiesPerServerSet && v.RepairCopiesPerServer == d.RepairCopiesPerServer
}

// ManualSafeMode reports whether an administrator has made the leader refuse changes.
func (v *Values) ManualSafeMode() bool { return v.SafeMode == "on" }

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

// StopsRepair reports whether a setting is a repair_rate so low that its unit must have been
// forgotten. Earlier releases accepted such a value, so stored and configured ones still apply.
func StopsRepair(name, value string) bool {
	var rate conf.Size
	return name == "repair_rate" && rate.UnmarshalText([]byte(value)) == nil && rate > 0 && rate < dfs.KiB
}
