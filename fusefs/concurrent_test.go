package fusefs_test

import (
	"cmp"
	"encoding/gob"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dfs/fusefs/internal/historycheck"
	"dfs/internal/suite"
)

// In these tests, several processes on each of two mounts use one file or directory at once, and
// package historycheck judges their results.

// workload is a set of programs. They open the file in their order. Readers come first, because
// they would otherwise bypass the page cache.
type workload struct {
	name     string
	anyFlags bool // the programs add random flags to their own
	plans    []plan
}

func reading(mount int, actions ...action) plan { return plan{Mount: mount, Actions: actions} }

func writing(mount int, actions ...action) plan {
	return plan{Mount: mount, Flags: unix.O_RDWR, Actions: actions, Leads: true}
}

func appending(mount int) plan {
	return plan{Mount: mount, Flags: unix.O_WRONLY | unix.O_APPEND, Actions: []action{extend}, Leads: true}
}

func (p plan) with(flags int) plan {
	p.Flags |= flags
	return p
}

func (p plan) locking(l locking) plan {
	p.Locking = l
	return p
}

func workloads() []workload {
	look := []action{readEnd, readEnd, readEnd, readStart, statPath, statOpen, seekEnd}
	change := []action{extend, extend, extend, overwriteStart, cutEnd, growEnd, readStart, reopen}
	locked := func(l locking) []plan {
		return []plan{
			reading(0, look...), reading(1, look...), reading(1, look...).locking(l), reading(1, look...).locking(l),
			writing(0, change...).locking(l), writing(1, change...).locking(l), writing(1, extend).with(unix.O_APPEND).locking(l),
		}
	}
	return []workload{
		{"overwrite", false, []plan{reading(1, readStart), reading(1, readStart), writing(1, overwriteMiddle), writing(0, overwriteStart)}},
		{"local", false, []plan{reading(0, readOn), reading(0, readEnd), reading(0, statPath), appending(0)}},
		{"follow", false, []plan{reading(1, readOn), reading(1, readOn), reading(1, statPath), appending(0)}},
		{"reread", false, []plan{reading(1, readEnd), reading(1, readEnd), reading(1, statPath), appending(0)}},
		{"touch", false, []plan{reading(1, look...), reading(1, readEnd), reading(1, touch), appending(0)}},
		{"pwrite", false, []plan{reading(0, readEnd), reading(0, look...), reading(0, statPath, reopen), writing(0, extend, overwriteStart)}},
		{"turns", false, []plan{reading(0, look...), reading(1, look...), writing(0, extend).locking(inTurns), writing(1, extend).locking(inTurns)}},
		{"cut", false, []plan{reading(1, look...), reading(1, look...), writing(0, cutEnd, readEnd).locking(inTurns), writing(1, extend).locking(inTurns)}},
		{"appends", true, []plan{
			reading(0, look...), reading(1, look...), reading(1, readEnd, reopen), appending(0),
			writing(1, extend, readEnd, reopen).with(unix.O_APPEND), writing(0, overwriteStart, readStart), writing(1, overwriteStart, readStart),
		}},
		{"flock", true, locked(withFlock)},
		{"fcntl", true, locked(withFcntl)},
		{"alone", true, []plan{reading(0, look...), reading(0, look...), appending(0), writing(0, change...), writing(0, append(change, openTruncating)...)}},
		{"anything", true, []plan{reading(0, look...), reading(1, look...), writing(0, change...), writing(1, append(change, openTruncating)...)}},
		{"rotate", true, []plan{reading(0, look...), reading(1, look...), appending(0), appending(1), writing(1, readEnd, readEnd, cutEnd, growEnd, openTruncating)}},
		{"names", false, []plan{writing(0, changeNames), writing(0, changeNames), writing(1, changeNames), writing(1, changeNames)}},
	}
}

// arena runs workloads in a directory that two mounts show.
type arena struct {
	dirs     [2]string
	flags    []int // for workload.anyFlags
	steps    int
	board    *board
	programs []recorderLink
}

type recorderLink struct {
	plans *gob.Encoder
	calls *gob.Decoder
}

func newArena(t *testing.T, a, b string) *arena {
	dir := freshDir(t, a)
	s := &arena{
		dirs: [2]string{dir, filepath.Join(b, filepath.Base(dir))}, steps: 60,
		flags: []int{0, 0, 0, unix.O_CREAT, unix.O_NOATIME, unix.O_NONBLOCK, unix.O_DSYNC, unix.O_SYNC, unix.O_DIRECT},
	}
	f, err := os.Create(filepath.Join(t.TempDir(), "board"))
	must(t, err)
	defer f.Close()
	must(t, f.Truncate(int64(os.Getpagesize())))
	s.board, err = mapBoard(f)
	must(t, err)
	for _, w := range workloads() {
		for len(s.programs) < len(w.plans) {
			p, err := start(roleRecorder, f.Name())
			must(t, err)
			t.Cleanup(p.kill)
			s.programs = append(s.programs, recorderLink{gob.NewEncoder(p.stdin), gob.NewDecoder(p.out)})
		}
	}
	return s
}

