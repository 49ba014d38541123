package daemon

import (
	"github.com/hashicorp/go-hclog"

	"dfs/cmd/dfs/internal/config"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/master"
)

// This file sizes a master for its machine (docs/admin/sizing.md).

const (
	// heapShare is the part of the machine's memory that a master's heap may take by default. The
	// rest is for the page cache, which holds the metadata, and for a chunkserver and mounts.
	heapShare = 8
	// cacheShare is the part of the heap that the metadata caches may take by default.
	cacheShare = 16
	// maxHeapBudget is the largest heap from which defaults are derived.
	maxHeapBudget = 16 * dfs.GiB
)

// sizeMaster returns s with the memory settings for a machine with machineBytes of memory (0:
// unknown). origin tells which keys the user has set; those keep their values. A value falls below
// its default in config.DefaultMaster only if the machine has less than 1 GiB.
func sizeMaster(s config.Master, origin map[string]string, machineBytes conf.Size) config.Master {
	budget := machineBytes / heapShare
	limitGiven := origin["memory_limit"] != "default"
	if limitGiven && s.MemoryLimit > 0 {
		budget = s.MemoryLimit
		if machineBytes > 0 {
			budget = min(budget, machineBytes)
		}
	}
	budget = min(budget, maxHeapBudget) / (cacheShare * dfs.MiB) * (cacheShare * dfs.MiB)
	if origin["cache_size"] == "default" {
		s.CacheSize = max(fitHeap(s.CacheSize, machineBytes/4), budget/cacheShare)
	}
	if !limitGiven {
		s.MemoryLimit = max(fitHeap(s.MemoryLimit, machineBytes), budget, 2*s.CacheSize)
	}
	s.HeapBudget = budget
	return s
}

// logMemory logs the result of sizeMaster.
func logMemory(log hclog.Logger, s *config.Master, machineBytes conf.Size) {
	limits := master.LimitsFor(int64(s.HeapBudget))
	log.Info("memory limits", "machine_bytes", int64(machineBytes), "memory_limit", int64(s.MemoryLimit), "cache_size", int64(s.CacheSize),
		"max_leases", limits.Leases, "max_delegations", limits.Delegations, "max_sessions_per_login", limits.Sessions)
	if machineBytes > 0 && machineBytes < 512*dfs.MiB {
		log.Warn("a master needs 512 MiB of memory, and may be killed under load with less", "machine_bytes", int64(machineBytes))
	}
}
