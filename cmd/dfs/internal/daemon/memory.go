package daemon

import (
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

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
// unknown). origin tells which keys the user has set; those keep their values. No value falls below
// its default in config.DefaultMaster.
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
		s.CacheSize = max(s.CacheSize, budget/cacheShare)
	}
	if !limitGiven {
		s.MemoryLimit = max(s.MemoryLimit, budget, 2*s.CacheSize)
	}
	s.HeapBudget = budget
	return s
}

// logMemory logs the result of sizeMaster.
func logMemory(log hclog.Logger, s *config.Master, machineBytes conf.Size) {
	limits := master.LimitsFor(int64(s.HeapBudget))
	log.Info("memory limits", "machine_bytes", int64(machineBytes), "memory_limit", int64(s.MemoryLimit), "cache_size", int64(s.CacheSize),
		"max_leases", limits.Leases, "max_delegations", limits.Delegations, "max_sessions_per_login", limits.Sessions)
}

// machineMemory returns the memory that this process may use: the lowest of the physical memory and
// the limits of its control group and that group's ancestors. It returns 0 if it can read none of
// them. root is the root of the file system.
func machineMemory(root fs.FS) conf.Size {
	read := func(name string) string {
		text, _ := fs.ReadFile(root, name) // a missing file sets no limit
		return string(text)
	}
	var lowest conf.Size
	consider := func(number string, unit conf.Size) {
		// A group without a limit has "max" (version 2) or a huge number (version 1).
		n, err := strconv.ParseInt(strings.TrimSpace(number), 10, 64)
		if size := conf.Size(n) * unit; err == nil && size > 0 && size < 1<<60 && (lowest == 0 || size < lowest) {
			lowest = size
		}
	}
	for line := range strings.Lines(read("proc/meminfo")) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "MemTotal:" {
			consider(f[1], dfs.KiB)
		}
	}
	for line := range strings.Lines(read("proc/self/cgroup")) {
		for _, name := range memoryLimitFiles(strings.TrimSpace(line)) {
			consider(read(name), 1)
		}
	}
	return lowest
}

// memoryLimitFiles returns the files that may limit the memory of the group in a line of
// /proc/self/cgroup. A container may see its own group at the mount point, whatever the line says.
func memoryLimitFiles(line string) (names []string) {
	fields := strings.SplitN(line, ":", 3) // hierarchy, controllers, group
	if len(fields) < 3 {
		return nil
	}
	mount, files := "sys/fs/cgroup", []string{"memory.max", "memory.high"}
	if slices.Contains(strings.Split(fields[1], ","), "memory") {
		mount, files = "sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
	} else if fields[1] != "" {
		return nil
	}
	for group := path.Join("/", fields[2]); ; group = path.Dir(group) {
		for _, file := range files {
			names = append(names, path.Join(mount, group, file))
		}
		if group == "/" {
			return names
		}
	}
}