// readsPerStall bounds the rate of historycheck.Stalled. Without refreshes, one read in twenty
// looks so.
const readsPerStall = 5000

// run runs each workload once, and repeats it for its share of the time.
func (s *arena) run(t *testing.T, length time.Duration) {
	all := workloads()
	for _, w := range all {
		t.Run(w.name, func(t *testing.T) {
			random, counts := suite.Rand(t), map[string]int{}
			for begun := time.Now(); len(counts) == 0 || time.Since(begun) < length/time.Duration(len(all)); {
				calls, faults := s.round(t, w, random)
				for _, c := range calls {
					counts[string(c.Kind)]++
				}
				for _, f := range slices.CompactFunc(faults, func(a, b historycheck.Fault) bool { return a.Call == b.Call && a.Exception == b.Exception }) {
					if counts[cmp.Or(string(f.Exception), "faults")]++; f.Exception == "" && counts["faults"] <= 3 {
						t.Errorf("%v: %s\n%s", f.Call, f.Problem, callsAround(f.Call, calls))
					}
				}
			}
			t.Log(counts)
			if counts[string(historycheck.Stalled)] > 1+counts[string(historycheck.Read)]/readsPerStall {
				t.Error("more reads have returned the padding of the last page than stalls explain")
			}
		})
	}
}

// round runs a workload on a new file.
func (s *arena) round(t *testing.T, w workload, random *rand.Rand) ([]*historycheck.Call, []historycheck.Fault) {
	name := filepath.Base(freshDir(t, s.dirs[0]))
	own := &recorder{plan: plan{Program: len(w.plans), Dir: filepath.Join(s.dirs[0], name), Flags: unix.O_CREAT | unix.O_WRONLY}}
	defer os.RemoveAll(own.Dir)
	own.open()
	s.board.end.Store(own.write(0, startRecords*historycheck.Record))
	own.close()
	plans := slices.Clone(w.plans)
	for i := range plans {
		p := &plans[i]
		p.Program, p.Steps, p.Seed, p.Dir = i, s.steps, random.Uint64(), filepath.Join(s.dirs[p.Mount], name)
		if p.Locking >= withFlock { // Such a step has four calls.
			p.Steps /= 3
		}
		if w.anyFlags {
			p.Flags |= s.flags[random.IntN(len(s.flags))]
		}
		if p.Leads {
			s.board.leaders.Add(1)
		}
		s.nextPhase(t, *p)
	}
	calls := s.nextPhase(t, plans...)
	s.nextPhase(t, plans...)
	if plans[0].Actions[0] == changeNames {
		return calls, historycheck.CheckNames(calls)
	}
	for mount, dir := range s.dirs {
		own.Mount, own.Dir, own.Flags = mount, filepath.Join(dir, name), unix.O_RDONLY
		own.open()
		own.read(0, 10_000*historycheck.Record)
		own.close()
	}
	calls = append(calls, own.calls...)
	return calls, historycheck.CheckFile(calls)
}

// nextPhase lets some programs open the file, run, or close it.
func (s *arena) nextPhase(t *testing.T, plans ...plan) (all []*historycheck.Call) {
	for _, p := range plans {
		must(t, s.programs[p.Program].plans.Encode(p))
	}
	for _, p := range plans {
		var calls []*historycheck.Call
		must(t, s.programs[p.Program].calls.Decode(&calls))
		all = append(all, calls...)
	}
	return all
}

// callsAround lists the last calls of each program that have begun before the end of one.
func callsAround(c *historycheck.Call, calls []*historycheck.Call) string {
	var lines []string
	listed := map[int]int{}
	for _, other := range slices.Backward(calls) {
		if other.Begin <= c.End && listed[other.Program] < 5 {
			listed[other.Program]++
			lines = append(lines, fmt.Sprint("  ", other))
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// The checker must allow all that ext4 does.
func TestConcurrentProgramsOnExt4(t *testing.T) {
	suite.Long(t)
	suite.Need(t, suite.Ext4)
	dir := t.TempDir()
	s := newArena(t, dir, dir)
	s.flags = slices.DeleteFunc(s.flags, func(f int) bool { return f == unix.O_DIRECT }) // It needs aligned calls.
	s.run(t, suite.Length(t, 0, time.Minute))
}

// Reads returned overwritten bytes, and the zeros that pad the last page of a growing file.
func TestConcurrentPrograms(t *testing.T) {
	suite.Long(t)
	suite.Need(t, "Linux 6.1")
	a, _ := mountOf(t, masters(t), "whole_appends")
	b, _ := mountOf(t, masters(t), "whole_appends")
	newArena(t, a, b).run(t, suite.Length(t, 0, 8*time.Minute))
}
