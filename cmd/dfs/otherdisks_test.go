package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/internal/suite/loopdisk"
)

// A copy opened the file system only to flush it, and so missed the write errors that another
// program had received. A sync that did fail left files that its next run took for complete.
func TestCopiesReportWriteErrors(t *testing.T) {
	for _, command := range [][]string{{"get", ""}, {"sync", "file://"}} {
		t.Run(command[0], func(t *testing.T) {
			disk, exhaust, extend := loopdisk.Thin(t)
			r := newRig(t)
			r.placeMany("/src", 40)
			dst := filepath.Join(disk.Dir, "dst")
			var once sync.Once
			r.hook = func(op, path string) error {
				if op == "Open" && path == "9" { // the last in byte order
					once.Do(func() {
						exhaust()
						if exec.Command("sync", "--file-system", disk.Dir).Run() == nil {
							t.Error("the device has refused no write")
						}
						extend()
					})
				}
				return nil
			}
			r.wantFailure("could not be written", command[0], "-t", "1", "/src", command[1]+dst)
			r.ok("sync", "/src", "file://"+dst)
			wantMany(t, disk.Crash()+"/dst", 40)
		})
	}
}

// One of two names that differ only in case was lost with status 0.
func TestCopiesReportClashingNames(t *testing.T) {
	disk, r := loopdisk.ExFAT(t), newRig(t)
	r.placeAll("/photos/IMG.JPG", "/photos/IMG.jpg", "/photos/other", "/dirs/Raw/a", "/dirs/raw/b")
	for _, line := range []string{
		"sync /photos file://DISK/sync", "sync --checksum --delete /photos file://DISK/sync", "sync /dirs file://DISK/dirs",
		"get -f /photos DISK", "get /dirs DISK/got", "get -f /photos/IMG.JPG /photos/IMG.jpg DISK",
	} {
		for range 2 {
			r.expect(strings.ReplaceAll(line, "DISK", disk.Dir), 1, "cannot tell this name from another")
		}
	}
	for _, dir := range []string{"sync", "photos"} {
		for _, e := range must(os.ReadDir(filepath.Join(disk.Dir, dir))) {
			if got := string(must(os.ReadFile(filepath.Join(disk.Dir, dir, e.Name())))); got != "/photos/"+e.Name() {
				t.Errorf("%s/%s has the bytes of %s", dir, e.Name(), got)
			}
		}
	}
	r.okAll("rm /photos/IMG.JPG", "mv /photos/other /photos/OTHER")
	r.expect("sync /photos file://"+disk.Dir+"/sync", 1, "(other)") // the kernel now remembers OTHER
	r.placeAll("/photos/" + strings.Repeat("é", 127))               // its temporary name is cut
	r.ok("sync", "--delete", "/photos", "file://"+disk.Dir+"/sync")
	if entries := must(os.ReadDir(disk.Dir + "/sync")); len(entries) != 3 || entries[1].Name() != "OTHER" {
		t.Errorf("the copy has %v", entries)
	}
}

// With -f, the second of two sources with one name replaced the first.
func TestCopiesRefuseSourcesWithOneName(t *testing.T) {
	r := newRig(t)
	t.Chdir(r.dir)
	r.placeAll("/a/f", "/b/f", "/dst/")
	r.local("a/f", "a")
	r.local("b/f", "b")
	for _, line := range []string{"get -f /a/f /b/f .", "put -f a/f b/f /dst", "cp -f /a/f /b/f /dst", "mv -f /a/f /b/f /dst"} {
		r.expect(line, 1, "another source has the same name")
	}
}

