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
		"internal/namespace":   {"internal/dfs", "internal/dfserr"},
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
		"internal/method":      {"proto/…", "internal/claim", "internal/dfs", "internal/dfserr", "internal/event", "internal/namespace"},
		"internal/claim":       {"proto/…"},
		"internal/dirreport":   {"proto/…", "internal/dfs"},
		"internal/agekey":      {},
		"internal/conf":        {},
		"internal/trash":       {"internal/dfs"},
		"internal/digest":      {},
		"internal/copymode":    {"internal/namespace"},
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

		"master/kv":                 {"internal/async", "internal/vfs", "internal/dfs", "internal/dfserr"},
		"master/raftlog":            {"internal/async", "internal/vfs", "internal/dfs", "internal/dfserr"},
		"master/chunks":             {"internal/dfs", "internal/dfserr"},
		"master/locks":              {"internal/dfs", "internal/dfserr"},
		"master/internal/schema":    {"master/chunks", "master/locks", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace"},
		"master/internal/listing":   {"master/internal/schema", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace"},
		"master/internal/retained":  {"master/internal/schema", "master/chunks", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace"},
		"master/internal/snapdiff":  {"master/internal/schema", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace"},
		"master/internal/invariant": {"master/internal/schema", "master/chunks", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace"},
		"master/internal/flaw":      {"proto/…", "internal/dfs"},
		"master/internal/rebuild":   {"master/internal/flaw", "master/internal/schema", "master/chunks", "proto/…", "internal/dfs", "internal/dfserr", "internal/namespace"},
		"master/fsm":                {"master/internal/schema", "master/internal/invariant", "internal/namespace", "master/chunks", "master/locks", "master/kv", "proto/…", "internal/dfs", "internal/dfserr", "internal/trash", "internal/wording"},
		"master/cluster":            {"internal/dfs", "internal/dfserr", "internal/wording"},
		"master/settings":           {"proto/…", "internal/agekey", "internal/conf", "internal/dfs", "internal/dfserr"},
		"master/lease":              {"internal/dfs", "internal/dfserr"},
		"master/coherence":          {"internal/async", "internal/dfs", "internal/dfserr", "internal/smallset"},
		"master/placement":          {"internal/dfs", "internal/dfserr"},
		"master/repair":             {"internal/dfs", "master/placement"},
		"master/intents":            {"internal/vfs", "internal/dfs", "internal/dfserr"},
		"master/audit":              {"master/fsm", "master/pki", "proto/…", "internal/…"},
		"master/datadir":            {"master/backup", "proto/…", "internal/dfs", "internal/dfserr", "internal/vfs"},
		"master/pki":                {"master/datadir", "master/fsm", "master/raftlog", "proto/…", "internal/…"},
		"master/admission":          {"master/pki", "proto/…", "internal/…"},
		"master/session":            {"proto/…", "internal/async", "internal/auth", "internal/dfs", "internal/dfserr", "internal/meter", "internal/namespace", "internal/smallset"},
		"master/lockwait":           {"master/locks", "proto/…", "internal/async", "internal/dfs", "internal/dfserr", "internal/smallset"},
		// Replica management, from the bottom up. It sees files only as owners of chunks, and
		// neither sessions nor locks. Where a lower part calls a higher one, it defines an
		// interface.
		"master/internal/fleet": {
			"master/chunks", "master/cluster", "master/lease", "master/placement", "master/settings",
			"proto/…", "internal/async", "internal/dfs", "internal/dfserr", "internal/meter",
		},
		"master/internal/records":    {"master/internal/fleet", "master/chunks", "master/fsm", "proto/…", "internal/async", "internal/dfs", "internal/dfserr"},
		"master/internal/chunkcalls": {"master/internal/flaw", "master/internal/records", "master/internal/fleet", "master/chunks", "master/settings", "proto/…", "internal/…"},
		"master/internal/replicaenv": {
			"master/internal/chunkcalls", "master/internal/records", "master/internal/fleet", "master/cluster", "master/settings",
			"proto/…", "internal/…",
		},
		"master/internal/configs":  replicaPart("master/repair", "internal/lru"),
		"master/internal/garbage":  replicaPart("master/repair"),
		"master/internal/repairer": replicaPart("master/internal/snapdiff", "master/internal/garbage", "master/placement", "master/repair", "master/settings"),
		"master/internal/coder":    replicaPart("master/internal/garbage", "master/internal/schema", "master/placement", "master/repair"),
		"master/internal/reports":  replicaPart("master/internal/repairer", "master/internal/garbage", "master/internal/releases", "internal/dirreport"),
		"master/internal/releases": {"master/fsm", "proto/…", "internal/dfs", "internal/dfserr", "internal/rpc"},
		"master/internal/unsynced": replicaPart("master/internal/repairer", "master/internal/configs"),
		"master/internal/clients":  {"master/fsm", "master/locks", "master/lockwait", "master/pki", "master/session", "master/term", "master/internal/schema", "proto/…", "internal/…"},
		"master/internal/losses":   {"master/fsm", "proto/…", "internal/…"},
		// Scripted chunkservers and a state machine without Raft, for the tests of these parts.
		"master/internal/replicatest": replicaPart("master/kv", "master/settings", "internal/rpc/memnet"),
		"master/replicas": replicaPart(
			"master/internal/reports", "master/internal/repairer", "master/internal/garbage", "master/internal/configs", "master/internal/coder", "master/settings",
			"master/internal/unsynced", "internal/hosts",
		),

		"master/backup": {"proto/…", "internal/…"},
		// The services of a term, from the bottom up.
		"master/term":    {"master/coherence", "master/fsm", "master/kv", "master/raftlog", "proto/…", "internal/…"},
		"master/gc":      {"master/term", "master/fsm", "master/session", "proto/…", "internal/…"},
		"master/emptier": {"master/fsm", "proto/…", "internal/…"},
		"master/group":   {"master/term", "master/cluster", "master/datadir", "master/fsm", "master/kv", "master/pki", "master/raftlog", "proto/…", "internal/…"},
		"master/members": {"master/term", "master/authz", "master/group", "master/fsm", "master/pki", "master/replicas", "proto/…", "internal/…"},
		"master/keys":    {"master/term", "master/fsm", "master/pki", "proto/…", "internal/…"},

		"master/internal/access": {"master/term", "master/cluster", "master/fsm", "master/pki", "master/internal/schema", "proto/…", "internal/…"},

		"master/authz": {"master/term", "master/keys", "master/fsm", "master/pki", "master/session", "proto/…", "internal/…"},
		"master/meta": {
			"master/term", "master/authz", "master/gc", "master/audit", "master/chunks", "master/coherence", "master/fsm", "master/intents",
			"master/locks", "master/lockwait", "master/pki", "master/replicas", "master/session", "proto/…", "master/internal/schema", "master/internal/listing", "internal/…",
			"master/internal/configs", "master/internal/releases",
		},
		"master/expiry": {"master/term", "master/meta", "master/keys", "master/fsm", "master/pki", "master/session", "proto/…", "internal/…"},
		"master/internal/policy": {
			"master/internal/retained", "master/internal/records", "master/internal/fleet",
			"master/term", "master/replicas", "master/internal/coder", "master/repair", "master/chunks", "master/cluster", "master/fsm", "master/pki", "proto/…", "internal/…",
		},
		"master/snapdir": {"master/fsm", "proto/…", "internal/…"},
		"master/snapshots": {
			"master/term", "master/authz", "master/meta", "master/gc", "master/fsm", "master/pki", "master/replicas", "master/internal/configs", "master/snapdir",
			"proto/…", "master/internal/snapdiff", "master/internal/retained", "master/internal/listing", "master/session", "master/chunks", "internal/…",
		},
		"master/admin": {
			"master/snapdir", "master/term", "master/authz", "master/backup", "master/chunks", "master/cluster", "master/datadir", "master/fsm", "master/pki",
			"master/repair", "master/replicas", "master/internal/repairer", "master/internal/records", "master/settings", "proto/…", "master/internal/snapdiff", "master/internal/retained", "master/internal/listing", "internal/…",
		},
		"master/restore": {"master/backup", "master/chunks", "master/datadir", "master/fsm", "master/group", "master/kv", "master/pki", "master/raftlog", "master/settings", "proto/…", "master/internal/access", "master/internal/rebuild", "master/internal/releases", "master/internal/schema", "master/internal/flaw", "internal/…"},
		"master":         {"master/…", "proto/…", "internal/…"},

		"gateway/gatewaytest": {"gateway/frontend", "gateway/s3/objects", "client"},

		"chunkserver/store": {"internal/lru", "internal/async", "internal/vfs", "internal/dfs", "internal/dfserr", "internal/meter"},
		"chunkserver/scrub": {"chunkserver/store", "internal/async", "internal/dfs", "internal/dfserr"},
		"chunkserver":       {"chunkserver/…", "proto/…", "internal/…"},

		"chunkserver/internal/linkprobe": {"internal/async", "internal/dfs"},
		"chunkserver/internal/fragments": {
			"chunkserver/store", "proto/…", "internal/dfs", "internal/dfserr", "internal/erasure", "internal/lru", "internal/rpc",
		},

		"client/chunkio":   {"internal/platform", "proto/…", "internal/async", "internal/lru", "internal/dfs", "internal/dfserr", "internal/fdpass", "internal/rpc"},
		"client/ahead":     {"internal/lru", "internal/dfs"},
		"client/metacache": {"proto/…", "internal/async", "internal/lru", "internal/dfs", "internal/boottime", "internal/namespace"},
		"client/saved":     {"internal/dfs", "internal/dfserr"},
		"client/locks":     {"internal/statefile", "client/masters", "client/chunkio", "internal/async", "proto/…", "internal/dfs", "internal/dfserr"},
		"client/pending": {
			"internal/lru", "client/saved", "internal/statefile",
			"client/masters", "client/metacache", "client/chunkio", "internal/async", "proto/…", "internal/boottime", "internal/dfs", "internal/dfserr", "internal/namespace",
		},
		"client/files": {
			"client/saved", "internal/statefile",
			"client/pending", "client/locks", "client/ahead", "client/masters", "client/metacache", "client/chunkio", "internal/async",
			"proto/…", "internal/boottime", "internal/dfs", "internal/dfserr", "internal/digest", "internal/namespace", "internal/rpc",
		},
		"client/masters": {"client/saved", "internal/statefile", "proto/…", "internal/async", "internal/auth", "internal/boottime", "internal/claim", "internal/dfs", "internal/dfserr", "internal/join", "internal/meter", "internal/method", "internal/resolver", "internal/rpc"},
		"client":         {"client/…", "proto/…", "internal/…"},
		// A master and chunkservers in memory, for the client's own tests.
		"client/internal/fake": {"proto/…", "internal/…"},

		"internal/onclient/aclspec":    {"client", "internal/accounts"},
		"internal/onclient/concat":     {"client", "internal/copymode"},
		"internal/onclient/hdfspolicy": {"client", "internal/dfs"},
		"internal/onclient/health":     {"client", "internal/dfs", "internal/rpc", "internal/wording"},
		"internal/onclient/inuse":      {"client", "internal/accounts", "internal/wording"},
		"internal/onclient/trashcan":   {"client", "internal/accounts", "internal/dfs", "internal/dfserr", "internal/trash"},

		"gateway/frontend": {"client", "internal/…"},
		"gateway/web":      {"gateway/frontend", "client", "internal/…"},
		"gateway/webhdfs":  {"gateway/frontend", "client", "internal/…"},
		"gateway":          {"gateway/…", "client", "internal/…"},

		"gateway/s3/s3err":     {},
		"gateway/s3/s3test":    {},
		"gateway/s3/signature": {"gateway/s3/s3err", "internal/auth"},
		"gateway/s3/payload":   {"gateway/s3/signature", "gateway/s3/s3err"},
		"gateway/s3/objects":   {"gateway/s3/payload", "gateway/s3/s3err", "gateway/frontend", "client", "internal/…"},
		"gateway/s3":           {"gateway/s3/…", "gateway/frontend", "client", "internal/…"},

		"fusefs/internal/wire":    {"internal/dfs", "internal/namespace", "internal/race"},
		"fusefs/internal/kcache":  {"fusefs/internal/wire", "internal/async", "internal/boottime", "internal/dfs", "internal/dfserr", "internal/statefile"},
		"fusefs/internal/guard":   {"internal/async", "fusefs/internal/wire", "internal/dfs", "internal/dfserr", "internal/fdpass", "internal/procstat"},
		"fusefs/internal/history": {},
		"fusefs/internal/proc":    {"client", "internal/procstat"},

		"fusefs":                 {"internal/kernel", "internal/platform", "fusefs/…", "client", "internal/async", "internal/boottime", "internal/dfs", "internal/dfserr", "internal/lru", "internal/meter", "internal/mountguard", "internal/namespace", "internal/statefile", "internal/wording", "internal/fdpass"},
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
		"cmd/dfs/internal/admin": {"cmd/dfs/internal/shell", "cmd/dfs/internal/guard", "cmd/dfs/internal/cli", "master/backup", "client", "fusefs", "internal/…"},
		"cmd/dfs/internal/fscmd": {
			"cmd/dfs/internal/transfer", "cmd/dfs/internal/guard", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli",
			"client", "cmd/dfs/internal/synccmd", "internal/…",
		},
		"cmd/dfs/internal/guard":     {"cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "fusefs", "internal/…"},
		"cmd/dfs/internal/kube":      {"cmd/dfs/internal/mount", "cmd/dfs/internal/cli", "client", "internal/…"},
		"cmd/dfs/internal/exclude":   {"cmd/dfs/internal/shell", "internal/conf"},
		"cmd/dfs/internal/manual":    {"cmd/dfs/internal/setup", "cmd/dfs/internal/mount", "cmd/dfs/internal/shell", "cmd/dfs/internal/config", "cmd/dfs/internal/cli", "master/settings", "internal/…"},
		"cmd/dfs/internal/expire":    {"cmd/dfs/internal/guard", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "internal/…"},
		"cmd/dfs/internal/mirrorcmd": {"cmd/dfs/internal/reconcile", "cmd/dfs/internal/guard", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "internal/…"},
		"cmd/dfs/internal/reconcile": {"cmd/dfs/internal/guard", "cmd/dfs/internal/cli", "client", "internal/…"},
		"cmd/dfs/internal/policycmd": {"cmd/dfs/internal/guard", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "internal/…"},
		"cmd/dfs/internal/synccmd":   {"cmd/dfs/internal/transfer", "cmd/dfs/internal/guard", "cmd/dfs/internal/exclude", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "fusefs", "internal/…"},
		"cmd/dfs/internal/snapcmd":   {"cmd/dfs/internal/transfer", "cmd/dfs/internal/guard", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "cmd/dfs/internal/synccmd", "internal/…"},
		"cmd/dfs/internal/transfer":  {"cmd/dfs/internal/guard", "cmd/dfs/internal/exclude", "cmd/dfs/internal/shell", "cmd/dfs/internal/cli", "client", "fusefs", "internal/…"},
		"cmd/dfs/internal/shell":     {"cmd/dfs/internal/config", "cmd/dfs/internal/cli", "master", "client", "fusefs", "internal/…"},
		"cmd/dfs/internal/config":    {"cmd/dfs/internal/cli", "master/settings", "chunkserver", "internal/…"},
		"cmd/dfs/internal/cli":       {"client", "internal/…"},

		"bench": {"bench/internal/stats", "client", "testcluster", "proto/…", "internal/…"}, // it measures whole clusters

		"bench/report":         {"bench/internal/stats"},
		"bench/internal/stats": {},

		"bench/scale": {"client", "master/kv", "master/fsm", "master/datadir", "master/raftlog", "proto/…", "internal/…"}, // it also fills a master's state
	}
}

// replicaPart returns the imports that all parts of replica management may have, and more.
func replicaPart(more ...string) []string {
	return append(more,
		"master/internal/replicaenv", "master/internal/chunkcalls", "master/internal/records", "master/internal/fleet",
		"master/internal/flaw", "master/chunks", "master/cluster", "master/fsm", "proto/…",
		"internal/async", "internal/dfs", "internal/dfserr", "internal/namespace", "internal/rpc")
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
		{"master/admin/a.go", "internal/onclient/health", 1},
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
	var table, apart, onClient []finding
	for _, s := range load(t).sources {
		table = append(table, checkImports(s)...)
		apart = append(apart, checkApart(s)...)
		onClient = append(onClient, checkOnClient(s)...)
	}
	report(t, "shared packages that use the SDK belong in internal/onclient, which only the SDK's users import:", onClient)
	report(t, "the import table keeps each package at one job, and the deterministic ones away from disk, network and wire types:", table)
	report(t, "master, chunkserver and client meet only in proto, so that each can be understood and replaced alone; "+
		"tests that need several belong in testcluster:", apart)
}
