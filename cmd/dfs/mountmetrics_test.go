package main

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/mount"
	"dfs/internal/permission"
	"dfs/internal/suite"
)

func TestMountLimitOptions(t *testing.T) {
	m := mount.NewArgs()
	if !m.Opts.ACL {
		t.Error("acl is not the default")
	}
	if err := m.SetOptions("noacl,max_inodes=2000,http_listen=:7470"); err != nil || m.Opts.ACL || m.Opts.MaxInodes != 2000 || m.HTTPListen != ":7470" {
		t.Errorf("%+v, %v", m, err)
	}
	for _, option := range []string{"max_inodes", "max_inodes=999", "max_inodes=-1", "max_inodes=many", "http_listen", "http_listen=7470"} {
		if err := m.SetOptions(option); err == nil {
			t.Errorf("-o %s is accepted", option)
		}
	}
}

func TestMountCloseOption(t *testing.T) {
	for options, want := range map[string]bool{"": false, "async": false, "close=async": true, "close=async,close=sync": false} {
		m := mount.NewArgs()
		if err := m.SetOptions(options); err != nil || m.Opts.AsyncClose != want {
			t.Errorf("-o %s: asynchronous close is %v, %v", options, m.Opts.AsyncClose, err)
		}
	}
	for _, option := range []string{"close", "close=", "close=fast"} {
		if err := mount.NewArgs().SetOptions(option); err == nil || !strings.Contains(err.Error(), "expected close=sync or close=async") {
			t.Errorf("-o %s: %v", option, err)
		}
	}
}

func TestMountExportRefusals(t *testing.T) {
	for options, want := range map[string]string{"export,close=async": "remove close=async", "subdir=/data,export": "mount the root"} {
		m := mount.NewArgs()
		if err := m.SetOptions(options); err != nil {
			t.Fatal(err)
		}
		if _, err := m.Attach(t.Context(), cli.Target{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("-o %s: %v", options, err)
		}
	}
}

// TestMountMetricsAndFirstACL mounts with bg before the master starts.
func TestMountMetricsAndFirstACL(t *testing.T) {
	suite.Need(t, suite.FUSE)
	w := newWorld(t)
	mnt := w.mountPoint()
	listen := func() net.Listener {
		return must((&net.ListenConfig{}).Listen(context.Background(), "tcp", "127.0.0.1:0"))
	}
	masterPort, httpPort := listen(), listen()
	masters, address := masterPort.Addr().String(), httpPort.Addr().String()
	mount := []string{"mount", "-d", "-o", "bg,http_listen=" + address, masters, mnt}
	if code, _, errOut := w.dfs(mount...); code != 1 || !strings.Contains(errOut, "cannot listen on "+address) || mounted(mnt) {
		t.Fatalf("with a port that is taken: exit %d %s", code, errOut)
	}
	if err := errors.Join(masterPort.Close(), httpPort.Close()); err != nil {
		t.Fatal(err)
	}
	w.ok(mount...)
	get := func(path string, status int, want ...string) {
		t.Helper()
		r := must(http.Get("http://" + address + path))
		defer r.Body.Close()
		text := string(must(io.ReadAll(r.Body)))
		for _, line := range want {
			if r.StatusCode != status || !strings.Contains(text, line) {
				t.Errorf("%s: status %d, want %d and %q in\n%s", path, r.StatusCode, status, line, text)
			}
		}
	}
	get("/healthz", http.StatusServiceUnavailable, "has not connected to its cluster")
	get("/metrics", http.StatusOK, "\ndfs_fuse_serving 0\n")

	master := w.command(context.Background(), "master", "--dir", filepath.Join(w.dir, "master"), "--listen", masters)
	if err := master.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(master.Process.Signal(syscall.SIGTERM), master.Wait()); err != nil {
			t.Error(err)
		}
	})
	dir := filepath.Join(mnt, "d")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	acl := must(permission.NewACL([]permission.ACLEntry{
		{Tag: permission.ACLOwner, Perm: 7}, {Tag: permission.ACLUser, ID: 70001, Perm: 5}, {Tag: permission.ACLOwnerGroup}, {Tag: permission.ACLMask, Perm: 5}, {Tag: permission.ACLOther},
	}))
	if err := unix.Setxattr(dir, permission.AccessACLName, []byte(acl), 0); err != nil {
		t.Errorf("setting the cluster's first ACL: %v", err)
	}
	if got := w.ok("--masters", masters, "getfacl", "/d"); !strings.Contains(got, "user:70001:r-x") {
		t.Errorf("getfacl printed\n%s", got)
	}

	shared := []string{
		"\ndfs_fuse_ops_total{op=\"mkdir\"} 1\n", "\ndfs_fuse_op_duration_seconds_bucket{op=\"mkdir\",le=\"+Inf\"} 1\n",
		"\ndfs_fuse_op_duration_seconds_count{op=\"mkdir\"} 1\n",
		"\ndfs_fuse_max_inodes 500000\n", "\ndfs_fuse_pending_bytes 0\n", "\ndfs_fuse_pending_changes 0\n",
		"\ndfs_fuse_sessions_lost_total 0\n", "\ndfs_fuse_master_silence_seconds ",
	}
	get("/healthz", http.StatusOK, "ok")
	get("/metrics", http.StatusOK, append(shared, "\ndfs_fuse_serving 1\n", "\ndfs_fuse_inodes 1\n", "\nprocess_resident_memory_bytes ")...)
	stats := string(must(os.ReadFile(filepath.Join(mnt, ".dfs", "stats"))))
	for _, line := range shared {
		if !strings.Contains(stats, line) {
			t.Errorf(".dfs/stats lacks %q:\n%s", line, stats)
		}
	}
	w.ok("umount", mnt)
}
