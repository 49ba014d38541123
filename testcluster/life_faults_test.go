package testcluster

import (
	"context"
	"slices"
	"time"

	"dfs/internal/dfs"
	"dfs/internal/vfs/vfstest"
)

// Hardware faults, and operator mistakes with hardware.

// pick returns one of the disks of a machine that is on.
func (l *life) pick(fit func(m *machine, d *lifeDisk) bool) (machine int, disk *lifeDisk) {
	for _, i := range l.rng.Perm(lifeMachines) {
		m := l.machines[i]
		for _, n := range l.rng.Perm(len(m.disks)) {
			if d := m.disks[n]; !m.off && !d.out && d.below == nil && fit(m, d) {
				return i, d
			}
		}
	}
	return -1, nil
}

func anyDisk(*machine, *lifeDisk) bool { return true }

// change restarts a machine with different disks, which lack some of the old ones' data.
func (l *life) change(ctx context.Context, i int, how func()) {
	l.switchOff(ctx, i, false)
	how()
	l.machines[i].boots++
	l.diskGone(i)
	time.Sleep([]time.Duration{0, 30 * time.Second, 5 * time.Minute}[l.rng.IntN(3)])
	l.switchOn(ctx, i)
	if l.rng.IntN(3) == 0 { // while its disks are being compared
		time.Sleep(100 * time.Millisecond)
		l.cut(i)
	}
}

// diskReplaced follows docs/troubleshooting/disk-failure.md for a dead disk.
func (l *life) diskReplaced(ctx context.Context) {
	l.quiesce(ctx)
	i, d := l.pick(anyDisk)
	l.say("%s", d.name)
	l.change(ctx, i, func() { d.data = vfstest.NewCrashable() })
}

// notMounted starts a machine without one disk, and later with it. Meanwhile the bare mount point
// was formatted and received replicas.
func (l *life) notMounted(ctx context.Context) {
	l.quiesce(ctx)
	for i, m := range l.machines {
		for _, d := range m.disks {
			if d.below != nil {
				l.say("%s is mounted again", d.name)
				l.change(ctx, i, func() { d.below = nil })
				return
			}
		}
	}
	i, d := l.pick(anyDisk)
	l.say("%s is not mounted", d.name)
	l.change(ctx, i, func() { d.below = vfstest.NewCrashable() })
}

// outOfDirs takes one of two disks out of a configuration, and back.
func (l *life) outOfDirs(ctx context.Context) {
	l.quiesce(ctx)
	for i, m := range l.machines {
		for _, d := range m.disks {
			if d.out {
				l.say("%s is in dirs again", d.name)
				l.change(ctx, i, func() { d.out = false })
				return
			}
		}
	}
	if i, d := l.pick(func(m *machine, _ *lifeDisk) bool { return len(m.disks) > 1 }); d != nil {
		l.say("%s is out of dirs", d.name)
		l.change(ctx, i, func() { d.out = true })
	}
}

// setBack takes an image of a machine's disks. Each later call swaps the image and the live disks.
func (l *life) setBack(ctx context.Context) {
	l.quiesce(ctx)
	i := slices.IndexFunc(l.machines[:], func(m *machine) bool { return m.image != nil })
	if i >= 0 {
		m := l.machines[i]
		l.comeBack(ctx, true)
		l.say("machine %d is as it was", i)
		l.change(ctx, i, func() {
			for n, d := range m.disks {
				d.data, m.image[n] = m.image[n], d.data
			}
		})
		return
	}
	i, _ = l.pick(anyDisk)
	m := l.machines[i]
	l.say("machine %d is copied", i)
	l.switchOff(ctx, i, false)
	for _, d := range m.disks {
		image, err := copyOf(d.data)
		l.must(err)
		m.image = append(m.image, image)
	}
	l.switchOn(ctx, i)
	time.Sleep(2 * time.Minute) // newer data could not be distinguished from the image
}

// powerSynced is powerFails when everything has been synced.
func (l *life) powerSynced(ctx context.Context) {
	l.closeGate(ctx)
	defer l.pause.open()
	for _, f := range l.files() {
		if err := f.w.syncAll(ctx, f); err != nil {
			f.giveUp(ctx, err)
		}
	}
	l.powerFails(ctx)
}

// powerFails cuts the power of one or more machines moments apart, possibly including the master.
// They return in a different order.
func (l *life) powerFails(ctx context.Context) {
	n, master := []int{1, 1, 2, 3, lifeMachines}[l.rng.IntN(5)], l.rng.IntN(3)
	some := l.rng.Perm(lifeMachines)[:n]
	l.say("machines %v, and the master: %v", some, master == 0)
	moment := func() {
		time.Sleep([]time.Duration{0, 0, 300 * time.Millisecond, 5 * time.Second, 40 * time.Second}[l.rng.IntN(5)])
	}
	for k, i := range some {
		if k > 0 {
			moment()
		}
		l.switchOff(ctx, i, true)
		if k == 0 && master == 0 {
			l.must(l.cl.KillMaster(ctx))
			l.log = l.log.Crash(l.rng)
		}
	}
	moment()
	l.must(l.cl.StartMaster(ctx))
	for _, k := range l.rng.Perm(n) {
		l.switchOn(ctx, some[k])
		moment()
	}
}

// damage flips a stored bit, or makes a sector unreadable.
func (l *life) damage(unreadable bool) {
	i, d := l.pick(anyDisk)
	files := d.files()
	if len(files) == 0 {
		return
	}
	file := files[l.rng.IntN(len(files))]
	info, err := d.data.Stat(file)
	if err != nil || info.Size() == 0 {
		return // it has just gone
	}
	at := l.rng.Int64N(info.Size())
	l.say("machine %d: %s, byte %d of %d", i, file, at, info.Size())
	l.invariants.losesData(i)
	if unreadable {
		d.unreadable(file, at)
	} else {
		l.must(d.data.Corrupt(file, func(b []byte) { b[at] ^= 1 << l.rng.IntN(8) }))
	}
	l.dirtyUntil = time.Now().Add(2*lifeScrub + time.Minute)
}

func (l *life) bitFlipped(ctx context.Context)       { l.quiesce(ctx); l.damage(false) }
func (l *life) sectorUnreadable(ctx context.Context) { l.quiesce(ctx); l.damage(true) }

// diskFull leaves little free space on a machine's disks, until its next call.
func (l *life) diskFull(context.Context) {
	if l.full.Swap(false) {
		for _, m := range l.machines {
			for _, d := range m.disks {
				d.data.SetCapacity(0)
			}
			for _, image := range m.image { // setBack may have put a full disk aside
				image.SetCapacity(0)
			}
		}
		return
	}
	i, _ := l.pick(anyDisk)
	l.say("machine %d", i)
	for _, d := range l.machines[i].disks {
		capacity, free, err := d.data.Usage()
		l.must(err)
		d.data.SetCapacity(capacity - free + 2*dfs.MiB)
	}
	l.full.Store(true)
}
