package auth_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"dfs/internal/auth"
	"dfs/internal/dfserr"
)

func permits(t *testing.T, ca *auth.CA) *auth.Permits {
	t.Helper()
	p, err := ca.Permits()
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// TestInodePermits: a permit is specific to one member, inode and cluster, and survives a restart
// of the master.
func TestInodePermits(t *testing.T) {
	text, err := authority.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	again, err := auth.ParseCA(text)
	if err != nil {
		t.Fatal(err)
	}
	other, err := auth.NewCA(1, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	ws1 := permits(t, authority).Inodes("ws1").Of(7)
	if got := permits(t, again).Inodes("ws1").Of(7); got != ws1 {
		t.Errorf("%x after a restart, %x before", got, ws1)
	}
	for name, got := range map[string]uint64{
		"a snapshot":     permits(t, authority).Inodes("ws1").InSnapshot(7, 100),
		"another inode":  permits(t, authority).Inodes("ws1").Of(8),
		"another member": permits(t, authority).Inodes("ws2").Of(7), "another cluster": permits(t, other).Inodes("ws1").Of(7),
	} {
		if got == ws1 {
			t.Errorf("%s has the same permit", name)
		}
	}
}

// TestSnapshotPermits: a permit for a snapshot allows no write, and its index cannot be changed.
func TestSnapshotPermits(t *testing.T) {
	keys := permits(t, authority).ChunkKeys(1, time.Now())
	live, past := keys[0].ChunkPermit("ws1", 7, false), keys[0].SnapshotPermit("ws1", 7, 100)
	if err := auth.CheckChunk(keys, past, "ws1", 7, false); err != nil || auth.PermitAsOf(past) != 100 || auth.PermitAsOf(live) != 0 {
		t.Errorf("%v; the permits are for %d and %d", err, auth.PermitAsOf(past), auth.PermitAsOf(live))
	}
	if auth.CheckChunk(keys, past, "ws1", 7, true) == nil {
		t.Error("it allows a write")
	}
	for name, changed := range map[string][]byte{
		"without its index":         past[:len(live)],
		"with index 0":              slices.Concat(past[:len(live)], make([]byte, 8)),
		"with another index":        slices.Concat(past[:len(past)-1], []byte{101}),
		"a live one, with an index": slices.Concat(live, past[len(live):]),
	} {
		if auth.CheckChunk(keys, changed, "ws1", 7, false) == nil {
			t.Errorf("%s: it counts", name)
		}
	}
}

func TestChunkPermits(t *testing.T) {
	p, now := permits(t, authority), time.Now()
	keys := p.ChunkKeys(1, now)
	read, write := keys[0].ChunkPermit("ws1", 7, false), keys[0].ChunkPermit("ws1", 7, true)
	for _, c := range []struct {
		name   string
		at     time.Duration
		permit []byte
		check  func(keys []auth.ChunkKey, permit []byte) error
		ok     bool
	}{
		{"to read", 0, read, func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws1", 7, false) }, true},
		{"to write", 0, write, func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws1", 7, true) }, true},
		{"a writer's, to read", 0, write, func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws1", 7, false) }, true},
		{"a reader's, to write", 0, read, func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws1", 7, true) }, false},
		{"another chunk", 0, read, func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws1", 8, false) }, false},
		{"another member", 0, read, func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws2", 7, false) }, false},
		{"none", 0, nil, func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws1", 7, false) }, false},
		{
			"a reader's made a writer's", 0, append([]byte{read[0] | 1}, read[1:]...),
			func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws1", 7, true) }, false,
		},
		{"an hour later", time.Hour, read, func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws1", 7, false) }, true},
		{"made an hour ahead", -time.Hour, read, func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws1", 7, false) }, true},
		{"two hours later", 2 * time.Hour, read, func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws1", 7, false) }, false},
		{"64 and 128 periods later", 128 * time.Hour, read, func(k []auth.ChunkKey, p []byte) error { return auth.CheckChunk(k, p, "ws1", 7, false) }, false},
	} {
		if err := c.check(p.ChunkKeys(1, now.Add(c.at)), c.permit); (err == nil) != c.ok || err != nil && !errors.Is(err, dfserr.ErrNoPermit) {
			t.Errorf("%s: %v", c.name, err)
		}
		if err := c.check(p.ChunkKeys(2, now.Add(c.at)), c.permit); err == nil {
			t.Errorf("%s, at another chunkserver: it counts", c.name)
		}
	}
}
