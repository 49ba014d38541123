package testcluster

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"dfs/client"
)

// Snapshots of the root, which live through all other events.

// lifeSnapshot is a snapshot and its model.
type lifeSnapshot struct {
	name  string
	files []snapshotFile
}

type snapshotFile struct {
	live *lifeFile
	data []byte
}

const (
	lifeSnapshots    = 3 // kept at a time
	lifeHistoryEvery = 2 * time.Minute
	takesSnapshot    = "a snapshot is taken"
)

func (s *lifeSnapshot) path(f snapshotFile) string {
	return "/" + client.SnapshotDirName + "/" + s.name + f.live.path
}

// takeSnapshot takes a snapshot while files are open and unsynced, and compares it with the files.
func (l *life) takeSnapshot(ctx context.Context) {
	if len(l.snapshots) == lifeSnapshots {
		l.deleteSnapshot(ctx)
	}
	l.closeGate(ctx)
	defer l.pause.open()
	l.waitClean(ctx)
	s := &lifeSnapshot{name: fmt.Sprint("s", l.done[takesSnapshot])}
	var err error
	fromHistory := false
	if l.config.history {
		fromHistory, err = keepNextHistory(ctx, l.admin, lifeHistoryEvery, s.name)
	}
	if fromHistory {
		l.done["history is kept"]++
	} else if err == nil {
		_, err = l.admin.CreateSnapshot(ctx, "/", s.name)
	}
	l.must(err)
	for _, live := range l.files() {
		f := snapshotFile{live: live}
		f.data, err = l.admin.ReadFile(ctx, s.path(f))
		l.must(err)
		if what := live.wrong(&l.losses, f.data, 0); what != "" || len(f.data) < len(live.now) && !live.mayLack(&l.losses) {
			l.fail("the new snapshot %s has %d of the %d bytes of %s; %s", s.name, len(f.data), len(live.now), live.path, what)
		}
		s.files = append(s.files, f)
	}
	l.snapshots = append(l.snapshots, s)
}

// deleteSnapshot reads a snapshot for the last time, and deletes it.
func (l *life) deleteSnapshot(ctx context.Context) {
	if len(l.snapshots) == 0 {
		return
	}
	l.quiesce(ctx)
	if len(l.snapshots) > 0 {
		s := l.snapshots[l.rng.IntN(len(l.snapshots))]
		l.readSnapshot(ctx, s)
		l.dropSnapshot(ctx, s)
	}
}

func (l *life) dropSnapshot(ctx context.Context, s *lifeSnapshot) {
	l.say("the snapshot %s is deleted", s.name)
	l.snapshots = slices.DeleteFunc(l.snapshots, func(other *lifeSnapshot) bool { return other == s })
	l.must(l.admin.DeleteSnapshot(ctx, "/", s.name))
}

// readSnapshot reads through a new client, which prefers other replicas than the previous one.
func (l *life) readSnapshot(ctx context.Context, s *lifeSnapshot) {
	c, err := l.cl.Client(ctx, "reader")
	l.must(err)
	defer c.Close()
	for _, f := range s.files {
		if got, err := c.ReadFile(ctx, s.path(f)); err != nil || !bytes.Equal(got, f.data) {
			l.fail("%s has changed: %s, %v; %s", s.path(f), difference(got, f.data), err, l.replicas(ctx, &lifeFile{path: s.path(f)}))
		}
	}
}

// deleteDamagedSnapshots deletes the snapshots that keep the chunks of files that were given up, as
// an administrator would have to if those never get their replicas back.
func (l *life) deleteDamagedSnapshots(ctx context.Context) {
	for _, s := range slices.Clone(l.snapshots) {
		if slices.ContainsFunc(s.files, func(f snapshotFile) bool { return f.live.givenUp.Load() }) {
			l.dropSnapshot(ctx, s)
		}
	}
}

// undelete removes a file of a snapshot, unless its writer has done so, and gives it back to the
// writer under a new name.
func (l *life) undelete(ctx context.Context) {
	l.closeGate(ctx)
	defer l.pause.open()
	l.waitClean(ctx)
	if len(l.snapshots) == 0 || l.full.Load() {
		return
	}
	s := l.snapshots[l.rng.IntN(len(l.snapshots))]
	if len(s.files) == 0 {
		return
	}
	f := s.files[l.rng.IntN(len(s.files))]
	w := f.live.w
	if slices.Contains(w.files, f.live) {
		if err := w.remove(ctx, f.live); err != nil {
			f.live.giveUp(ctx, err)
		}
	}
	back := &lifeFile{w: w, path: fmt.Sprintf("/%d-%d", w.n, w.made), now: slices.Clone(f.data)}
	w.made++
	totals, err := l.admin.Restore(ctx, s.path(f), back.path, client.RestoreOptions{})
	l.must(err)
	l.say("%s is back as %s: %+v", s.path(f), back.path, totals)
	w.files = append(w.files, back)
}

// snapshotsRestored follows the restore of a backup that has the snapshots then. Later snapshots
// are gone. Those that were deleted since are back without their data, and are deleted again. The
// others must be whole.
func (l *life) snapshotsRestored(ctx context.Context, then []*lifeSnapshot) {
	l.snapshots = slices.DeleteFunc(l.snapshots, func(s *lifeSnapshot) bool { return !slices.Contains(then, s) })
	for _, s := range then {
		if !slices.Contains(l.snapshots, s) {
			l.dropSnapshot(ctx, s)
		}
	}
}
