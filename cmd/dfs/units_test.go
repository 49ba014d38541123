package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
)

// unit returns the value of a key in one of the packages' systemd units.
func unit(t *testing.T, daemon, key string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../tools/packages/files", "dfs-"+daemon+".service"))
	found := regexp.MustCompile(`(?m)^` + key + `=(.*)$`).FindSubmatch(text)
	if err != nil || found == nil {
		t.Fatalf("the unit of the %s has no %s: %v", daemon, key, err)
	}
	return string(found[1])
}

// firstMachine sets up a machine and its disks as docs/getting-started/cluster.md describes. It
// runs the units' commands as their users, with only their paths writable. It succeeds when both
// chunk disks are in use and backups can be written. $1 to $3 are the path, the user and the
// command of the master, and $4 to $6 those of the chunkserver.
const firstMachine = `
dfs=$0 master=$2 chunkserver=$5
mount -t tmpfs none /var/lib
install -m 755 "$dfs" /var/lib/program
mkdir /var/lib/etc
for f in group hosts passwd; do cp -L /etc/$f /var/lib/etc/; done
mount --bind /var/lib/etc /etc
for u in $master $chunkserver; do echo "$u:x:$((n = ${n:-900} + 1)):$n::/:/bin/false" >>/etc/passwd; echo "$u:x:$n:" >>/etc/group; done
for d in "$1" "$4" /etc/dfs; do mkdir -p "$d"; done
mount --bind "$1" "$1"
[ "$4" = "$1" ] || mount --bind "$4" "$4"
for d in master backups chunks disk2; do mkdir -p /var/lib/dfs/$d; mount -t tmpfs none /var/lib/dfs/$d; done

umask 077 # as root has it on hardened machines
/var/lib/program init >&2
chown $chunkserver: /var/lib/dfs/disk2
sed -i 's|^dirs = .*|dirs = ["/var/lib/dfs/chunks", "/var/lib/dfs/disk2"]|' /etc/dfs/chunkserver.toml
sed -i '$a audit_log = "/var/lib/dfs/audit/audit.log"' /etc/dfs/master.toml
install -d -o $master -m 700 /var/lib/dfs/audit

restrict='
user=$1; shift
while read -r _ _ _ _ at _; do
	case $at in "$0"|"$0"/*|/dev|/dev/*|/proc|/proc/*|/sys|/sys/*) ;; *) mount -o remount,bind,ro "$at" 2>/dev/null || true ;; esac
done </proc/self/mountinfo
if touch /var/lib/other 2>/dev/null; then echo "what the unit does not name can be written" >&2; exit 1; fi
exec setpriv --reuid $user --regid $user --clear-groups -- "$@"'
unit() { exec unshare --mount sh -euc "$restrict" "$@"; }
(unit "$1" $master /var/lib/program ${3#* }) & m=$!
(unit "$4" $chunkserver /var/lib/program ${6#* }) & c=$!
trap 'kill $m $c || true; wait || true' EXIT
for i in $(seq 600); do
	if [ -e /var/lib/dfs/disk2/identity ] && [ -e /var/lib/dfs/chunks/identity ] && /var/lib/program admin servers | grep -q " live "; then
		(unit "$1" $master touch /var/lib/dfs/backups/x)
		exit
	fi
	kill -0 $m && kill -0 $c
	sleep 0.1
done
exit 1
`

// TestUnitsWriteWhereTheManualSays: the packaged daemons can write to the disks that the manual
// recommends, although their units make everything else read-only.
func TestUnitsWriteWhereTheManualSays(t *testing.T) {
	h := newHosts(t, 1, ipv4)[0]
	ctx, cancel := context.WithTimeout(t.Context(), eventuallyTimeout)
	defer cancel()
	cmd := h.on(ctx)
	program := cmd.Args[len(cmd.Args)-1]
	cmd.Args = append(cmd.Args[:len(cmd.Args)-1], "unshare", "--mount", "sh", "-euc", firstMachine, program)
	for _, daemon := range []string{"master", "chunkserver"} {
		if got := unit(t, daemon, "ProtectSystem"); got != "strict" {
			t.Errorf("ProtectSystem of the %s is %s", daemon, got)
		}
		cmd.Args = append(cmd.Args, unit(t, daemon, "ReadWritePaths"), unit(t, daemon, "User"), unit(t, daemon, "ExecStart"))
	}
	cmd.WaitDelay = 10 * time.Second
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestMastersDiskIsMissing: a master whose disk is not mounted creates no new cluster, and the
// other servers wait for it.
func TestMastersDiskIsMissing(t *testing.T) {
	hosts := newHosts(t, 2, ipv4)
	first, second := hosts[0], hosts[1]
	second.join(first.initCluster())
	content := strings.Repeat("x", 100_000)
	eventually(t, func() error {
		_, err := first.typed("dfs put -f " + first.file("content", content) + " /f")
		return err
	})
	for _, d := range first.servers {
		if err := d.end(syscall.SIGTERM); err != nil {
			t.Error(err)
		}
	}
	master, disk := first.servers[0], filepath.Join(first.dir, "var") // certificates and all
	before := len(master.logText())
	if err := errors.Join(os.Rename(disk, disk+".away"), os.Mkdir(disk, 0o755)); err != nil {
		t.Fatal(err)
	}
	master.start()
	eventually(t, func() error {
		if specified := master.logText()[before:]; !strings.Contains(specified, "is not mounted") {
			return fmt.Errorf("the master says %s", specified)
		}
		return nil
	})
	if err := master.end(syscall.SIGTERM); err == nil || strings.Contains(master.logText()[before:], "leading") {
		t.Errorf("the master has begun something: %v\n%s", err, master.logText()[before:])
	}
	if err := errors.Join(os.Remove(disk), os.Rename(disk+".away", disk)); err != nil { // Remove fails if the master created something there
		t.Fatal(err)
	}
	for _, d := range first.servers {
		d.start()
	}
	eventually(t, func() error {
		if got, err := first.typed("dfs cat /f"); err != nil || got != content {
			return fmt.Errorf("%d bytes, %w", len(got), err)
		}
		return nil
	})
}