// A refused chmod discarded the file.
func TestCopiesToADiskWithoutModes(t *testing.T) {
	disk, w := loopdisk.ExFAT(t), newWorld(t)
	w.startMini()
	w.file("one", "one")
	w.ok("mkdir", "-p", "/papers/sub")
	w.ok("put", "one", "/papers/one")
	w.ok("put", "one", "/papers/sub/two")
	masters := strings.TrimSpace(string(must(os.ReadFile(filepath.Join(w.dir, "config", "dfs", "current")))))
	if err := os.Chmod(filepath.Dir(disk.Dir), 0o755); err != nil {
		t.Fatal(err)
	}
	for user, uid := range map[string]uint32{"owner": 0, "other": 65534} {
		for _, c := range []struct {
			line, file string
			code       int
		}{
			{"get /papers DST-get", "-get/sub/two", 0},
			{"get -p /papers DST-kept", "-kept/sub/two", 1},
			{"getmerge /papers DST-merged", "-merged", 0},
			{"sync /papers file://DST-sync", "-sync/sub/two", 0},
			{"sync /papers file://DST-sync", "-sync/sub/two", 0},
			{"sync -p /papers file://DST-all", "-all/sub/two", 1},
		} {
			cmd := w.command(t.Context(), append(strings.Fields(strings.ReplaceAll(c.line, "DST", user)), "--masters", masters)...)
			cmd.Path, cmd.Dir, cmd.Env = "/proc/self/exe", disk.Dir, append(cmd.Env, "XDG_CONFIG_HOME=/nonexistent")
			cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
			out, _ := cmd.CombinedOutput() // the exit code shows a failure
			got, _ := os.ReadFile(filepath.Join(disk.Dir, user+c.file))
			if code := cmd.ProcessState.ExitCode(); code != c.code || string(got) != "one" || code == 0 && strings.Count(string(out), "warning") != 1 {
				t.Errorf("%s as the %s: exit %d, and the file has %q\n%s", c.line, user, code, got, out)
			}
		}
	}
}

// ext4 has 4 KiB for a file's attributes, and a larger one discarded the file.
func TestSyncStoresAFileWithoutItsLargeAttribute(t *testing.T) {
	disk, r := loopdisk.Ext4(t), newRig(t)
	r.placeAll("/b/object", "/b/other")
	for name, size := range map[string]int{"user.a": 1, "user.large": 8000} {
		r.succeed(r.root().Setxattr(t.Context(), "/b/object", name, make([]byte, size), client.XattrSet))
	}
	r.okAll("snapshot create /b 1", "snapshot create /b 2")
	for _, snapshot := range []string{"1", "2"} {
		code, _, errOut := r.run("sync", "-p", "--incremental", "/b/.snapshot/"+snapshot, "file://"+disk.Dir+"/b")
		if code != 1 || !strings.Contains(errOut, `cannot preserve the attribute "user.large"`) || strings.Contains(errOut, "checksum") {
			t.Errorf("the copy of snapshot %s: exit %d\n%s", snapshot, code, errOut)
		}
	}
	stored := disk.Dir + "/b/object"
	if got, _ := os.ReadFile(stored); string(got) != "/b/object" {
		t.Fatalf("the copy has %q", got)
	}
	if _, err := unix.Getxattr(stored, "user.a", nil); err != nil {
		t.Errorf("the small attribute: %v", err)
	}
}

func TestCopiesToAFullDisk(t *testing.T) {
	disk, _, _ := loopdisk.Thin(t)
	r := newRig(t)
	r.place("/large", strings.Repeat("x", 2<<20), recordedAt)
	old := filepath.Join(disk.Dir, "old")
	r.succeed(os.WriteFile(old, []byte("old"), 0o644))
	_ = os.WriteFile(filepath.Join(disk.Dir, "filler"), make([]byte, 32<<20), 0o644) // it fails when the disk is full
	for _, line := range []string{"get -f /large ", "getmerge /large ", "sync /large file://"} {
		r.expect(line+old, 1, "old': No space left")
		if got, entries := must(os.ReadFile(old)), must(os.ReadDir(disk.Dir)); string(got) != "old" || len(entries) != 2 {
			t.Errorf("after %s, the file has %d bytes, and the disk %v", line, len(got), entries)
		}
	}
}
