package testcluster

import (
	"bytes"
	"context"
	"slices"
	"time"

	"dfs/chunkserver/store"
	"dfs/client"
)

// The storage policy of the root, which lives through all other events.

const setsPolicy = "a policy is set or removed"

// setPolicy changes or removes the policy. The first one has a code.
func (l *life) setPolicy(ctx context.Context) {
	if !l.config.policies {
		return
	}
	kind := l.rng.IntN(8)
	if l.widest > 0 && kind == 0 {
		l.say("there is no policy")
		l.must(l.admin.Admin().UnsetPolicy(ctx, "/"))
		return
	}
	p := l.config.layout().drawPolicy(l.rng, l.widest == 0 || kind > 1, 0, 0, 20*time.Second, 3*time.Minute)
	if l.widest > 0 { // the leader may refuse a code for two replicas
		p.Replication = []int{0, 0, 2, 3}[l.rng.IntN(4)]
	}
	err := l.admin.Admin().SetPolicy(ctx, "/", p)
	l.say("%+v, refusal: %v", p, err)
	if l.must(unlessRefused(err)); err == nil {
		l.widest = max(l.widest, p.Code.Fragments())
	}
}

func isDraining(s client.ServerReport) bool { return s.Draining }

// makeRoom does what an administrator has to if stripes stay degraded because fewer servers accept
// fragments than the widest code needs. It also switches machines on if chunks are missing: two
// replicas, or one parity fragment, do not cover a lost disk and a machine that is off.
func (l *life) makeRoom(ctx context.Context, r *client.ClusterReport) {
	draining := slices.IndexFunc(r.Servers, isDraining)
	accepting := l.count(false)
	if draining >= 0 && !l.machines[machineOf(r.Servers[draining].Server)].off {
		accepting--
	}
	if l.full.Load() {
		accepting--
	}
	switch {
	case r.Missing > 0 && l.count(true) > 0:
		l.say("missing chunks need the machines that are off")
		l.comeBack(ctx, true)
	case r.Coding.Degraded == 0 || accepting >= l.widest:
	case l.count(true) > 0:
		l.comeBack(ctx, true)
	case draining >= 0:
		l.say("the stripes need the machine that is being drained")
		l.drain(ctx)
	default:
		l.say("the stripes need the machine that is full")
		l.diskFull(ctx)
	}
}

// audit returns an audit of the files and their snapshots. The gate must be closed.
func (l *life) audit() (a audit, paths []string) {
	files, frozen := map[string]*lifeFile{}, map[string][]byte{}
	for _, f := range l.files() {
		files[f.path], paths = f, append(paths, f.path)
	}
	for _, s := range l.snapshots {
		for _, f := range s.files {
			frozen[s.path(f)], paths = f.data, append(paths, s.path(f))
		}
	}
	a = audit{admin: l.admin, rng: l.rng, disks: l.disks, wrong: func(path string, got []byte, off int) string {
		if f := files[path]; f != nil {
			return f.wrong(&l.losses, got, off)
		}
		if want := frozen[path][off:min(off+len(got), len(frozen[path]))]; !bytes.Equal(got, want) {
			return difference(got, want)
		}
		return ""
	}}
	return a, paths
}

// disks returns the disks that each machine uses.
func (l *life) disks() (machines [][]store.Disk) {
	for _, m := range l.machines {
		var disks []store.Disk
		for _, d := range m.disks {
			if !d.out {
				disks = append(disks, store.Disk{Name: d.name, FS: d.used()})
			}
		}
		machines = append(machines, disks)
	}
	return machines
}

// auditStripes decodes every stripe from the disks. The gate must be closed, and the report clean.
func (l *life) auditStripes(ctx context.Context) {
	if l.widest == 0 {
		return
	}
	a, paths := l.audit()
	n, err := a.stripes(ctx, paths...)
	l.must(err)
	l.say("%d stripes are decoded from the disks", n)
	l.done["a stripe is audited"] += n
}

// finish waits until the leader has carried out the policy, and has deleted all that no file needs.
// No snapshot may exist.
func (l *life) finish(ctx context.Context) {
	l.closeGate(ctx)
	defer l.pause.open()
	l.comeBack(ctx, true)
	l.waitClean(ctx)
	l.must(awaitPolicies(ctx, l.admin, lifeHeals))
	l.auditStripes(ctx)
	a, _ := l.audit()
	a.restart = func() { l.upgrade(ctx) }
	l.must(a.awaitNoLeftovers(ctx, lifeGrace+time.Minute, lifeGrace+time.Minute, lifeHeals))
}
