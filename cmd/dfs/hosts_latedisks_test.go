package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"dfs/internal/suite"
)

// TestSQLiteWithLateDisks: the writer died in a power failure, and its session expired before the
// disks were mounted. The database then had none of its rows.
func TestSQLiteWithLateDisks(t *testing.T) {
	suite.NoRace(t)
	suite.Need(t, "/dev/loop-control", "losetup", "mkfs.ext4", "sqlite3")
	hosts := newHosts(t, 3, ipv4)
	var disks []*loopDisk
	for _, h := range hosts {
		disks = append(disks, newLoopDisk(t, h.path("a"), "defaults"), newLoopDisk(t, h.path("b"), "defaults"))
		h.env = append(h.env, "DFS_CHUNKSERVER_DIRS="+h.path("a")+","+h.path("b"))
	}
	s, first := newPowerCluster(t, hosts), hosts[0]
	s.mount = first.mount("-o", "bg")
	s.dir, s.disks = s.mount.dir, append(s.disks, disks...)
	db := filepath.Join(s.dir, "db")
	writer := commitRows(t, db, 50)

	late := disksWithLog(t, disks, first.must("dfs fileinfo --json /db-wal"))
	s.cutPower(s.processes())
	_, _ = writer.Process.Kill(), writer.Wait() // the error only reports the kill
	s.disks = slices.DeleteFunc(s.disks, func(d *loopDisk) bool { return slices.Contains(late, d) })
	for _, d := range late {
		d.run("umount", d.dir)
	}
	s.boot()

	first.awaitHealth("'dfs admin revert FILE' ends the wait")
	if out, err := first.typed("dfs stat %b /db-wal"); err == nil { // it waits for longer than the session lasts
		t.Errorf("the log has %s bytes while its disks are absent", out)
	}
	for _, h := range hosts {
		chunkserver := h.servers[len(h.servers)-1]
		if err := chunkserver.end(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		late[slices.Index(hosts, h)].mount()
		chunkserver.start()
	}
	if err := s.checkHealth(); err != nil {
		t.Fatal(err)
	}
	if out, err := output("sqlite3", exec.Command("sqlite3", db, "select count(*) from t")); out != "50\n" {
		t.Errorf("the database has %q rows: %v", out, err)
	}
}

// commitRows returns a running SQLite that has committed n rows to its log.
func commitRows(t *testing.T, db string, n int) *exec.Cmd {
	cmd := exec.Command("sqlite3", db)
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	script := "pragma journal_mode=wal; pragma synchronous=full; create table t(n);\n" + strings.Repeat("insert into t values(1);\n", n)
	must(io.WriteString(in, script+"select count(*) from t;\n"))
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if lines.Text() == fmt.Sprint(n) {
			return cmd
		}
	}
	t.Fatalf("SQLite has ended: %v", cmd.Wait())
	return nil
}

// disksWithLog returns the three disks that have a chunk which fileinfo names.
func disksWithLog(t *testing.T, disks []*loopDisk, fileinfo string) []*loopDisk {
	found := slices.DeleteFunc(slices.Clone(disks), func(d *loopDisk) bool {
		logs := must(filepath.Glob(filepath.Join(d.dir, "chunks", "*", "*")))
		return !slices.ContainsFunc(logs, func(log string) bool { return strings.Contains(fileinfo, filepath.Base(log)) })
	})
	if len(found) != 3 {
		t.Fatalf("%d disks have a log of %s", len(found), fileinfo)
	}
	return found
}
