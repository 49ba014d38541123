package main

import (
	"errors"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"dfs/internal/suite"
)

// In these tests only the servers lose power, and the programs go on. The reference is a local disk
// that has failed: a program may get an error, but it never reads older bytes than it has written,
// and its own recovery succeeds. On dfs it recovers on the same mount, without an operator.

func TestProgramsOutlivePowerFailure(t *testing.T) {
	local := needSurvivorPrograms(t)
	// Each PostgreSQL takes as long as all other programs together, so only one takes part.
	short := outages{count: 1, maxSteps: 1, without: []string{"postgres", "survivors/postgres-stops"}}
	t.Run("ext4", func(t *testing.T) { outlivePower(newExt4Site(t), local, short) })
	t.Run("three machines", func(t *testing.T) { outlivePower(newClientSite(t), local, short) })
}

func TestProgramsOutliveRepeatedPowerFailures(t *testing.T) {
	suite.Later(t)
	local, prompt := needSurvivorPrograms(t), outages{count: suite.Effort(2, 5), maxSteps: 3}
	late := prompt
	late.lateNetwork = true
	t.Run("ext4", func(t *testing.T) { outlivePower(newExt4Site(t), local, prompt) })
	t.Run("prompt network", func(t *testing.T) { outlivePower(newClientSite(t), local, prompt) })
	t.Run("late network", func(t *testing.T) { outlivePower(newClientSite(t), local, late) })
}

func needSurvivorPrograms(t *testing.T) string {
	local := needPowerPrograms(t)
	suite.Need(t, "/usr/lib/postgresql/*/bin/pg_amcheck")
	return local
}

// outages describes the power failures of a trial.
type outages struct {
	count       int      // of those that take writes
	maxSteps    int      // of the slowest program, before each
	lateNetwork bool     // the client's network returns only when its session has expired
	without     []string // the programs that do not take part
}

const (
	// stepsAfterOutage includes the step that the failure has interrupted. It is enough for
	// append.sh to sync.
	stepsAfterOutage = 5

	// maxHarmlessOutages limits the consecutive power failures that take no writes. One can, if the
	// servers have just synced their disks.
	maxHarmlessOutages = 10

	// witness is the program whose recovery tells which writes a power failure has taken.
	witness = "survivors/readback"
)

// outlivePower is failPower for programs that keep their power. It goes on after a fault, so that
// its log shows how frequent that is.
func outlivePower(s *powerSite, local string, o outages) {
	names := append(powerScripts(s.t, "."), powerScripts(s.t, "survivors")...)
	names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(o.without, name) })
	r := newPowerTrial(s, local, names, true)
	if r.failedPrograms > 0 {
		return
	}
	for i, counted, harmless := 0, 0, 0; counted < o.count; i++ {
		if r.outlive(i, o) {
			counted, harmless = counted+1, 0
		} else if harmless++; harmless == maxHarmlessOutages {
			s.t.Fatalf("%d power failures in a row have taken no writes, so they prove nothing", harmless)
		}
	}
}

// outlive takes the programs through power failure i, and reports whether that has proved anything.
func (r *powerTrial) outlive(i int, o outages) bool {
	r.failedPrograms, r.unreadableChunks, r.lostSyncedBytes = 0, 0, 0
	w := r.workUntilFailure(o.maxSteps)
	if r.client == nil {
		// ext4 works again only after a new mount. An fsync that races with its shutdown can
		// succeed without effect, so these last steps promise nothing.
		w.finish(stepsAfterOutage)
		r.boot()
	} else {
		r.bootAndReconnect(o.lateNetwork)
		for p, steps := range w.finish(stepsAfterOutage) {
			p.done += steps
		}
	}
	outdated, gotEIO := r.judgeWork()
	r.recoverAndAudit(i%2 == 1)
	files, writes := r.takenWrites()
	r.checkFlush(files)
	r.t.Logf("power failure %d, after %d steps, took %d writes of %s: %d damaged databases, %d outdated reads, "+
		"%d failed programs, %d unreadable chunks, %d lost synced bytes, %d programs got EIO %v",
		i+1, w.steps, writes, path.Base(witness), r.damagedDatabases(), outdated,
		r.failedPrograms, r.unreadableChunks, r.lostSyncedBytes, len(gotEIO), gotEIO)
	r.replaceFailedPrograms()
	return writes > 0 || outdated > 0 || r.failedPrograms > 0
}

