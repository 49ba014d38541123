package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"dfs/internal/suite"
)

// The tests of this file run the deb under a real systemd.

// installedSite is the cluster of docs/getting-started/cluster.md on booted machines.
type installedSite struct {
	t     *testing.T
	nodes []*container
	ws    *container
}

// These bound an orderly shutdown. systemd gives a service 90 s before it kills it, so a
// promptShutdown has needed no kill.
const (
	promptShutdown  = 60 * time.Second
	boundedShutdown = 5 * time.Minute
)

// newInstalledSite follows the guide with the package of a commit, or of these sources if release
// is empty. The machines find it as /old.deb, and that of these sources as /new.deb.
func newInstalledSite(t *testing.T, release, mountOptions string) *installedSite {
	suite.Later(t)
	suite.NoRace(t)
	s := &installedSite{t: t}
	hosts := newHosts(t, 4, ipv4)
	suite.Need(t, suite.Downloads, suite.GitHistory, "debootstrap", "losetup", "mkfs.ext4", "/dev/loop-control", "/usr/lib/x86_64-linux-gnu")
	current := suite.Make(t, "out/systemd/dfs.deb")
	first := current
	if release != "" {
		first = suite.Make(t, "out/systemd/dfs-"+release+".deb")
	}
	binds := []string{"--bind-ro=" + first + ":/old.deb", "--bind-ro=" + current + ":/new.deb"}
	var all []*container
	for i, h := range hosts {
		c := newContainer(h, binds...)
		if all = append(all, c); i < 3 {
			c.addDisk("master")
			c.addDisk("chunks")
			c.write("/etc/fstab", "/disks/master /var/lib/dfs/master ext4 nofail 0 0\n/disks/chunks /var/lib/dfs/chunks ext4 nofail 0 0\n")
		}
		c.boot()
		c.sh("dpkg -i /old.deb")
	}
	s.nodes, s.ws = all[:3], all[3]
	const start = "systemctl enable --now dfs-master dfs-chunkserver"
	printed := s.nodes[0].sh("dfs init && " + start)
	for line := range strings.Lines(printed) {
		if strings.Contains(line, "dfs1-master-") {
			for _, n := range s.nodes[1:] {
				n.await(strings.TrimSpace(line), "Joined")
				n.sh(start)
			}
		}
	}
	s.awaitHealth()
	s.ws.sh(lineOf(t, s.nodes[0].sh("dfs admin token client ws1 --root"), "dfs login"))
	for _, c := range []*container{s.nodes[0], s.ws} {
		c.sh(fmt.Sprintf("mkdir /mnt/dfs; echo '%s,%s,%s /mnt/dfs dfs %s 0 0' >>/etc/fstab; systemctl daemon-reload; mount /mnt/dfs",
			hosts[0].addr, hosts[1].addr, hosts[2].addr, mountOptions))
	}
	s.ws.sh("head -c 3000000 /dev/urandom >/data; cp /data /mnt/dfs; sync /mnt/dfs/data")
	return s
}

func (s *installedSite) awaitHealth() {
	s.t.Helper()
	s.nodes[0].await("dfs admin masters | grep -c -e follows -e leads", "3")
	s.nodes[0].await("dfs admin health --ignore backup-on-master-disk,no-backup && echo healthy", "\nhealthy")
}

func (s *installedSite) checkData() {
	s.t.Helper()
	s.ws.sh("dfs cat /data | cmp - /data")
}

// addServices enables two services that note their start and their stop on the mount. One depends
// on it as the manual says, and one only follows the remote file systems, as Debian's daemons do.
func (c *container) addServices() {
	for name, order := range map[string]string{"careful": "RequiresMountsFor=/mnt/dfs", "ordinary": "After=remote-fs.target"} {
		file := "/mnt/dfs/" + c.port + "-" + name
		c.write("/usr/local/bin/"+name, "echo $1 >>"+file+".log; [ $1 = start ] || { cp /usr/bin/bash "+file+".state; sync "+file+".state && echo saved >>"+file+".log; }\n")
		c.write("/etc/systemd/system/"+name+".service", fmt.Sprintf(`[Unit]
%s
[Service]
RemainAfterExit=yes
ExecStart=sh /usr/local/bin/%s start
ExecStop=sh /usr/local/bin/%[2]s stop
[Install]
WantedBy=multi-user.target
`, order, name))
		c.sh("systemctl enable --now " + name)
		c.await("cat "+file+".log", "start\n")
	}
}

// rebootUnderServices checks that the services have the mount from their start to their last write.
func (s *installedSite) rebootUnderServices(c *container, times int) {
	s.t.Helper()
	c.shutDown(promptShutdown)
	c.boot()
	for _, name := range []string{"careful", "ordinary"} {
		file := "/mnt/dfs/" + c.port + "-" + name
		c.await("cat "+file+".log; echo end", strings.Repeat("start\nstop\nsaved\n", times)+"start\nend\n")
		c.sh("cmp /usr/bin/bash " + file + ".state")
	}
	if hidden, _ := filepath.Glob(c.root + "/mnt/dfs/*"); len(hidden) > 0 {
		s.t.Errorf("%s has written to its own disk: %v", c.addr, hidden)
	}
	if cycles, _ := c.try("journalctl | grep 'ordering cycle'"); cycles != "" {
		s.t.Errorf("the units of %s form a cycle:\n%s", c.addr, cycles)
	}
	s.awaitHealth()
}

