package daemon

import (
	"testing"
	"testing/fstest"

	"dfs/cmd/dfs/internal/config"
	"dfs/internal/conf"
	"dfs/internal/dfs"
	"dfs/master"
)

func TestSizeMaster(t *testing.T) {
	const mib, gib = dfs.MiB, dfs.GiB
	least := master.Limits{Leases: 1 << 19, Delegations: 1 << 16, Sessions: 10_000}
	for2GiB := master.Limits{Leases: 1 << 21, Delegations: 1 << 18, Sessions: 1 << 14}
	most := master.Limits{Leases: 1 << 24, Delegations: 1 << 21, Sessions: 1 << 17}
	for _, c := range []struct {
		name         string
		machine      conf.Size
		key, value   string
		limit, cache conf.Size
		limits       master.Limits
	}{
		{"unknown machine", 0, "", "", 512 * mib, 96 * mib, least},
		{"container", 256 * mib, "", "", 128 * mib, 32 * mib, least},
		{"small machine", gib, "", "", 512 * mib, 96 * mib, least},
		{"16 GiB", 16 * gib, "", "", 2 * gib, 128 * mib, for2GiB},
		{"odd size", 16*gib + 12345, "", "", 2 * gib, 128 * mib, for2GiB},
		{"huge machine", 1024 * gib, "", "", 16 * gib, gib, most},
		{"default given", 1024 * gib, "MEMORY_LIMIT", "512MiB", 512 * mib, 96 * mib, least},
		{"low limit", 16 * gib, "MEMORY_LIMIT", "100MiB", 100 * mib, 96 * mib, least},
		{"high limit", 4 * gib, "MEMORY_LIMIT", "2GiB", 2 * gib, 128 * mib, for2GiB},
		{"limit above the machine", 2 * gib, "MEMORY_LIMIT", "64GiB", 64 * gib, 128 * mib, for2GiB},
		{"no limit", 16 * gib, "MEMORY_LIMIT", "0", 0, 128 * mib, for2GiB},
		{"small cache", 16 * gib, "CACHE_SIZE", "8MiB", 2 * gib, 8 * mib, for2GiB},
		{"large cache", 16 * gib, "CACHE_SIZE", "4GiB", 8 * gib, 4 * gib, for2GiB},
	} {
		settings := config.DefaultMaster()
		l := config.NewLayered("master", settings)
		if err := l.LoadEnv(func(name string) (string, bool) { return c.value, name == "DFS_MASTER_"+c.key }); err != nil {
			t.Fatal(err)
		}
		got := sizeMaster(*settings, l.Origin, c.machine)
		if limits := master.LimitsFor(int64(got.HeapBudget)); got.MemoryLimit != c.limit || got.CacheSize != c.cache || limits != c.limits {
			t.Errorf("%s: limit %d, cache %d, %+v; want %d, %d, %+v", c.name, got.MemoryLimit, got.CacheSize, limits, c.limit, c.cache, c.limits)
		}
	}
}

func TestMachineMemory(t *testing.T) {
	const groups, v1, v2 = "proc/self/cgroup", "sys/fs/cgroup/memory/", "sys/fs/cgroup/"
	type files map[string]string
	for _, c := range []struct {
		name  string
		files files
		want  conf.Size
	}{
		{"no groups", nil, 8192},
		{"nothing readable", files{"proc/meminfo": "MemTotal: much\n", groups: "nonsense\n"}, 0},
		{"v2", files{groups: "0::/a/b\n", v2 + "a/b/memory.max": "4096\n"}, 4096},
		{"v2 without a limit", files{groups: "0::/a\n", v2 + "a/memory.max": "max\n"}, 8192},
		{"v2 above the machine", files{groups: "0::/\n", v2 + "memory.max": "9000\n"}, 8192},
		{"v2 ancestor", files{groups: "0::/a/b\n", v2 + "a/b/memory.max": "4096\n", v2 + "a/memory.high": "2048\n"}, 2048},
		{"v1", files{groups: "5:cpu:/x\n4:memory:/a\n0::/\n", v1 + "a/memory.limit_in_bytes": "4096\n", v1 + "x/memory.limit_in_bytes": "1\n"}, 4096},
		{"v1 without a limit", files{groups: "4:memory:/\n", v1 + "memory.limit_in_bytes": "9223372036854771712\n"}, 8192},
		{"v1 container", files{groups: "4:memory:/docker/abc\n", v1 + "memory.limit_in_bytes": "4096\n"}, 4096},
	} {
		root := fstest.MapFS{"proc/meminfo": {Data: []byte("MemTotal:       8 kB\nMemFree:  1 kB\n")}}
		for name, text := range c.files {
			root[name] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := machineMemory(root); got != c.want {
			t.Errorf("%s: %d bytes, want %d", c.name, got, c.want)
		}
	}
}

func TestCallsPerDisk(t *testing.T) {
	for _, c := range []struct {
		ofUser, ofGroup string
		disks, want     int
	}{{"unlimited", "max", 10, 500}, {"1024", "max", 2, 64}, {"1024", "64", 1, 8}, {"unlimited", "64", 12, 2}} {
		root := fstest.MapFS{
			"proc/self/limits":         {Data: []byte("Max resident set 5 5 bytes\nMax processes   " + c.ofUser + " 9999 processes\n")},
			"proc/self/cgroup":         {Data: []byte("0::/a\n")},
			"sys/fs/cgroup/a/pids.max": {Data: []byte(c.ofGroup + "\n")},
		}
		if got := callsPerDisk(maxThreads(root), c.disks); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}