// bootAndReconnect starts the servers, and plugs the client in. If the network is late, the leader
// first ends the client's session, which is the only one.
func (s *powerSite) bootAndReconnect(late bool) {
	expiries := func() (n int) {
		for _, h := range s.hosts {
			n += strings.Count(h.server("master").logText(), "session expired")
		}
		return n
	}
	before := expiries()
	s.boot()
	if late {
		eventually(s.t, func() error {
			if expiries() == before {
				return errors.New("the client's session has not expired")
			}
			return nil
		})
	}
	s.client.plug()
}

var (
	outdatedRead = regexp.MustCompile(`(?m)outdated read: .*$`)
	ioError      = regexp.MustCompile(`Input/output error|I/O error|Bus error`)
)

// judgeWork counts the outdated reads of the programs, which have just ended, and names those that
// got EIO. It only logs other errors: vi names no cause, and a linker may rightly stumble over what
// is left of the output of an assembler that has ended.
func (r *powerTrial) judgeWork() (outdated int, gotEIO []string) {
	for _, p := range r.programs {
		if reads := outdatedRead.FindAllString(p.messages, -1); len(reads) > 0 {
			outdated += len(reads)
			r.t.Errorf("%s has gone on with outdated data %d times:\n%s", p.name, len(reads), strings.Join(reads[:min(len(reads), 5)], "\n"))
		} else if p.err != nil && !ioError.MatchString(p.messages) {
			r.t.Logf("%s has stopped without naming EIO: %v\n%s", p.name, p.err, strings.TrimSpace(p.messages))
		}
		if ioError.MatchString(p.messages) {
			gotEIO = append(gotEIO, path.Base(p.name))
		}
	}
	return outdated, gotEIO
}

// takenWrites returns the files in which the witness's recovery has missed writes, and their sum.
func (r *powerTrial) takenWrites() (files []string, writes int) {
	p := r.programs[slices.IndexFunc(r.programs, func(p *powerProgram) bool { return p.name == witness })]
	for line := range strings.Lines(p.output) {
		var name string
		var n int
		if _, err := fmt.Sscan(line, &name, &n); err != nil {
			r.t.Fatalf("%s has printed %q: %v", witness, line, err)
		}
		files, writes = append(files, path.Join(witness, name)), writes+n
	}
	return files, writes
}

// checkFlush demands that the first flush after the recovery names these files, which have lost
// writes, and that the second succeeds.
func (s *powerSite) checkFlush(files []string) {
	if s.client == nil {
		return
	}
	_, err := s.client.typed("dfs flush " + s.dir)
	unnamed := slices.DeleteFunc(slices.Clone(files), func(file string) bool { return err != nil && strings.Contains(err.Error(), file) })
	if len(unnamed) > 0 {
		s.t.Errorf("dfs flush does not name %v, which have lost writes; its error is %v", unnamed, err)
	}
	if _, err := s.client.typed("dfs flush " + s.dir); err != nil {
		s.t.Errorf("the second flush has failed: %v", err)
	}
}

// damagedDatabases counts the databases whose recovery has just failed.
func (r *powerTrial) damagedDatabases() (n int) {
	for _, p := range r.programs {
		if p.err != nil && (strings.Contains(p.name, "postgres") || strings.Contains(p.name, "sqlite")) {
			n++
		}
	}
	return n
}

// replaceFailedPrograms gives new files to the programs whose recovery has just failed.
func (r *powerTrial) replaceFailedPrograms() {
	for _, p := range r.programs {
		if p.err == nil {
			continue
		}
		if err := errors.Join(os.RemoveAll(p.dir), os.Mkdir(p.dir, 0o755)); err != nil {
			r.t.Fatal(err)
		}
		p.flushed, p.done = 0, 0
		if p.run(r.t.Context(), "prepare"); p.err != nil {
			r.t.Fatalf("%s cannot prepare again: %v\n%s", p.name, p.err, p.messages)
		}
	}
}
