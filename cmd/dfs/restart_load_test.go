package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"dfs/internal/suite"
)

// TestRestartsUnderLoad replaces workers under real programs.
func TestRestartsUnderLoad(t *testing.T) {
	suite.Long(t)
	suite.Later(t)
	suite.Need(t, "sqlite3", "git", "flock")
	c, rounds := newRestartCluster(t), suite.Effort(2, 100)
	concurrently(t, map[string]func(*testing.T){
		"restarts": func(t *testing.T) {
			m := c.mount(t, "")
			if failures := underLoad(m, rounds, m.restart); len(failures) > 0 {
				t.Errorf("programs have failed:\n%s", strings.Join(failures, "\n"))
			}
		},
		"kills with dirsync": func(t *testing.T) {
			m := c.mount(t, "dirsync")
			underLoad(m, rounds, m.kill)
			if n := m.metric("recoveries_total"); n != rounds {
				t.Errorf("%d recoveries after %d kills", n, rounds)
			}
		},
		"kills during restarts and recoveries": func(t *testing.T) {
			m := c.mount(t, "dirsync")
			underLoad(m, max(1, rounds/4), m.killAtRandomSteps)
		},
		"kills with default options": func(t *testing.T) { killUnderScript(c.mount(t, ""), "", rounds/2) },
		"kills with close=async":     func(t *testing.T) { killUnderScript(c.mount(t, "close=async"), "close=async", rounds/2) },
	})
}

// upTo returns a random duration below a limit.
func (m *guardedMount) upTo(limit time.Duration) time.Duration {
	return time.Duration(m.rng.Int64N(int64(limit)))
}

// killAtRandomSteps kills a worker during a restart, and then one that may be recovering.
func (m *guardedMount) killAtRandomSteps() {
	result := m.begin(m.restartCommand())
	for range 2 {
		holdFault(m.upTo(gapLength))
		if all := m.workers(); len(all) > 0 {
			_ = syscall.Kill(all[m.rng.IntN(len(all))], syscall.SIGKILL) // The guard may have been faster.
		}
	}
	_, _ = result() // It fails if a kill has hit it.
}

// loadStep is a script that a load repeats, with $n counting from 1.
type loadStep struct {
	name, dir, script string

	finished  atomic.Int64
	succeeded []string // the values of $n
	failures  []string
}

// loadPause keeps a load from taking all of the processor.
const loadPause = 400 * time.Millisecond

func (s *loadStep) repeat(m *guardedMount, stop <-chan struct{}) {
	for n := 1; ; n++ {
		if out, err := program(s.dir, fmt.Sprintf("n=%d; %s", n, s.script)).CombinedOutput(); err != nil {
			s.failures = append(s.failures, fmt.Sprintf("%s %d: %v: %s", s.name, n, err, out))
		} else {
			s.succeeded = append(s.succeeded, strconv.Itoa(n))
		}
		s.finished.Add(1)
		select {
		case <-stop:
			return
		case <-time.After(m.upTo(2 * loadPause)):
		}
	}
}

