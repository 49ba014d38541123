package systemd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// generated returns the drop-ins for some files of /etc, by unit, with spaces between their lines.
func generated(t *testing.T, files map[string]string) (map[string]string, error) {
	etc, out := t.TempDir(), t.TempDir()
	if err := os.Mkdir(filepath.Join(etc, "dfs"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(etc, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	err := Generate(etc, out)
	units, _ := os.ReadDir(out)
	all := map[string]string{}
	for _, unit := range units {
		text, _ := os.ReadFile(filepath.Join(out, unit.Name(), dropIn))
		_, settings, _ := strings.Cut(string(text), "\n")
		all[strings.TrimSuffix(unit.Name(), ".d")] = strings.Join(strings.Fields(settings), " ")
	}
	return all, err
}

func TestGenerate(t *testing.T) {
	got, err := generated(t, map[string]string{
		"dfs/chunkserver.toml": `dirs = ["/srv/disk-2/", "/home/d", "/usr/50%"]`,
		"dfs/master.toml":      "dir = '/var/lib/dfs/m'\nbackup_dir = '/mnt/other/b'",
		"fstab": `a,b /mnt/my\040dfs/ dfs _netdev,nofail,bg 0 0
			c /mnt/other fuse.dfs noauto,_netdev
			#a /mnt/off dfs _netdev
			a /mnt/local dfs bg
			nas:/ /mnt/nfs nfs _netdev`,
	})
	network := strings.Join(strings.Fields(networkMount), " ")
	want := map[string]string{
		`mnt-my\x20dfs.mount`: network + " Before=remote-fs.target",
		"mnt-other.mount":     network,
		"time-sync.target":    "[Unit] JobTimeoutSec=90",
		"dfs-chunkserver.service": `[Unit] After=home-d.mount After=home.mount After=srv-disk\x2d2.mount After=srv.mount After=usr-50\x25.mount After=usr.mount ` +
			`Before=mnt-my\x20dfs.mount Before=mnt-other.mount [Service] ProtectHome=no ProtectSystem=full ReadWritePaths="-/usr/50%%"`,
		"dfs-master.service": `[Unit] After=mnt-other-b.mount After=mnt-other.mount After=mnt.mount After=var-lib-dfs-m.mount After=var-lib-dfs.mount ` +
			`After=var-lib.mount After=var.mount Before=mnt-my\x20dfs.mount [Service] ReadWritePaths="-/mnt/other/b"`,
	}
	if err != nil || len(got) != len(want) {
		t.Errorf("got %v, %v", got, err)
	}
	for unit := range want {
		if got[unit] != want[unit] {
			t.Errorf("%s gets\n%s\nwant\n%s", unit, got[unit], want[unit])
		}
	}
}

// The administrator may correct the file and start the server without a daemon-reload.
func TestBrokenConfigurationKeepsTheOrder(t *testing.T) {
	got, err := generated(t, map[string]string{"dfs/master.toml": "dir = ", "fstab": "a /dfs dfs _netdev"})
	if err == nil || got["dfs-master.service"] != "[Unit] Before=dfs.mount" {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestMountPointBehindALink(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err == nil {
		err = os.Symlink(dir, dir+"/link")
	}
	if err != nil {
		t.Fatal(err)
	}
	got, err := generated(t, map[string]string{"fstab": "a " + dir + "/link/absent dfs _netdev"})
	if err != nil || len(got) != 1 || got[mountUnit(dir+"/absent")] == "" {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestFstabIsReadLikeSystemd(t *testing.T) {
	got, err := generated(t, map[string]string{"fstab": `a /last\055wins dfs noauto,_netdev,auto
		a /off dfs auto,_netdev,noauto
		a /caf\303\251 dfs _netdev
		a /lazy dfs _netdev,x-systemd.automount,auto`})
	if err != nil {
		t.Fatal(err)
	}
	for unit, atBoot := range map[string]bool{`last\x2dwins.mount`: true, "off.mount": false, `caf\xc3\xa9.mount`: true, "lazy.mount": false} {
		if got[unit] == "" || strings.Contains(got[unit], "Before=remote-fs.target") != atBoot {
			t.Errorf("%s gets %q", unit, got[unit])
		}
	}
}