func TestInstalledService(t *testing.T) {
	s := newInstalledSite(t, "", "_netdev,bg")
	steps := []struct {
		name string
		run  func()
	}{
		{"reboots", s.reboots},
		{"disks outside /var/lib/dfs", s.addDisks},
		{"absent and late disks", s.loseDisks},
		{"a master's absent disk", s.loseMasterDisk},
		{"no time server", s.bootWithoutTimeServer},
		{"write-back at an unmount", s.unmountWithWriteBack},
		{"an unreachable cluster", s.cutOff},
	}
	for _, step := range steps {
		t.Log(step.name)
		step.run()
		s.checkData()
	}
}

func (s *installedSite) reboots() {
	for _, c := range []*container{s.ws, s.nodes[0]} {
		c.addServices()
		s.rebootUnderServices(c, 1)
		c.await("systemctl show -p After mnt-dfs.mount", "network-online.target")
	}
	// Each write now needs the first node's own servers.
	s.nodes[2].shutDown(promptShutdown)
	s.nodes[0].shutDown(promptShutdown)
	s.nodes[2].boot()
	s.nodes[0].boot()
	s.nodes[0].await("grep -c saved /mnt/dfs/port1-careful.log /mnt/dfs/port1-ordinary.log | tr -d '\n'", "careful.log:2/mnt/dfs/port1-ordinary.log:2")
	s.awaitHealth()
}

// addDisks follows "Adding a disk". One disk needs the network, and one is slow to appear.
func (s *installedSite) addDisks() {
	n := s.nodes[0]
	n.addDisk("remote")
	n.addDisk("slow")
	s.rebootUnderServices(n, 3)
	n.write("/etc/systemd/system/spin-up.service", "[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nExecStart=sleep 5\n")
	n.sh(`echo '/disks/remote /srv/disk-2 ext4 _netdev,nofail 0 0
/disks/slow /home/disk3 ext4 nofail,x-systemd.requires=spin-up.service 0 0' >>/etc/fstab
		mkdir /srv/disk-2 /home/disk3; mount /srv/disk-2; mount /home/disk3; chown dfs: /srv/disk-2 /home/disk3
		sed -i 's|^dirs = .*|dirs = ["/var/lib/dfs/chunks", "/srv/disk-2", "/home/disk3"]|' /etc/dfs/chunkserver.toml
		systemctl restart dfs-chunkserver`)
	n.await("dfs admin disks", "run 'systemctl daemon-reload', or add it to the service's ReadWritePaths")
	n.sh("systemctl daemon-reload && systemctl restart dfs-chunkserver")
	const working = `dfs admin disks --json | grep '"holds":"chunks"' | grep -c '"state":"ok"'`
	n.await(working, "5")
	s.rebootUnderServices(n, 4)
	n.await(working, "5")
	if out, _ := n.try("journalctl -b -u dfs-chunkserver | grep 'is unusable'"); out != "" {
		s.t.Errorf("the chunkserver has not waited for its disks:\n%s", out)
	}
	s.t.Log(n.sh("dfs admin disks"))
}

// loseDisks boots without a disk whose mount point the chunkserver could write to.
func (s *installedSite) loseDisks() {
	n := s.nodes[0]
	n.sh("sed -i 's|^/disks/remote|/disks/absent|' /etc/fstab; mkdir /beneath; mount --bind / /beneath; chown dfs: /beneath/srv/disk-2; umount /beneath")
	n.shutDown(promptShutdown)
	n.boot()
	n.await("dfs admin health", "/srv/disk-2: missing")
	n.await(`dfs admin disks --json | grep '"holds":"chunks"' | grep -c '"state":"ok"'`, "4")
	s.ws.sh("for i in 1 2 3 4 5 6; do cp /data /mnt/dfs/more$i; done; dfs flush")
	n.sh(`[ -z "$(ls -A /srv/disk-2)" ]`)
	n.sh("sed -i 's|^/disks/absent|/disks/remote|' /etc/fstab; mount /srv/disk-2")
	s.awaitHealth()
}

func (s *installedSite) loseMasterDisk() {
	n := s.nodes[1]
	n.sh("systemctl stop dfs-master; umount /var/lib/dfs/master; chown dfs-master: /var/lib/dfs/master; systemctl start dfs-master")
	n.await("journalctl -b -u dfs-master", "is not mounted at /var/lib/dfs/master")
	n.sh(`[ -z "$(ls -A /var/lib/dfs/master)" ]; mount /var/lib/dfs/master`)
	s.awaitHealth()
}

