package testcluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// quiesce stops the writers and waits until the report is clean. After that, events may destroy
// other good replicas.
func (l *life) quiesce(ctx context.Context) {
	l.closeGate(ctx)
	defer l.pause.open()
	l.waitClean(ctx)
}

// waitClean is rest with the gate closed already.
func (l *life) waitClean(ctx context.Context) {
	if l.count(true) > 1 || l.full.Load() || l.rng.IntN(2) == 0 { // it never gets clean while too few servers accept replicas
		l.comeBack(ctx, true)
	}
	time.Sleep(time.Until(l.dirtyUntil))
	began := time.Now()
	time.Sleep(5 * time.Second) // sessions that end, and what was heard last, are in the next scan
	for {
		r, err := l.admin.Admin().ClusterReport(ctx)
		l.must(err)
		if r.RepairsScanned && r.UnderReplicated == 0 && r.Missing == 0 && r.Corrupt == 0 && r.RepairsRunning == 0 {
			break
		}
		if time.Since(began) > lifeHeals {
			l.fail("%v later the report is not clean: scanned %v, under-replicated %d, missing %d, corrupt %d, waiting %d, copied now %d%s\n%s", lifeHeals,
				r.RepairsScanned, r.UnderReplicated, r.Missing, r.Corrupt, r.Waiting, r.RepairsRunning, serverStates(r), strings.Join(l.findings(ctx), "\n"))
			panic(simFailed{})
		}
		if time.Since(began) > 90*time.Second { // dead_after
			l.makeRoom(ctx, r)
		}
		if before := time.Now(); before.Sub(began) > lifeHeals/2 {
			l.removeUnderReplicated(ctx)
			l.deleteDamagedSnapshots(ctx)
			began = began.Add(time.Since(before)) // a close may wait for a machine that is off
		}
		time.Sleep(time.Second)
	}
	l.conversions.look(l.cl)
	for _, f := range l.files() {
		for i := range f.loose {
			if b := &f.loose[i]; !l.losses.mayBeGone(b.since) {
				b.since = time.Now()
			}
		}
	}
}

// removeUnderReplicated removes the files that an administrator would have to: those that lack
// replicas and may have lost unsynced data.
func (l *life) removeUnderReplicated(ctx context.Context) {
	for _, f := range l.files() {
		if f.mayStayBroken(&l.losses) && len(l.underReplicated(ctx, f)) > 0 {
			f.giveUp(ctx, errors.New("it lacks replicas"))
		}
	}
}

func serverStates(r *client.ClusterReport) (text string) {
	for _, s := range r.Servers {
		text += fmt.Sprintf("\n%s %s, draining %v, %d chunks, %d failed disks", s.Addr, s.State, s.Draining, s.Chunks, s.FailedDisks)
	}
	return text
}

// files lists all files. The gate must be closed.
func (l *life) files() (all []*lifeFile) {
	for _, w := range l.writers {
		all = append(all, w.files...)
	}
	return all
}

// replicas describes the chunks of a file.
func (l *life) replicas(ctx context.Context, f *lifeFile) string {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	chunks, err := l.admin.Admin().Chunks(ctx, f.path)
	if err != nil {
		return err.Error()
	}
	var text []string
	for _, k := range chunks {
		text = append(text, describe(f.path, k))
	}
	return strings.Join(text, "; ")
}

func describe(path string, k client.ChunkInfo) string {
	text := fmt.Sprintf("%s chunk %d (%s) at version %d, %d wanted:", path, k.Index, k.Chunk, k.Version, k.Replication)
	if k.Coded() {
		text += fmt.Sprintf(" stripe %s with %d data fragments,", k.Stripe, k.DataFragments)
	}
	for _, r := range k.Replicas {
		text += fmt.Sprintf(" %d %s (version %d, %d bytes)", r.Server-1, r.State, r.Version, r.Length)
	}
	return text
}

