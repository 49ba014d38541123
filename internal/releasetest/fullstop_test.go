package releasetest

import (
	"cmp"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
	"dfs/internal/suite"
	"dfs/master/fsm"
)

// testdata/three-masters has clusters that a release has stopped for an upgrade. A mount was still
// running then, so its session is in the state. To add one, as root in a network namespace:
//
//	make out/releases/dfs-COMMIT
//	DFS_TEST_SOAK=1 go test ./internal/releasetest -run TestKeepThreeMasters -args \
//		-dfs $PWD/out/releases/dfs-COMMIT -keep testdata/three-masters/COMMIT

// stoppedFiles returns the contents of such a cluster: an inline file, and one with a chunk.
func stoppedFiles() map[string][]byte {
	return map[string][]byte{"inline": pattern(1, 0, 100), "chunk": pattern(2, 0, 200_000)}
}

// mustRun returns what a command line prints. It must succeed.
func (p *program) mustRun(args ...string) string {
	p.t.Helper()
	status, out := p.run(args...)
	if status != 0 {
		p.t.Fatalf("dfs %q: exit status %d\n%s", args, status, out)
	}
	return out
}

// TestKeepThreeMasters makes an archive for TestFullStop. It uses only the release's program.
func TestKeepThreeMasters(t *testing.T) {
	suite.Soak(t)
	suite.Need(t, suite.FUSE)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	p := newProgram(t)
	cluster, mount := filepath.Join(p.dir, "cluster"), filepath.Join(p.dir, "mnt")
	t.Cleanup(func() { p.run("local", "down", "--dir", cluster) })
	p.mustRun("local", "up", "--dir", cluster, "--masters", "3", "--chunkservers", "3", "--no-gateway")
	var local struct{ Masters []string }
	must(json.Unmarshal(mustRead(t, filepath.Join(cluster, clusterJSON)), &local))
	must(os.Mkdir(mount, 0o755))
	p.mustRun("mount", "-d", strings.Join(local.Masters, ","), mount)
	t.Cleanup(func() { must(unix.Unmount(mount, unix.MNT_DETACH)) })
	for name, data := range stoppedFiles() {
		f, err := os.Create(filepath.Join(mount, name))
		must(err)
		_, err = f.Write(data)
		must(errors.Join(err, f.Sync(), f.Close()))
	}
	p.mustRun("local", "down", "--dir", cluster)

	logs := filepath.Join(cluster, "logs")
	must(errors.Join(os.RemoveAll(logs), os.Mkdir(logs, 0o755)))
	must(replaceIn(filepath.Join(cluster, clusterJSON), cluster, keptDir))
	must(pack(cluster, cmp.Or(*keepAs, filepath.Join(t.TempDir(), "kept"))+".tar.gz"))
}

// TestFullStop starts three masters whose records still have the level of their release. They kept
// that level until the next change of leader.
func TestFullStop(t *testing.T) {
	suite.Long(t)
	suite.NoRace(t)
	archives, err := filepath.Glob("testdata/three-masters/*.tar.gz")
	if err != nil || len(archives) == 0 {
		t.Fatalf("no release is kept in testdata/three-masters (%v)", err)
	}
	for _, archive := range archives {
		t.Run(strings.TrimSuffix(filepath.Base(archive), ".tar.gz"), func(t *testing.T) {
			p := newProgram(t)
			p.up(archive)
			if level := p.level(); level < dfs.LevelFloor {
				t.Errorf("the cluster serves at apply level %d, want at least %d", level, dfs.LevelFloor)
			}
			for name, data := range stoppedFiles() {
				local := filepath.Join(p.dir, name)
				if err := os.WriteFile(local, data, 0o644); err != nil {
					t.Fatal(err)
				}
				p.mustRun("appendToFile", local, "/"+name)
				if got := p.mustRun("cat", "/"+name); got != string(data)+string(data) {
					t.Errorf("%s has %d bytes, which are not the %d stored and appended ones", name, len(got), 2*len(data))
				}
			}
			p.mustRun("admin", "fsck", "/")
			if _, out := p.run("admin", "health"); out == "" || strings.Contains(out, "refused") {
				t.Errorf("no old program runs, but health says:\n%s", out)
			}
			p.mustRun("admin", "masters", "lead")
			if level := p.level(); level != fsm.Level {
				t.Errorf("after a change of leader the apply level is %d, want %d", level, fsm.Level)
			}
		})
	}
}

// level returns the apply level of the program's cluster.
func (p *program) level() int {
	p.t.Helper()
	var report struct{ Level int }
	if err := json.Unmarshal([]byte(p.mustRun("admin", "report", "--json")), &report); err != nil {
		p.t.Fatal(err)
	}
	return report.Level
}
