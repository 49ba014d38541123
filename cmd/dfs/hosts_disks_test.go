package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// diskRow is a line of 'dfs admin disks --json'.
type diskRow struct {
	Machine, Role, Directory, Holds, Device, State, Error, Encryption string

	Free int64 `json:"free_bytes"`
}

// awaitDisk waits until a directory has a state, and returns its line.
func (h *host) awaitDisk(dir, state string) diskRow {
	h.t.Helper()
	is := func(d diskRow) bool { return d.Directory == dir && d.State == state }
	all := awaitRows(h, "dfs admin disks", func(all []diskRow) bool { return slices.ContainsFunc(all, is) })
	return all[slices.IndexFunc(all, is)]
}

// awaitHealth waits until health says a text, whatever its exit status.
func (h *host) awaitHealth(text string) {
	h.t.Helper()
	eventually(h.t, func() error {
		if out, err := h.typed("dfs admin health"); !strings.Contains(out, text) {
			return fmt.Errorf("health does not say %q: %v %s", text, err, out)
		}
		return nil
	})
}

// restartWith restarts a server with more variables in its host's environment.
func (d *hostDaemon) restartWith(variables ...string) {
	d.host.t.Helper()
	_ = d.end(syscall.SIGTERM) // It may have refused to start.
	d.host.env = append(d.host.env, variables...)
	d.start()
}

// memoryDisk returns the root of an empty file system.
func memoryDisk(t *testing.T) string {
	dir := t.TempDir()
	mountDisk(t, "spare-disk", dir, "tmpfs", 0)
	return dir
}

func mountDisk(t *testing.T, source, dir, kind string, flags uintptr) {
	t.Helper()
	if err := unix.Mount(source, dir, kind, flags, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) }) // The test may have unmounted it.
}

