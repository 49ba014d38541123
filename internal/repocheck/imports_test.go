// Not built with the race detector: these tests parse much text and have no concurrency.

//go:build !race

package repocheck

import (
	"slices"
	"strings"
	"testing"
)

// mayImport is the import table: for each package, the packages of ours that its code (not its
// tests) may import. An entry that ends in "/…" stands for everything below.
func mayImport() map[string][]string {
	return map[string][]string{
		"proto/dfs/v1":         {},
		"internal/dfserr":      {},
		"internal/dfs":         {"internal/dfserr"}, // name validation returns sentinels
		"internal/permission":  {"internal/dfserr"},
		"internal/namespace":   {"internal/dfs", "internal/dfserr", "internal/permission"},
		"internal/vfs":         {"internal/kernel", "internal/dfs", "internal/dfserr"},
		"internal/vfs/vfstest": {"internal/vfs"},
		"internal/repocheck":   {},
		"internal/async":       {},
		"internal/smallset":    {},
		"internal/mountguard":  {"internal/platform", "internal/dfs", "internal/dfserr", "internal/statefile", "internal/fdpass", "internal/procstat"},
		"internal/procstat":    {},
		"internal/statefile":   {"internal/platform", "internal/dfserr", "internal/dfs"},
		"internal/lru":         {},
		"internal/bubble":      {},
		"internal/suite/run":   {"internal/suite"},
		"internal/suite":       {"internal/kernel", "internal/platform", "internal/race"},
		"internal/kernel":      {},
		"internal/platform":    {"internal/dfserr"},
		"internal/race":        {},
		"internal/boottime":    {"internal/platform"},
		"internal/rpc":         {"internal/platform", "internal/async", "internal/dfs", "internal/dfserr", "internal/race", "internal/hosts", "internal/localuser"},
		"internal/rpc/memnet":  {"internal/dfs", "internal/dfserr", "internal/rpc"},
		"internal/resolver":    {"internal/dfs", "internal/dfserr", "internal/rpc"},
		"internal/fdpass":      {"internal/platform", "internal/dfs", "internal/dfserr"},
		"internal/auth":        {"internal/accounts", "internal/conf", "internal/dfs", "internal/dfserr", "internal/localuser", "internal/method"},
		"internal/event":       {"internal/dfs", "internal/namespace"},
		"internal/method":      {"proto/…", "internal/claim", "internal/dfs", "internal/dfserr", "internal/event", "internal/namespace", "internal/permission"},
		"internal/claim":       {"proto/…"},
		"internal/dirreport":   {"proto/…", "internal/dfs"},
		"internal/agekey":      {},
		"internal/conf":        {},
		"internal/trash":       {"internal/dfs"},
		"internal/digest":      {},
		"internal/copymode":    {"internal/namespace", "internal/permission"},
		"internal/erasure":     {"internal/dfs", "internal/dfserr"},
		"internal/logfile":     {},
		"internal/localuser":   {},
		"internal/nss":         {},
		"internal/hosts":       {"internal/nss"},
		"internal/accounts":    {"internal/dfserr", "internal/nss"},
		"internal/hadoop":      {},
		"internal/wording":     {},
		"internal/planted":     {},
		"internal/quietlog":    {},
		"internal/meter":       {"proto/…", "internal/auth", "internal/dfs", "internal/dfserr", "internal/rpc"},
		"internal/join":        {"internal/async", "internal/platform", "proto/…", "internal/accounts", "internal/auth", "internal/dfs", "internal/dfserr", "internal/resolver", "internal/rpc", "internal/fdpass", "internal/hosts", "internal/wording"},

		"internal/suite/loopdisk": {"internal/suite"},

		"master/kv":                             {"internal/async", "internal/vfs", "internal/dfs", "internal/dfserr"},
		"master/raftlog":                        {"internal/async", "internal/vfs", "internal/dfs", "internal/dfserr"},
		"master/chunks":                         {"internal/dfs", "internal/dfserr"},
		"master/internal/state/locks":           {"internal/dfs", "internal/dfserr"},
		"master/internal/state/schema":          {"master/chunks", "master/internal/state/locks", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace", "internal/permission"},
		"master/internal/state/listing":         {"master/internal/state/schema", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace", "internal/permission"},
		"master/internal/state/retained":        {"master/internal/state/schema", "master/chunks", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace"},
		"master/internal/state/snapdiff":        {"master/internal/state/schema", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace", "internal/permission"},
		"master/internal/state/invariant":       {"master/internal/state/schema", "master/chunks", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace"},
		"master/internal/state/flaw":            {"proto/…", "internal/dfs"},
		"master/internal/state/rebuild":         {"master/internal/state/flaw", "master/internal/state/schema", "master/chunks", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace"},
		"master/fsm":                            {"master/internal/state/schema", "master/internal/state/invariant", "internal/namespace", "internal/permission", "master/chunks", "master/internal/state/locks", "master/kv", "proto/…", "internal/dfs", "internal/dfserr", "internal/trash", "internal/wording"},
		"master/internal/replica/cluster":       {"internal/dfs", "internal/dfserr", "internal/wording"},
		"master/settings":                       {"proto/…", "internal/agekey", "internal/conf", "internal/dfs", "internal/dfserr"},
		"master/internal/replica/leasetable":    {"internal/dfs", "internal/dfserr"},
		"master/internal/clientstate/coherence": {"internal/async", "internal/dfs", "internal/dfserr", "internal/smallset"},
		"master/internal/replica/placement":     {"internal/dfs", "internal/dfserr"},
		"master/internal/replica/repairplan":    {"internal/dfs", "master/internal/replica/placement"},
		"master/intents":                        {"internal/vfs", "internal/dfs", "internal/dfserr"},
		"master/internal/access/audit":          {"master/fsm", "master/internal/access/pki", "proto/…", "internal/…"},
		"master/datadir":                        {"master/backup", "proto/…", "internal/dfs", "internal/dfserr", "internal/vfs"},
		"master/internal/access/pki":            {"master/datadir", "master/fsm", "master/raftlog", "proto/…", "internal/…"},
		"master/internal/access/calllimit":      {"master/internal/access/pki", "proto/…", "internal/…"},
		"master/internal/clientstate/session":   {"proto/…", "internal/async", "internal/auth", "internal/dfs", "internal/dfserr", "internal/meter", "internal/permission", "internal/smallset"},
		"master/internal/clientstate/lockwait":  {"master/internal/state/locks", "proto/…", "internal/async", "internal/dfs", "internal/dfserr", "internal/smallset"},
		// Replica management, from the bottom up. It sees files only as owners of chunks, and
		// neither sessions nor locks. Where a lower part calls a higher one, it defines an
		// interface.
		"master/internal/replica/fleet": {
			"master/chunks", "master/internal/replica/cluster", "master/internal/replica/leasetable", "master/internal/replica/placement", "master/settings",
			"proto/…", "internal/async", "internal/dfs", "internal/dfserr", "internal/meter",
		},
		"master/internal/replica/records":    {"master/internal/replica/fleet", "master/chunks", "master/fsm", "proto/…", "internal/async", "internal/dfs", "internal/dfserr"},
		"master/internal/replica/chunkcalls": {"master/internal/state/flaw", "master/internal/replica/records", "master/internal/replica/fleet", "master/chunks", "master/settings", "proto/…", "internal/…"},
		"master/internal/replica/replicaenv": {
			"master/internal/replica/chunkcalls", "master/internal/replica/records", "master/internal/replica/fleet", "master/internal/replica/cluster", "master/settings",
			"proto/…", "internal/…",
		},
		"master/internal/replica/chunkconfigs": replicaPart("master/internal/replica/repairplan", "internal/lru"),
		"master/internal/replica/garbage":      replicaPart("master/internal/replica/repairplan"),
		"master/internal/replica/repairer":     replicaPart("master/internal/state/snapdiff", "master/internal/replica/garbage", "master/internal/replica/placement", "master/internal/replica/repairplan", "master/settings"),
		"master/internal/replica/coder":        replicaPart("master/internal/replica/garbage", "master/internal/state/schema", "master/internal/replica/placement", "master/internal/replica/repairplan"),
		"master/internal/replica/reports":      replicaPart("master/internal/replica/repairer", "master/internal/replica/garbage", "master/internal/minrelease", "internal/dirreport"),
		"master/internal/minrelease":           {"master/fsm", "proto/…", "internal/dfs", "internal/dfserr", "internal/rpc"},
		"master/internal/replica/unsynced":     replicaPart("master/internal/replica/repairer", "master/internal/replica/chunkconfigs"),
		"master/internal/service/clients":      {"master/fsm", "master/internal/state/locks", "master/internal/clientstate/lockwait", "master/internal/access/pki", "master/internal/clientstate/session", "master/internal/term", "master/internal/state/schema", "proto/…", "internal/…"},
		"master/internal/service/losses":       {"master/fsm", "proto/…", "internal/…"},
		// Scripted chunkservers and a state machine without Raft, for the tests of these parts.
		"master/internal/replica/replicatest": replicaPart("master/kv", "master/settings", "internal/rpc/memnet"),
		"master/internal/replica/replicas": replicaPart(
			"master/internal/replica/reports", "master/internal/replica/repairer", "master/internal/replica/garbage", "master/internal/replica/chunkconfigs", "master/internal/replica/coder", "master/settings",
			"master/internal/replica/unsynced", "internal/hosts",
		),

		"master/backup": {"proto/…", "internal/…"},
		// The services of a term, from the bottom up.
		"master/internal/term":            {"master/internal/clientstate/coherence", "master/fsm", "master/kv", "master/raftlog", "proto/…", "internal/…"},
		"master/internal/service/gc":      {"master/internal/term", "master/fsm", "master/internal/clientstate/session", "proto/…", "internal/…"},
		"master/internal/service/emptier": {"master/fsm", "proto/…", "internal/…"},
		"master/internal/service/group":   {"master/internal/term", "master/internal/replica/cluster", "master/datadir", "master/fsm", "master/kv", "master/internal/access/pki", "master/raftlog", "proto/…", "internal/…"},
		"master/internal/service/members": {"master/internal/term", "master/internal/access/callauth", "master/internal/service/group", "master/fsm", "master/internal/access/pki", "master/internal/replica/replicas", "proto/…", "internal/…"},
		"master/internal/access/keys":     {"master/internal/term", "master/fsm", "master/internal/access/pki", "proto/…", "internal/…"},

		"master/internal/service/accessrecord": {"master/internal/term", "master/internal/replica/cluster", "master/fsm", "master/internal/access/pki", "master/internal/state/schema", "proto/…", "internal/…"},

		"master/internal/access/callauth": {"master/internal/term", "master/internal/access/keys", "master/fsm", "master/internal/access/pki", "master/internal/clientstate/session", "proto/…", "internal/…"},
		"master/internal/service/meta": {
			"master/internal/term", "master/internal/access/callauth", "master/internal/service/gc", "master/internal/access/audit", "master/chunks", "master/internal/clientstate/coherence", "master/fsm", "master/intents",
			"master/internal/state/locks", "master/internal/clientstate/lockwait", "master/internal/access/pki", "master/internal/replica/replicas", "master/internal/clientstate/session", "proto/…", "master/internal/state/schema", "master/internal/state/listing", "internal/…",
			"master/internal/replica/chunkconfigs", "master/internal/minrelease",
		},
		"master/internal/service/expiry": {"master/internal/term", "master/internal/service/meta", "master/internal/access/keys", "master/fsm", "master/internal/access/pki", "master/internal/clientstate/session", "proto/…", "internal/…"},
		"master/internal/service/policy": {
			"master/internal/state/retained", "master/internal/replica/records", "master/internal/replica/fleet",
			"master/internal/term", "master/internal/replica/replicas", "master/internal/replica/coder", "master/internal/replica/repairplan", "master/chunks", "master/internal/replica/cluster", "master/fsm", "master/internal/access/pki", "proto/…", "internal/…",
		},
		"master/internal/service/snapdir": {"master/fsm", "proto/…", "internal/…"},
		"master/internal/service/snapshots": {
			"master/internal/term", "master/internal/access/callauth", "master/internal/service/meta", "master/internal/service/gc", "master/fsm", "master/internal/access/pki", "master/internal/replica/replicas", "master/internal/replica/chunkconfigs", "master/internal/service/snapdir",
			"proto/…", "master/internal/state/snapdiff", "master/internal/state/retained", "master/internal/state/listing", "master/internal/clientstate/session", "master/chunks", "internal/…",
		},
		"master/internal/service/admin": {
			"master/internal/service/snapdir", "master/internal/term", "master/internal/access/callauth", "master/backup", "master/chunks", "master/internal/replica/cluster", "master/datadir", "master/fsm", "master/internal/access/pki",
			"master/internal/replica/repairplan", "master/internal/replica/replicas", "master/internal/replica/repairer", "master/internal/replica/records", "master/settings", "proto/…", "master/internal/state/snapdiff", "master/internal/state/retained", "master/internal/state/listing", "internal/…",
		},
		"master/restore": {"master/backup", "master/chunks", "master/datadir", "master/fsm", "master/internal/service/group", "master/kv", "master/internal/access/pki", "master/raftlog", "master/settings", "proto/…", "master/internal/service/accessrecord", "master/internal/state/rebuild", "master/internal/minrelease", "master/internal/state/schema", "master/internal/state/flaw", "internal/…"},
		"master":         {"master/…", "proto/…", "internal/…"},

		"gateway/gatewaytest": {"gateway/internal/frontend", "gateway/internal/s3/objects", "client"},

		"chunkserver/store":          {"internal/lru", "internal/async", "internal/vfs", "internal/dfs", "internal/dfserr", "internal/meter"},
		"chunkserver/internal/scrub": {"chunkserver/store", "internal/async", "internal/dfs", "internal/dfserr"},
		"chunkserver":                {"chunkserver/…", "proto/…", "internal/…"},

		"chunkserver/internal/linkprobe": {"internal/async", "internal/dfs"},
		"chunkserver/internal/fragments": {
			"chunkserver/store", "proto/…", "internal/dfs", "internal/dfserr", "internal/erasure", "internal/lru", "internal/rpc",
		},

		"client/internal/chunkio":   {"internal/platform", "proto/…", "internal/async", "internal/lru", "internal/dfs", "internal/dfserr", "internal/fdpass", "internal/rpc"},
		"client/internal/ahead":     {"internal/lru", "internal/dfs"},
		"client/internal/metacache": {"proto/…", "internal/async", "internal/lru", "internal/dfs", "internal/boottime", "internal/namespace", "internal/permission"},
		"internal/statefile/saved":  {"internal/dfs", "internal/dfserr"},
		"client/internal/locks":     {"internal/statefile", "client/internal/masters", "client/internal/chunkio", "internal/async", "proto/…", "internal/dfs", "internal/dfserr"},
		"client/internal/pending": {
			"internal/lru", "internal/statefile/saved", "internal/statefile",
			"client/internal/masters", "client/internal/metacache", "client/internal/chunkio", "internal/async", "proto/…", "internal/boottime", "internal/dfs", "internal/dfserr", "internal/namespace", "internal/permission",
		},
		"client/internal/files": {
			"internal/statefile/saved", "internal/statefile",
			"client/internal/pending", "client/internal/locks", "client/internal/ahead", "client/internal/masters", "client/internal/metacache", "client/internal/chunkio", "internal/async",
			"proto/…", "internal/boottime", "internal/dfs", "internal/dfserr", "internal/digest", "internal/namespace", "internal/permission", "internal/rpc",
		},
		"client/internal/masters": {"internal/statefile/saved", "internal/statefile", "proto/…", "internal/async", "internal/auth", "internal/boottime", "internal/claim", "internal/dfs", "internal/dfserr", "internal/join", "internal/meter", "internal/method", "internal/resolver", "internal/rpc"},
		"client":                  {"client/…", "proto/…", "internal/…"},
		// A master and chunkservers in memory, for the client's own tests.
		"client/internal/fake": {"proto/…", "internal/…"},

		"internal/onclient/aclspec":    {"client", "internal/accounts"},
		"internal/onclient/concat":     {"client", "internal/copymode"},
		"internal/onclient/hdfspolicy": {"client", "internal/dfs"},
		"internal/onclient/health":     {"client", "internal/dfs", "internal/rpc", "internal/wording"},
		"internal/onclient/inuse":      {"client", "internal/accounts", "internal/wording"},
		"internal/onclient/trashcan":   {"client", "internal/accounts", "internal/dfs", "internal/dfserr", "internal/trash"},

		"gateway/internal/frontend": {"client", "internal/…"},
		"gateway/internal/web":      {"gateway/internal/frontend", "client", "internal/…"},
		"gateway/internal/webhdfs":  {"gateway/internal/frontend", "client", "internal/…"},
		"gateway":                   {"gateway/…", "client", "internal/…"},

		"gateway/internal/s3/s3err":     {},
		"gateway/internal/s3/s3test":    {},
		"gateway/internal/s3/signature": {"gateway/internal/s3/s3err", "internal/auth"},
		"gateway/internal/s3/payload":   {"gateway/internal/s3/signature", "gateway/internal/s3/s3err"},
		"gateway/internal/s3/objects":   {"gateway/internal/s3/payload", "gateway/internal/s3/s3err", "gateway/internal/frontend", "client", "internal/…"},
		"gateway/internal/s3":           {"gateway/internal/s3/…", "gateway/internal/frontend", "client", "internal/…"},

		"fusefs/internal/wire":         {"internal/dfs", "internal/namespace", "internal/permission", "internal/race"},
		"fusefs/internal/kcache":       {"fusefs/internal/wire", "internal/async", "internal/boottime", "internal/dfs", "internal/dfserr", "internal/statefile"},
		"fusefs/internal/blocking":     {"internal/async", "fusefs/internal/wire", "internal/dfs", "internal/dfserr", "internal/fdpass", "internal/procstat"},
		"fusefs/internal/historycheck": {},
		"fusefs/internal/proc":         {"client", "internal/procstat"},

		"fusefs":                 {"internal/kernel", "internal/platform", "fusefs/…", "client", "internal/async", "internal/boottime", "internal/dfs", "internal/dfserr", "internal/lru", "internal/meter", "internal/mountguard", "internal/namespace", "internal/permission", "internal/statefile", "internal/wording", "internal/fdpass"},
		"testcluster":            {"…"},
		"testcluster/failslow":   {},
		"testcluster/patching":   {},
		"testcluster/smallfiles": {},
		"testcluster/wide":       {},

		// Of the servers' subpackages, only those whose types appear in their Config.
		"cmd/dfs": {"cmd/dfs/internal/…", "master/settings", "internal/…"},
		"cmd/dfs/internal/demo": {
			"cmd/dfs/internal/local", "cmd/dfs/internal/transfer", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli",
			"client", "internal/…",
		},
		"cmd/dfs/internal/local": {
			"cmd/dfs/internal/setup", "cmd/dfs/internal/mount", "cmd/dfs/internal/daemon", "cmd/dfs/internal/config", "cmd/dfs/internal/cli",
			"master", "client", "fusefs", "gateway", "internal/…",
		},
		"cmd/dfs/internal/setup": {
			"cmd/dfs/internal/daemon", "cmd/dfs/internal/volume", "cmd/dfs/internal/config", "cmd/dfs/internal/cli",
			"master", "master/backup", "master/restore", "chunkserver/store", "internal/…",
		},
		"cmd/dfs/internal/mount": {
			"cmd/dfs/internal/daemon", "cmd/dfs/internal/config", "cmd/dfs/internal/cli",
			"client", "fusefs", "internal/…",
		},
		"cmd/dfs/internal/csi": {
			"cmd/dfs/internal/daemon", "cmd/dfs/internal/config", "cmd/dfs/internal/cli",
			"client", "fusefs", "internal/…",
		},
		"cmd/dfs/internal/volume":  {"cmd/dfs/internal/cli", "internal/…"},
		"cmd/dfs/internal/systemd": {"cmd/dfs/internal/volume", "cmd/dfs/internal/config", "cmd/dfs/internal/cli", "internal/…"},
		"cmd/dfs/internal/daemon": {
			"cmd/dfs/internal/volume", "cmd/dfs/internal/config", "cmd/dfs/internal/cli",
			"master", "chunkserver", "chunkserver/store", "client", "gateway", "internal/…",
		},
		"cmd/dfs/internal/admin": {"cmd/dfs/internal/shell", "cmd/dfs/internal/deletecheck", "cmd/dfs/internal/cli", "master/backup", "client", "fusefs", "internal/…"},
		"cmd/dfs/internal/fscmd": {
			"cmd/dfs/internal/transfer", "cmd/dfs/internal/deletecheck", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli",
			"client", "cmd/dfs/internal/synccmd", "internal/…",
		},
		"cmd/dfs/internal/deletecheck": {"cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "fusefs", "internal/…"},
		"cmd/dfs/internal/kube":        {"cmd/dfs/internal/mount", "cmd/dfs/internal/cli", "client", "internal/…"},
		"cmd/dfs/internal/exclude":     {"cmd/dfs/internal/shell", "internal/conf"},
		"cmd/dfs/internal/manual":      {"cmd/dfs/internal/setup", "cmd/dfs/internal/mount", "cmd/dfs/internal/shell", "cmd/dfs/internal/config", "cmd/dfs/internal/cli", "master/settings", "internal/…"},
		"cmd/dfs/internal/expire":      {"cmd/dfs/internal/deletecheck", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "internal/…"},
		"cmd/dfs/internal/mirrorcmd":   {"cmd/dfs/internal/reconcile", "cmd/dfs/internal/deletecheck", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "internal/…"},
		"cmd/dfs/internal/reconcile":   {"cmd/dfs/internal/deletecheck", "cmd/dfs/internal/cli", "client", "internal/…"},
		"cmd/dfs/internal/policycmd":   {"cmd/dfs/internal/deletecheck", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "internal/…"},
		"cmd/dfs/internal/synccmd":     {"cmd/dfs/internal/transfer", "cmd/dfs/internal/deletecheck", "cmd/dfs/internal/exclude", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "fusefs", "internal/…"},
		"cmd/dfs/internal/snapcmd":     {"cmd/dfs/internal/transfer", "cmd/dfs/internal/deletecheck", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "cmd/dfs/internal/synccmd", "internal/…"},
		"cmd/dfs/internal/transfer":    {"cmd/dfs/internal/deletecheck", "cmd/dfs/internal/exclude", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "fusefs", "internal/…"},
		"cmd/dfs/internal/shell":       {"cmd/dfs/internal/config", "cmd/dfs/internal/cli", "master", "client", "fusefs", "internal/…"},
		"cmd/dfs/internal/config":      {"cmd/dfs/internal/cli", "master/settings", "chunkserver", "internal/…"},
		"cmd/dfs/internal/cli":         {"client", "internal/…"},

		"bench": {"bench/internal/stats", "client", "testcluster", "proto/…", "internal/…"}, // it measures whole clusters

		"bench/report":         {"bench/internal/stats"},
		"bench/internal/stats": {},

		"bench/scale": {"client", "master/kv", "master/fsm", "master/datadir", "master/raftlog", "proto/…", "internal/…"}, // it also fills a master's state
	}
}

// replicaPart returns the imports that all parts of replica management may have, and more.
func replicaPart(more ...string) []string {
	return append(more,
		"master/internal/replica/replicaenv", "master/internal/replica/chunkcalls", "master/internal/replica/records", "master/internal/replica/fleet",
		"master/internal/state/flaw", "master/chunks", "master/internal/replica/cluster", "master/fsm", "proto/…",
		"internal/async", "internal/dfs", "internal/dfserr", "internal/namespace", "internal/permission", "internal/rpc")
}

// matches reports whether a pattern of the table covers a package.
func matches(pattern, pkg string) bool {
	if prefix, ok := strings.CutSuffix(pattern, "…"); ok {
		return strings.HasPrefix(pkg, prefix)
	}
	return pattern == pkg
}

// checkImports applies the table to one file.
func checkImports(s *source) (found []finding) {
	if s.test || strings.HasPrefix(s.dir, "examples/") {
		return nil
	}
	allowed, known := mayImport()[s.dir]
	if !known {
		return []finding{{s.path, "package " + s.dir + " is not in the import table of internal/repocheck: add its row"}}
	}
	for _, imp := range s.file.Imports {
		pkg, ours := strings.CutPrefix(strings.Trim(imp.Path.Value, `"`), module)
		if ours && !slices.ContainsFunc(allowed, func(p string) bool { return matches(p, pkg) }) {
			found = append(found, finding{s.at(imp), s.dir + " must not import " + pkg})
		}
	}
	return found
}

// checkApart keeps master, chunkserver and client from importing one another, also in tests.
func checkApart(s *source) (found []finding) {
	processes := []string{"master", "chunkserver", "client"}
	own, _, _ := strings.Cut(s.dir, "/")
	if !slices.Contains(processes, own) {
		return nil
	}
	for _, imp := range s.file.Imports {
		pkg, ours := strings.CutPrefix(strings.Trim(imp.Path.Value, `"`), module)
		other, _, _ := strings.Cut(pkg, "/")
		if ours && other != own && slices.Contains(processes, other) {
			found = append(found, finding{s.at(imp), own + " imports " + pkg})
		}
	}
	return found
}

// masterGroups lists the groups in master/internal from the bottom up.
var masterGroups = []string{"state", "clientstate", "minrelease", "term", "access", "replica", "service"}

// checkGroups lets a group import only those below it.
func checkGroups(s *source) (found []finding) {
	rank := func(pkg string) (_ int, grouped bool) {
		rest, grouped := strings.CutPrefix(pkg, "master/internal/")
		group, _, _ := strings.Cut(rest, "/")
		return slices.Index(masterGroups, group), grouped
	}
	own, grouped := rank(s.dir)
	if s.test || !grouped {
		return nil
	}
	if own < 0 {
		return []finding{{s.path, "package " + s.dir + " is in none of masterGroups"}}
	}
	for _, imp := range s.file.Imports {
		pkg := strings.TrimPrefix(strings.Trim(imp.Path.Value, `"`), module)
		if other, grouped := rank(pkg); grouped && other > own {
			found = append(found, finding{s.at(imp), s.dir + " imports " + pkg})
		}
	}
	return found
}

func TestGroupRuleFires(t *testing.T) {
	for _, c := range []struct {
		file, imports string
		found         int
	}{
		{"master/internal/access/callauth/a.go", "master/internal/service/meta", 1},
		{"master/internal/new/a.go", "master/fsm", 1},
		{"master/internal/service/meta/a.go", "master/internal/access/callauth", 0},
	} {
		s, err := parse(c.file, []byte(`package a; import "`+module+c.imports+`"`))
		if err != nil {
			t.Fatal(err)
		}
		if got := checkGroups(s); len(got) != c.found {
			t.Errorf("%s imports %s: found %v, want %d", c.file, c.imports, got, c.found)
		}
	}
}

// checkOnClient keeps the two halves of internal apart. Only internal/onclient is built on the SDK,
// and neither the rest of internal nor the servers nor the SDK may reach the SDK through it.
func checkOnClient(s *source) (found []finding) {
	const onClient = "internal/onclient/"
	own, _, _ := strings.Cut(s.dir, "/")
	if s.test || strings.HasPrefix(s.dir, onClient) || !slices.Contains([]string{"internal", "master", "chunkserver", "client"}, own) {
		return nil
	}
	for _, imp := range s.file.Imports {
		pkg, ours := strings.CutPrefix(strings.Trim(imp.Path.Value, `"`), module)
		if ours && (strings.HasPrefix(pkg, onClient) || own == "internal" && strings.HasPrefix(pkg+"/", "client/")) {
			found = append(found, finding{s.at(imp), s.dir + " imports " + pkg})
		}
	}
	return found
}

func TestOnClientRuleFires(t *testing.T) {
	for _, c := range []struct {
		file, imports string
		found         int
	}{
		{"internal/trash/a.go", "client", 1},
		{"internal/trash/a.go", "internal/onclient/health", 1},
		{"master/internal/service/admin/a.go", "internal/onclient/health", 1},
		{"internal/onclient/health/a.go", "client", 0},
		{"gateway/a.go", "internal/onclient/health", 0},
	} {
		s, err := parse(c.file, []byte(`package a; import "`+module+c.imports+`"`))
		if err != nil {
			t.Fatal(err)
		}
		if got := checkOnClient(s); len(got) != c.found {
			t.Errorf("%s imports %s: found %v, want %d", c.file, c.imports, got, c.found)
		}
	}
}

func TestImports(t *testing.T) {
	var table, apart, groups, onClient []finding
	for _, s := range load(t).sources {
		table = append(table, checkImports(s)...)
		apart = append(apart, checkApart(s)...)
		groups = append(groups, checkGroups(s)...)
		onClient = append(onClient, checkOnClient(s)...)
	}
	report(t, "shared packages that use the SDK belong in internal/onclient, which only the SDK's users import:", onClient)
	report(t, "imports between the groups of master/internal go one way:", groups)
	report(t, "the import table keeps each package at one job, and the deterministic ones away from disk, network and wire types:", table)
	report(t, "master, chunkserver and client meet only in proto, so that each can be understood and replaced alone; "+
		"tests that need several belong in testcluster:", apart)
}
