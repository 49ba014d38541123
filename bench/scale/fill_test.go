package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"dfs/internal/bubble"
	"dfs/internal/suite"
	"dfs/master/kv"
	dfsv1 "dfs/proto/dfs/v1"
	"dfs/testcluster"
)

func TestMain(m *testing.M) {
	suite.Isolate()
	m.Run()
}

// TestFillMatchesCommands compares a filled state with one that a client has written.
func TestFillMatchesCommands(t *testing.T) {
	suite.Long(t)
	l := layout{files: 2, servers: minRacks}
	written := readState(t, runCluster(t, l.files))
	dir := runCluster(t, 0)
	if _, err := fill(t.Context(), dir, shape{layout: l}); err != nil {
		t.Fatal(err)
	}
	filled := readState(t, dir)
	if got, want := slices.Sorted(maps.Keys(filled)), slices.Sorted(maps.Keys(written)); !slices.Equal(got, want) {
		t.Fatalf("the filled state has the keys\n%q, want\n%q", got, want)
	}
	for key, want := range written {
		if got := filled[key]; !proto.Equal(got, want) {
			t.Errorf("record %q is {%v}, want {%v}", key, got, want)
		}
	}
}

// runCluster starts a new cluster, writes the first files of a filled state, and stops it. It
// returns the master's directory.
func runCluster(t *testing.T, files int) string {
	t.Helper()
	dir := t.TempDir()
	bubble.Test(t, func(t *testing.T) { writeFiles(t, dir, files) })
	return filepath.Join(dir, "master")
}

func writeFiles(t *testing.T, dir string, files int) {
	ctx := t.Context()
	cluster, err := testcluster.Start(ctx, testcluster.Config{Dir: dir, Chunkservers: replication})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	c, err := cluster.Client(ctx, "writer")
	if err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * time.Second) // until the master knows the free space of every server
	for file := range files {
		parent := "/" + dirName(file/filesPerDir)
		err = errors.Join(err, c.MkdirAll(ctx, parent, 0o755), c.WriteFile(ctx, parent+"/"+fileName(file), bytes.Repeat([]byte{1}, fileBytes), 0o644))
	}
	if err := errors.Join(err, c.Close()); err != nil {
		t.Fatal(err)
	}
}

// readState returns the records of the files in a state, without what differs between two runs:
// times, owners, versions and the ids of servers.
func readState(t *testing.T, dir string) map[string]proto.Message {
	t.Helper()
	var all map[string][]byte
	if err := withState(dir, func(db *kv.DB) (err error) { all, err = readAll(db); return err }); err != nil {
		t.Fatal(err)
	}
	state := map[string]proto.Message{}
	for key, value := range all {
		decode := func(m proto.Message) {
			if err := proto.Unmarshal(value, m); err != nil {
				t.Fatalf("record %q: %v", key, err)
			}
			state[key] = m
		}
		switch kind, id, _ := strings.Cut(key, "/"); {
		case kind == "c":
			decode(&dfsv1.ChunkRef{})
		case kind == "d":
			decode(&dfsv1.Dentry{})
		case kind == "b":
			decode(&dfsv1.DirectoryName{})
		case kind == "q":
			decode(&dfsv1.DirectorySums{})
		case key == keyCounters:
			decode(&dfsv1.Counters{})
		case key == keyIndex:
			decode(&dfsv1.ServerIndexRecord{})
		case kind == "i":
			m := &dfsv1.Inode{}
			decode(m)
			m.AtimeNs, m.MtimeNs, m.CtimeNs, m.BtimeNs, m.Uid, m.Gid, m.Version = 0, 0, 0, 0, 0, 0, 0
		case kind == "k":
			m := &dfsv1.ChunkRecord{}
			decode(m)
			for i, server := range m.GetReplicas() {
				if _, ok := all["e/"+string(binary.BigEndian.AppendUint64(nil, server))+id]; !ok {
					t.Errorf("the server index lacks replica %d of record %q", i, key)
				}
			}
			clear(m.GetReplicas())
			m.Version, m.BirthIndex = 0, 0
			m.CountedVersion, m.CountedSeq = min(m.GetCountedVersion(), 1), min(m.GetCountedSeq(), 1)
			m.RequiredSeq = min(m.GetRequiredSeq(), 1)
		}
	}
	return state
}
