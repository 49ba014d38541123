package smallfiles

import (
	"errors"
	"testing"
	"time"

	"dfs/client"
	"dfs/internal/dfs"
)

// The leader answers alone only where the reply is as safe as the client's cache. The followers are
// far from it here, so the time of a read shows whether one was asked.
func TestReadsWithoutFollower(t *testing.T) {
	const toFollower = 20 * time.Millisecond
	inline, growing := newFile("d/inline", 100), newFile("logs/growing", 100*dfs.KiB)
	lookup := func(name string) func(*mount) { return func(m *mount) { m.stat(name) } }
	list := func(name string) func(*mount) { return func(m *mount) { m.list(name) } }
	read := func(f file) func(*mount) { return func(m *mount) { m.read(f) } }
	readHole := func(m *mount) { // It needs no chunkserver, which might ask the leader too.
		h, _ := m.open("sparse", false)
		_, err := h.ReadAt(m.ctx, make([]byte, 10), 0)
		m.check(err)
		m.closeFile(h)
	}
	refused := func(m *mount) {
		m.who = bob
		if _, err := m.lookup("private/x"); !errors.Is(err, client.ErrPermission) {
			m.t.Errorf("a lookup in a private directory returns %v", err)
		}
	}
	cases := []struct {
		name     string
		uncached bool   // the client has no cache
		known    string // is looked up beforehand
		do       func(*mount)
		alone    bool
	}{
		{name: "lookup", known: "d", do: lookup(inline.name), alone: true},
		{name: "lookup of an absent name", known: "d", do: func(m *mount) { m.wantAbsent("d/x") }, alone: true},
		{name: "listing", known: "d", do: list("d"), alone: true},
		{name: "inline read", known: inline.name, do: read(inline), alone: true},

		{name: "lookup without a cache", uncached: true, known: "d", do: lookup(inline.name)},
		{name: "listing without a cache", uncached: true, known: "d", do: list("d")},
		{name: "inline read without a cache", uncached: true, known: inline.name, do: read(inline)},
		{name: "chunk locations", known: "sparse", do: readHole},
		{name: "refusal", known: "private", do: refused},
		{name: "lookup of an open tail", known: growing.name, do: lookup(growing.name)},
		{name: "listing with an open tail", known: "logs", do: list("logs")},
		{name: "lookup in a snapshot", known: "d/.snapshot/s", do: lookup("d/.snapshot/s/inline")},
		{name: "absent name in a snapshot", known: "d/.snapshot/s", do: func(m *mount) { m.wantAbsent("d/.snapshot/s/x") }},
		{name: "listing in a snapshot", known: "d/.snapshot/s", do: list("d/.snapshot/s")},
		{name: "inline read in a snapshot", known: "d/.snapshot/s/inline", do: read(file{"d/.snapshot/s/inline", inline.size, inline.text})},
		{name: "lookup of a snapshot", known: "d/.snapshot", do: lookup("d/.snapshot/s")},
		{name: "absent snapshot", known: "d/.snapshot", do: func(m *mount) { m.wantAbsent("d/.snapshot/x") }},
		{name: "listing of the snapshots", known: "d/.snapshot", do: list("d/.snapshot")},
	}
	run(t, func(c *cluster) {
		sparse, err := c.admin.Create(c.ctx, "/sparse", 0o644)
		c.check(err)
		_, err = sparse.WriteAt([]byte("end"), dfs.GiB)
		c.check(errors.Join(err, sparse.Close()))
		c.populate(tree{{"d", []file{inline}}, {name: "logs"}, {name: "private"}})
		c.check(c.admin.Chmod(c.ctx, "/private", 0o700))
		c.check(c.admin.Admin().AllowSnapshots(c.ctx, "/d", true))
		_, err = c.admin.CreateSnapshot(c.ctx, "/d", "s")
		c.check(err)
		writer := c.dial(false) // it gets no delegation, whose recall would wait for a commit
		h, _ := writer.create(growing)
		defer writer.closeFile(h)
		leader, followers := c.roles()
		c.setRoundTrip(leader, followers, toFollower)

		for _, tc := range cases {
			m := c.dial(!tc.uncached)
			m.wake()
			m.dir(tc.known)
			wait := m.waitOf(func() { tc.do(m) })
			c.t.Logf("%s: %v", tc.name, wait)
			if tc.alone && wait != roundTrip {
				c.t.Errorf("%s takes %v, want one round trip of %v", tc.name, wait, roundTrip)
			}
			if !tc.alone && wait < toFollower {
				c.t.Errorf("%s takes %v, so no follower has confirmed it", tc.name, wait)
			}
			m.unmount()
		}
	})
}