// underLoad repeats a fault under SQLite, git, rm -r and a lock for which two clients contend. It
// checks that no program hangs, that each step that has succeeded is there, and that none is there
// twice. It returns the failures that the programs have reported.
func underLoad(m *guardedMount, rounds int, fault func()) (failures []string) {
	t := m.t
	const git = "HOME=/nonexistent git -C repo -c user.name=a -c user.email=a@b -c gc.auto=0 -c maintenance.auto=false "
	runs(t, m.here(), "sqlite3 db 'create table t(n)'; mkdir repo; "+git+"init -q --template=; touch lock log")
	m.ok("flush", m.dir)
	// The shell ignores an error of close(2), but tee does not.
	locked := func(who string) string {
		return `flock lock sh -ec "echo begin-` + who + `$n | tee -a log; sleep 0.1; echo end-` + who + `$n | tee -a log"`
	}
	steps := []*loadStep{
		{name: "sqlite", dir: m.here(), script: `sqlite3 db "insert into t values($n)"`},
		{name: "git", dir: m.here(), script: "rm -f repo/.git/*.lock repo/.git/refs/heads/*.lock; echo $n >repo/f; " + git + "add f; " + git + "commit -qm $n"},
		{name: "rm", dir: m.here(), script: "mkdir -p tree$n/a/b; for f in 1 2 a/3 a/b/4; do echo $n >tree$n/$f; done; rm -r tree$n"},
		{name: "near", dir: m.here(), script: locked("near")},
		{name: "far", dir: m.elsewhere(), script: locked("far")},
	}
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for _, s := range steps {
		wg.Go(func() { s.repeat(m, stop) })
	}
	stopLoad := sync.OnceFunc(func() { close(stop) })
	defer stopLoad()
	for range rounds {
		holdFault(m.upTo(loadPause))
		if fault(); !m.serves() {
			t.Fatalf("the mount has ended: %v", m.guard.err)
		}
		var before []int64
		for _, s := range steps {
			before = append(before, s.finished.Load())
		}
		eventually(t, func() error {
			for i, s := range steps {
				if s.finished.Load() == before[i] {
					return fmt.Errorf("%s hangs in step %d", s.name, before[i]+1)
				}
			}
			return nil
		})
	}
	stopLoad()
	wg.Wait()

	there := func(script string) []string { return strings.Fields(runs(t, m.elsewhere(), script)) }
	if got := there("sqlite3 db 'pragma integrity_check'; " + git + "fsck --no-dangling >&2"); !slices.Equal(got, []string{"ok"}) {
		t.Errorf("SQLite's check: %v", got)
	}
	log, trees := there("cat log"), there("ls")
	found := map[string][]string{"sqlite": there("sqlite3 db 'select n from t'"), "git": there(git + "log --all --format=%s"), "near": log, "far": log}
	succeeded := 0
	for _, s := range steps {
		all := found[s.name]
		if len(slices.Compact(slices.Sorted(slices.Values(all)))) != len(all) {
			t.Errorf("%s has something twice: %v", s.name, all)
		}
		for _, n := range s.succeeded {
			ok := slices.Contains(all, n)
			switch s.name {
			case "rm":
				ok = !slices.Contains(trees, "tree"+n)
			case "near", "far": // Nothing may come between the two lines.
				i := slices.Index(log, "begin-"+s.name+n)
				ok = i >= 0 && i+1 < len(log) && log[i+1] == "end-"+s.name+n
			}
			if !ok {
				t.Errorf("%s has reported the success of step %s, but its result is missing", s.name, n)
			}
		}
		if len(s.failures) > 2*rounds || s.name == "far" && len(s.failures) > 0 {
			t.Errorf("%s has failed more often than the faults explain:\n%s", s.name, strings.Join(s.failures, "\n"))
		}
		succeeded, failures = succeeded+len(s.succeeded), append(failures, s.failures...)
	}
	t.Logf("%d rounds: %d steps have succeeded, and %d have reported an error", rounds, succeeded, len(failures))
	return failures
}