// bootWithoutTimeServer boots a master's machine whose wait for the clock never ends. A container
// shares the clock of its host, so another program does the waiting.
func (s *installedSite) bootWithoutTimeServer() {
	n := s.nodes[0]
	n.write("/etc/systemd/system/systemd-time-wait-sync.service.d/never.conf",
		"[Unit]\nConditionVirtualization=\n[Service]\nExecStart=\nExecStart=sleep infinity\n")
	n.sh("systemctl enable systemd-time-wait-sync")
	n.shutDown(promptShutdown)
	n.powerOn()
	n.await("systemctl is-active systemd-user-sessions >/dev/null && [ ! -e /run/nologin ] && echo admitted", "admitted")
	s.t.Log(n.sh("journalctl -b -o short-precise --no-hostname | grep -e 'Wait Until Kernel Time' -e time-sync.target -e 'Permit User Sessions'"))
	n.sh(`[ "$(systemctl is-active systemd-time-wait-sync)" = activating ]; cmp /usr/bin/bash /mnt/dfs/port1-careful.state`)
	n.sh(`[ "$(systemctl show --value -p ExecStartPre dfs-master dfs-chunkserver | grep -c 'save-dm-tables.*code=exited ; status=0')" = 2 ]`)
	n.sh("systemctl disable --now systemd-time-wait-sync")
	s.awaitHealth()
}

// unmountWithWriteBack also checks that a source may lack the masters and the directory.
func (s *installedSite) unmountWithWriteBack() {
	masters := s.nodes[0].addr
	s.ws.sh("mkdir -p /mnt/async /mnt/dfs/async; echo 'dfs /mnt/async fuse.dfs _netdev,noauto,close=async,subdir=/async,masters=" + masters + " 0 0' >>/etc/fstab")
	s.ws.sh("systemctl daemon-reload; systemctl start mnt-async.mount; mount /mnt/async || true; [ $(grep -c /mnt/async /proc/mounts) = 1 ]")
	s.ws.await("mkdir -p /mnt/async/inner; dfs sync -f --delete file:///mnt/async/inner /async 2>&1", "the destination contains the source")
	s.nodes[0].await("dfs admin backup /mnt/dfs/backup 2>&1", "is inside the cluster that it backs up")

	s.ws.sh(`mkfifo /go; (exec 3>/mnt/async/inner/file; cat /data >&3; sync /proc/self/fd/3; touch /written; read line </go; echo more >&3) >/dev/null 2>&1 &`)
	s.ws.await("ls /written", "/written")
	for _, n := range s.nodes {
		n.sh("systemctl stop dfs-chunkserver")
	}
	s.ws.sh("echo >/go")
	s.ws.await("ls -l /proc/*/fd 2>/dev/null | grep -c async/inner/file", "0")
	s.ws.sh("systemctl stop --no-block mnt-async.mount")
	s.ws.await("journalctl -b -u mnt-async.mount", "waiting until the cluster has")
	for _, n := range s.nodes {
		n.sh("systemctl start dfs-chunkserver")
	}
	s.ws.await("systemctl is-active mnt-async.mount", "inactive")
	s.ws.sh("dfs cat /async/inner/file >/copy; (cat /data; echo more) | cmp - /copy")
	s.awaitHealth()
}

// cutOff shuts a client down and boots it while it can reach no server. systemd itself looks at the
// source of a bind mount.
func (s *installedSite) cutOff() {
	s.ws.sh("echo '/mnt/dfs/async /mnt/bound none bind,_netdev,x-systemd.mount-timeout=5 0 0' >>/etc/fstab")
	s.ws.sh("mkdir /mnt/dfs/pending; exec 3>/mnt/dfs/pending/file; cat /data >&3")
	s.ws.unplug()
	s.ws.shutDown(boundedShutdown)
	s.ws.boot()
	s.ws.plug()
	s.ws.await("cmp /data /mnt/dfs/data && echo same", "same")
}

// TestPackageUpgrade starts with the last release's package, and with the line for fstab that
// earlier manuals gave.
func TestPackageUpgrade(t *testing.T) {
	s := newInstalledSite(t, "9e4f47af", "_netdev,nofail,bg")
	const pids = "systemctl show -p MainPID dfs-master dfs-chunkserver"
	for _, n := range s.nodes {
		before := n.sh(pids)
		for range 2 { // The second time, the new package's own scripts run.
			if out := n.sh("dpkg -i /new.deb 2>&1"); strings.Contains(out, "downgrad") || n.sh(pids) != before {
				t.Fatalf("the upgrade is none, or has touched the servers:\n%s", out)
			}
		}
		n.sh("systemctl restart dfs-master dfs-chunkserver")
		s.awaitHealth()
	}
	s.ws.sh("dpkg -i /new.deb")
	s.checkData()
	for _, c := range []*container{s.ws, s.nodes[0]} {
		c.addServices()
		s.rebootUnderServices(c, 1) // The old mount ends here.
		s.rebootUnderServices(c, 2)
	}

	n := s.nodes[2]
	n.sh("dpkg -r dfs")
	if left, _ := n.try("grep -lx dfs /proc/*/comm; find /etc/systemd -name 'dfs*'"); left != "" {
		t.Errorf("the removal has left processes or units:\n%s", left)
	}
	s.checkData()
	n.sh("dpkg -i /new.deb; systemctl enable --now dfs-master dfs-chunkserver")
	s.awaitHealth()
}