// findings is what 'dfs admin fsck' says, with the states of the replicas.
func (l *life) findings(ctx context.Context) (list []string) {
	list = l.underReplicated(ctx, l.files()...)
	_, err := l.admin.Admin().Fsck(ctx, "/", client.FsckOptions{}, func(f client.Finding) error {
		text := fmt.Sprintf("%s chunk %d (%s) is %s: %d of %d", f.Path, f.Index, f.Chunk, f.Problem, f.Live, f.Want)
		list = append(list, text+"; "+l.replicas(ctx, &lifeFile{path: f.Path}))
		return nil
	})
	if err != nil {
		list = append(list, err.Error())
	}
	return list
}

// underReplicated describes the under-replicated chunks.
func (l *life) underReplicated(ctx context.Context, files ...*lifeFile) (list []string) {
	for _, f := range files {
		short, cancel := context.WithTimeout(ctx, 10*time.Second)
		chunks, err := l.admin.Admin().Chunks(short, f.path)
		cancel()
		if err != nil {
			list = append(list, err.Error())
		}
		for _, k := range chunks {
			good := 0
			for _, r := range k.Replicas {
				if r.State == client.ReplicaValid || r.State == client.ReplicaUnwritten {
					good++
				}
			}
			if good < cmp.Or(k.DataFragments+k.ParityFragments, k.Replication) {
				list = append(list, describe(f.path, k))
			}
		}
	}
	return list
}

// everyCombination checks that all replicas are equally good, and then stops two machines at a time
// and reads every file. n is how many pairs to try, or 0 for all. A file that still has a replica
// or k fragments of each chunk must be readable; reads of others may fail.
func (l *life) everyCombination(ctx context.Context, n int) {
	l.closeGate(ctx)
	defer l.pause.open()
	var pairs [][2]int
	for a := range lifeMachines {
		for b := range a {
			pairs = append(pairs, [2]int{a, b})
		}
	}
	l.rng.Shuffle(len(pairs), func(i, j int) { pairs[i], pairs[j] = pairs[j], pairs[i] })
	if n > 0 {
		pairs = pairs[:n]
	}
	for n, p := range pairs {
		l.waitClean(ctx)
		where := map[*lifeFile][]place{}
		for _, f := range l.files() {
			where[f] = l.places(ctx, f)
		}
		if n == 0 {
			l.auditStripes(ctx)
			l.readAll(ctx, "with nobody taken away", where)
			for i, m := range l.machines {
				if !m.off {
					l.readFrom(ctx, i, where)
				}
			}
		}
		l.say("machines %v are taken away", p)
		var away []int
		for _, i := range p {
			if !l.machines[i].off {
				l.switchOff(ctx, i, false)
				away = append(away, i)
			}
		}
		l.readAll(ctx, fmt.Sprintf("without %v", p), where)
		time.Sleep([]time.Duration{0, 10 * time.Second, 2 * time.Minute}[l.rng.IntN(3)])
		for _, i := range away {
			l.switchOn(ctx, i)
		}
		if l.t.Failed() {
			return
		}
	}
}

// readFrom reads one machine's replicas through a client that reaches no other machine. That is
// what would remain if all others were lost. A fragment's server must likewise answer for its whole
// chunk, with the help of the others.
func (l *life) readFrom(ctx context.Context, i int, where map[*lifeFile][]place) {
	c, host, err := l.cl.clientAndHost(ctx, "reader")
	l.must(err)
	defer c.Close()
	for other := range lifeMachines {
		if other != i {
			l.cl.Net.Cut(host, ChunkserverHost(other))
			defer l.cl.Net.Heal(host, ChunkserverHost(other))
		}
	}
	for _, f := range l.files() {
		h, err := c.Open(ctx, f.path)
		l.must(err)
		for n, on := range where[f] {
			if !slices.Contains(on.machines, i) {
				continue
			}
			from := n * dfs.MinChunkSize
			got := make([]byte, max(0, min(dfs.MinChunkSize, len(f.now)-from)))
			short, cancel := context.WithTimeout(ctx, time.Minute)
			read, err := h.WithContext(short).ReadAt(got, int64(from))
			cancel()
			l.trace.note("from %d: %s, chunk %d: %d bytes, %v", i, f.path, n, read, err)
			if err != nil && !errors.Is(err, io.EOF) {
				if now := l.places(ctx, f); n >= len(now) || !slices.Contains(now[n].machines, i) {
					continue // the replica has moved since
				}
				l.fail("machine %d alone: %s, chunk %d: %v; %s", i, f.path, n, err, l.replicas(ctx, f))
			} else if what := f.wrong(&l.losses, got[:read], from); what != "" || read < len(got) {
				l.fail("machine %d alone: chunk %d: %d of %d bytes; %s; %s", i, n, read, len(got), what, l.replicas(ctx, f))
			}
		}
		l.must(h.Close())
	}
}