// killUnderScript kills the worker while a script writes and renames files. The mount may end, and
// the script may fail, but it must not succeed if one of its files is missing.
func killUnderScript(m *guardedMount, options string, rounds int) {
	t, signals := m.t, openDir(m.t)
	text := bytesOf(20_000)
	if err := os.WriteFile(signals+"/source", []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	var recovered, succeeded int
	for round := range rounds {
		name := fmt.Sprint("/round", round)
		// The script ends with files that it begins after the kill. Its pauses let the mount catch
		// up.
		result := m.begin(program(m.here(), fmt.Sprintf(`s=%s%s; mkdir .%[2]s; cd .%[2]s; n=0
			batch() { for _ in 1 2 3 4; do n=$((n+1)); cp %[1]s/source new; mv new $n; done; }
			until [ -e $s.killed ]; do batch; : >$s.begun; sleep 0.4; done
			batch; echo $n`, signals, name)))
		eventually(t, func() error {
			_, err := os.Stat(signals + name + ".begun")
			return err
		})
		holdFault(m.upTo(loadPause))
		m.kill()
		if err := os.WriteFile(signals+name+".killed", nil, 0o644); err != nil {
			t.Fatal(err)
		}
		out, err := result()
		if !m.serves() {
			if m.ends("programs could not be told of a loss"); err == nil {
				t.Errorf("round %d: the script has succeeded on a mount that has ended", round)
			}
			if err := os.Remove(m.log); err != nil {
				t.Fatal(err)
			}
			m.start(options)
			continue
		}
		recovered++
		if m.ok("flush", m.dir); err != nil {
			continue
		}
		succeeded++
		for n := range must(strconv.Atoi(out)) {
			if got, err := os.ReadFile(fmt.Sprint(m.elsewhere(), name, "/", n+1)); err != nil || string(got) != text {
				t.Errorf("round %d: the script has succeeded, but file %d has %d bytes: %v", round, n+1, len(got), err)
			}
		}
	}
	t.Logf("%d kills: the mount has recovered %d times, and the script has succeeded %d times", rounds, recovered, succeeded)
}

// TestRestartCost restarts a mount with many cached inodes and open files. The first restart
// follows a stat of each file, so that the kernel still has valid attributes.
func TestRestartCost(t *testing.T) {
	suite.Later(t)
	c, inodes, files := newRestartCluster(t), 1000, 100
	if suite.Soaking() {
		inodes, files = 100_000, 1000
	}
	m := c.mount(t, "close=async") // so that filling it takes no commit for each file
	p, empty := m.program(), m.metric("state_file_bytes")
	inEachDirectory := func(order string) {
		for i := range inodes / 1000 {
			p.ok(fmt.Sprintf(order, i))
		}
	}
	inEachDirectory("mkdir %d")
	inEachDirectory("fill %d 1000")
	for i := range files {
		p.ok("open 0/" + entryName(i) + " readonly")
	}
	m.ok("flush", m.dir)
	inEachDirectory("stat %d 1000")
	cached, size := m.metric("inodes"), m.metric("state_file_bytes")
	t.Logf("the state file has %d bytes for %d inodes and %d open files: %.1f for each inode; an empty one has %d", size, cached, files, float64(size)/float64(cached), empty)
	if suite.Soaking() && size > 64*max(cached, inodes) { // the kernel may have evicted some since the file grew
		t.Error("the state file has more than 64 bytes for each inode")
	}
	leader := c.leader(t)
	address := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(regexp.MustCompile(`.*"http_listen".*`).FindString(string(must(os.ReadFile(leader.LogFile)))))
	for _, which := range []string{"first", "second"} {
		calls, cpu, began := callsServed(t, address), m.cpuTime(), time.Now()
		m.restart()
		took := time.Since(began)
		p.ok("stat 0 1")
		holdFault(gapLength) // for work that the new worker does in the background
		cpu = m.cpuTime() - cpu
		total, each := 0, map[string]int{}
		for method, n := range callsServed(t, address) {
			periodic := method == "Cluster/Announce" || method == "Cluster/Ping" // their number depends on the time
			if n -= calls[method]; n > 0 && !periodic {
				total, each[method] = total+n, n
			}
		}
		t.Logf("the %s restart has taken %v, %v of CPU time, and %d calls: %v", which, took.Round(time.Millisecond), cpu, total, each)
		total -= min(each["Master/GetAttr"], files) // Each open file needs a new lease, so that sendfile(2) sees changes.
		if total > 20 && suite.Soaking() || total >= files {
			t.Errorf("the %s restart has made too many calls", which)
		}
	}
}

// cpuTime returns the CPU time of the guard and of all its workers so far.
func (m *guardedMount) cpuTime() (total time.Duration) {
	for _, pid := range []int{m.guard.pid, m.worker()} {
		_, stat, _ := strings.Cut(string(must(os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)))), ") ")
		for _, ticks := range strings.Fields(stat)[11:15] { // its own, and those of its dead children
			total += time.Duration(must(strconv.Atoi(ticks))) * 10 * time.Millisecond
		}
	}
	return total
}

// callsServed returns how often a master has served each method, from its metrics.
func callsServed(t *testing.T, address string) map[string]int {
	r := must(http.Get("http://" + address + "/metrics"))
	defer r.Body.Close()
	calls := map[string]int{}
	for _, m := range regexp.MustCompile(`dfs_rpc_duration_seconds_count\{.*method="([^"]+)".*\} (\S+)`).FindAllStringSubmatch(string(must(io.ReadAll(r.Body))), -1) {
		calls[m[1]] += int(must(strconv.ParseFloat(m[2], 64)))
	}
	if len(calls) == 0 {
		t.Fatal("the master's metrics count no calls")
	}
	return calls
}