// The chunkserver runs as root here, so it could write to any mount point.
func TestAbsentDisk(t *testing.T) {
	h := newHosts(t, 1, ipv4)[0]
	disk, first, second := memoryDisk(t), filepath.Join(h.dir, "var", "chunks"), t.TempDir()
	mountDisk(t, disk, second, "", unix.MS_BIND)
	h.env = append(h.env, "DFS_CHUNKSERVER_DIRS="+first+","+second)
	h.initCluster()
	server := h.servers[1]
	if d := h.awaitDisk(second, "ok"); d.Machine != h.addr || d.Device != "spare-disk" || d.Encryption != "unknown" {
		t.Errorf("the disk is listed as %+v", d)
	}
	if d := h.awaitDisk(filepath.Join(h.dir, "var", "master"), "ok"); d.Free == 0 {
		t.Errorf("the master's disk is listed as %+v", d)
	}
	loseDisk := func() {
		t.Helper()
		if err := errors.Join(server.end(syscall.SIGTERM), unix.Unmount(second, 0)); err != nil {
			t.Fatal(err)
		}
		server.start()
		if d := h.awaitDisk(second, "missing"); !strings.Contains(d.Error, "is not mounted") {
			t.Errorf("the reason is %q", d.Error)
		}
		h.awaitDisk(first, "ok")
		h.awaitHealth(second + ": missing")
		if written := must(os.ReadDir(second)); len(written) > 0 {
			t.Fatalf("the bare mount point has %v", written)
		}
	}

	loseDisk()
	mountDisk(t, disk, second, "", unix.MS_BIND) // It is late.
	h.awaitDisk(second, "ok")

	loseDisk()
	mountDisk(t, "new-disk", second, "tmpfs", 0)
	stray := filepath.Join(second, "README")
	if err := os.WriteFile(stray, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	server.restartWith()
	h.awaitOutput("dfs admin disks", second+" has other files")
	h.awaitDisk(first, "ok")

	if err := os.Remove(stray); err != nil {
		t.Fatal(err)
	}
	server.restartWith()
	server.awaitLog("counts as a new disk")
	if d := h.awaitDisk(second, "ok"); d.Device != "new-disk" {
		t.Errorf("the replacement is listed as %+v", d)
	}
}

func TestMasterRefusesABareMountPoint(t *testing.T) {
	h := newHosts(t, 1, ipv4)[0]
	dir := filepath.Join(h.dir, "var", "master")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	mountDisk(t, "disk", dir, "tmpfs", 0)
	h.must("dfs init", h.dirs()...)
	if err := unix.Unmount(dir, 0); err != nil {
		t.Fatal(err)
	}
	// A configuration that was written by hand does not name the cluster.
	h.refused("dfs master --dir "+dir+" --tls-dir "+filepath.Join(h.dir, "var", "tls", "master"), "is not mounted", "master.mounts")
	h.refused("dfs admin restore --config "+h.path("etc/master.toml")+" backup", "is not mounted")
	if written := must(os.ReadDir(dir)); len(written) > 0 {
		t.Errorf("the bare mount point has %v", written)
	}
}

func TestAbsentDisksForBackupsAndAuditLog(t *testing.T) {
	h := newHosts(t, 1, ipv4)[0]
	backups, audit := memoryDisk(t), memoryDisk(t)
	h.env = append(h.env, "DFS_MASTER_BACKUP_DIR="+backups, "DFS_MASTER_AUDIT_LOG="+audit+"/log")
	h.initCluster()
	h.awaitDisk(backups, "ok")
	master := h.servers[0]
	if err := errors.Join(master.end(syscall.SIGTERM), unix.Unmount(backups, 0), unix.Unmount(audit, 0)); err != nil {
		t.Fatal(err)
	}
	master.start()
	master.awaitLog("the disk of " + audit + " is not mounted")

	mountDisk(t, "disk", audit, "tmpfs", 0)
	master.restartWith()
	h.awaitDisk(backups, "unknown")
	h.refused("dfs admin -saveNamespace", "the disk of "+backups+" is not mounted")
	if written := must(os.ReadDir(backups)); len(written) > 0 {
		t.Errorf("the bare mount point has %v", written)
	}
	mountDisk(t, "disk", backups, "tmpfs", 0)
	h.must("dfs admin -saveNamespace")
}

// The servers' users must get through the parents of their directories, and dfs-generator follows
// no links.
func TestJoinPreparesItsDirectories(t *testing.T) {
	hosts := newHosts(t, 2, ipv4)
	command, h := hosts[0].initCluster(), hosts[1]
	hosts[0].awaitChunkservers(1)
	disk := t.TempDir()
	if err := errors.Join(os.Mkdir(h.path("var"), 0o755), os.Symlink(disk, h.path("var/chunks"))); err != nil {
		t.Fatal(err)
	}
	h.must(command, h.dirs()...)
	settings := string(must(os.ReadFile(h.path("etc/chunkserver.toml"))))
	if !strings.Contains(settings, disk) {
		t.Errorf("the configuration lacks %s:\n%s", disk, settings)
	}
	h.file("etc/chunkserver.toml", strings.ReplaceAll(settings, h.path("var/tls"), h.path("new/tls")))
	h.must(command+" --keep-config", h.dirs()...)
	if mode := must(os.Stat(h.path("new/tls"))).Mode().Perm(); mode != 0o755 {
		t.Errorf("the parent of tls_dir has the mode %v", mode)
	}
}

// The directories lie on tmpfs, so that the result does not depend on this machine's disk.
func TestRequireEncryption(t *testing.T) {
	hosts := newHosts(t, 2, ipv4)
	var chunks []string
	for _, h := range hosts {
		if err := os.Mkdir(h.path("var"), 0o755); err != nil {
			t.Fatal(err)
		}
		mountDisk(t, "disk", h.path("var"), "tmpfs", 0)
		chunks = append(chunks, h.path("var/chunks"))
	}
	h := hosts[0]
	hosts[1].join(h.initCluster())
	h.awaitChunkservers(2)
	local := h.file("file", content(1))
	eventually(t, func() error { _, err := h.typed("dfs put -f " + local + " /check1"); return err })

	for i, n := range hosts {
		n.servers[len(n.servers)-1].restartWith("DFS_CHUNKSERVER_REQUIRE_ENCRYPTION=on")
		h.awaitDisk(chunks[i], "unencrypted")
	}
	h.servers[1].awaitLog("tls_dir is not known to be encrypted")
	h.awaitHealth("new data is refused")
	h.hasFiles(1)

	// A second disk that is declared gets the new file, and the old one once that is written.
	for _, n := range hosts {
		declared := memoryDisk(t)
		n.servers[len(n.servers)-1].restartWith("DFS_CHUNKSERVER_DIRS="+n.path("var/chunks")+","+declared, "DFS_CHUNKSERVER_ENCRYPTED_DIRS="+declared)
		if d := h.awaitDisk(declared, "ok"); d.Encryption != "declared" {
			t.Errorf("the disk is listed as %+v", d)
		}
	}
	h.awaitHealth("3 disks not encrypted")
	h.must("dfs put " + h.file("file", content(2)) + " /check2")
	h.hasFiles(2)
	h.must("dfs appendToFile " + h.path("file") + " /check1")
	if got := h.must("dfs cat /check1"); got != content(1)+content(2) {
		t.Errorf("after an append, the old file has %d bytes", len(got))
	}
	for _, log := range must(filepath.Glob(chunks[0] + "/chunks/*/*")) {
		if text, _ := os.ReadFile(log); strings.Contains(string(text), content(2)[:100]) { // It may just have moved.
			t.Errorf("%s has new data", log)
		}
	}

	master := h.servers[0]
	master.restartWith("DFS_MASTER_REQUIRE_ENCRYPTION=on")
	master.awaitLog("require_encryption is on, but " + h.path("var/master") + " is not known to be encrypted")
	master.restartWith("DFS_MASTER_ENCRYPTED_DIRS=" + h.path("var"))
	if d := h.awaitDisk(h.path("var/backups"), "ok"); d.Encryption != "declared" || d.Holds != "backups" {
		t.Errorf("the backups are listed as %+v", d)
	}
}