// readAll reads every file through a client with an empty cache. where gives the machines that hold
// each file's chunks.
func (l *life) readAll(ctx context.Context, when string, where map[*lifeFile][]place) {
	c, err := l.cl.Client(ctx, "reader")
	l.must(err)
	defer c.Close()
	for _, f := range l.files() {
		kept := !slices.ContainsFunc(where[f], l.unreadable)
		if f.mayLack(&l.losses) {
			_ = f.closeAll() // records the written length, or reports a loss
		}
		within := 2 * time.Minute
		if !kept {
			within = time.Second
		} else if len(f.open)+len(f.loose) > 0 && slices.ContainsFunc(where[f], l.alone) {
			within += 15 * time.Minute // its server may have crashed, and then waits for the others
		}
		short, cancel := context.WithTimeout(ctx, within)
		began := time.Now()
		got, err := c.ReadFile(short, f.path)
		cancel()
		l.trace.note("%s %s: %d bytes, %v", when, f.path, len(got), err)
		if err != nil {
			if kept && !l.codedOutOfReach(ctx, f, where[f]) {
				f.giveUp(ctx, fmt.Errorf("%s: it cannot be read for %v: %w", when, time.Since(began), err))
			}
			continue
		}
		what := f.wrong(&l.losses, got, 0)
		if what == "" {
			what = f.wrongLength(&l.losses, got)
		}
		if what != "" {
			l.fail("%s: %s; %s", when, what, l.replicas(ctx, f))
			continue
		}
		f.recordOutcome(&l.losses, got)
	}
}

// recordOutcome records the outcome for bytes that might have been lost. It must not change
// afterwards.
func (f *lifeFile) recordOutcome(l *losses, got []byte) {
	if f.mayLack(l) {
		f.lost, f.lossSeen = append(f.lost, f.atRisk(l)...), f.lossSeen || !bytes.Equal(got, f.now)
		f.now, f.loose = got, slices.DeleteFunc(f.loose, func(b looseBytes) bool { return l.mayBeGone(b.since) })
	}
}

// place says which machines hold a chunk, and how many of them a read needs. A hole needs none.
type place struct {
	machines []int
	needed   int
}

// running returns how many of a chunk's machines are on.
func (l *life) running(p place) int {
	return len(slices.DeleteFunc(slices.Clone(p.machines), func(i int) bool { return l.machines[i].off }))
}

// unreadable reports whether too many of a chunk's machines are off.
func (l *life) unreadable(p place) bool { return l.running(p) < p.needed }

// alone reports whether all but one of a chunk's several machines are off.
func (l *life) alone(p place) bool { return len(p.machines) > 1 && l.running(p) == 1 }

// codedOutOfReach reports whether a chunk has got a new stripe since its place was looked up, and
// too many of that stripe's machines are off.
func (l *life) codedOutOfReach(ctx context.Context, f *lifeFile, before []place) bool {
	for n, now := range l.places(ctx, f) {
		if n < len(before) && now.needed > 1 && (now.needed != before[n].needed || !slices.Equal(now.machines, before[n].machines)) && l.unreadable(now) {
			return true
		}
	}
	return false
}

// places returns the place of each chunk of a file.
func (l *life) places(ctx context.Context, f *lifeFile) (where []place) {
	chunks, err := l.admin.Admin().Chunks(ctx, f.path)
	l.must(err)
	for _, k := range chunks {
		for int64(len(where)) <= k.Index {
			where = append(where, place{})
		}
		p := &where[k.Index]
		p.needed = max(1, k.DataFragments)
		for _, r := range k.Replicas {
			p.machines = append(p.machines, machineOf(r.Server))
		}
	}
	return where
}

// machineOf returns the machine whose certificate has the id.
func machineOf(id dfs.ServerID) int { return int(id) - 1 }
