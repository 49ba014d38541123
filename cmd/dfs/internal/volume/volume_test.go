package volume

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfs"
)

// table returns a mount table whose root is on device 1. Each further mount is "DIR DEVICE ROOT",
// and lies on the latest one that contains its directory.
func table(mounts ...string) []cli.Mount {
	all := []cli.Mount{{ID: "/", Parent: "outside", Dir: "/", Root: "/", Device: 1}}
	for _, text := range mounts {
		f := strings.Fields(text)
		m := cli.Mount{ID: text, Dir: f[0], Device: uint64(f[1][0] - '0'), Root: f[2], Type: strings.Join(f[3:], "")}
		for _, parent := range all {
			if Within(m.Dir, parent.Dir) {
				m.Parent = parent.ID
			}
		}
		all = append(all, m)
	}
	return all
}

func TestBareMountPoints(t *testing.T) {
	const dir = "/srv/disk/dfs"
	disk := table("/srv/disk 2 /")
	for name, c := range map[string]struct {
		was, now []cli.Mount
		bare     bool
	}{
		"the same disk":                 {disk, disk, false},
		"a new disk":                    {disk, table("/srv/disk 3 /"), false},
		"no disk":                       {disk, table(), true},
		"only the disk of its parent":   {table("/srv 3 /", "/srv/disk 2 /"), table("/srv 3 /"), true},
		"a disk with a longer name":     {disk, table("/srv/disk2 2 /"), true},
		"a first disk":                  {table(), disk, false},
		"a disk further down":           {disk, table("/srv/disk/dfs 3 /"), false},
		"an automount that has failed":  {disk, table("/srv/disk 9 / autofs"), true},
		"systemd's bind of the disk":    {disk, table("/srv/disk 2 /", "/srv/disk/dfs 2 /dfs"), false},
		"systemd's bind without a disk": {disk, table("/srv/disk 1 /srv/disk"), true},
		"systemd's bind has ended":      {table("/srv/disk 1 /srv/disk"), table(), false},
		"a subvolume":                   {table("/srv/disk 2 /@data"), table(), true},
		"a volume without its disk":     {disk, table("/srv/disk 5 /mnt/disk1"), true},
		"the same, for a directory":     {table("/srv/disk/dfs 2 /"), table("/srv/disk/dfs 5 /mnt/disk1"), true},
		"another volume of Kubernetes":  {table("/srv/disk 5 /volumes/pvc-1"), table("/srv/disk 5 /volumes/pvc-2"), false},
	} {
		was, _ := locate(c.was, dir)
		if now, _ := locate(c.now, dir); now.uncovers(was) != c.bare {
			t.Errorf("%s: %v after %v counts as bare: %t", name, now, was, !c.bare)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestRecordAsEdited(t *testing.T) {
	tls, dir := t.TempDir(), filepath.Join(t.TempDir(), `a "disk"`)
	resolved, _ := resolve(dir)
	line := strings.NewReplacer("DIR", strings.ReplaceAll(dir, `"`, `\"`), "MOUNT", strings.ReplaceAll(resolved, `"`, `\"`)).Replace(`"DIR" "MOUNT" "/"`)
	for text, want := range map[string]string{
		"": "", recordHeader: "", "# " + line: "",
		recordHeader + line + "\n":     "is not mounted",
		"\ufeff  " + line + "\r\n\r\n": "is not mounted",
		"\n" + line[:len(line)-1]:      "line 2 is damaged",
	} {
		must(t, os.WriteFile(filepath.Join(tls, "master.mounts"), []byte(text), 0o644))
		r, err := LoadRecord(tls, "master")
		if err == nil {
			err = r.Check(dir)
		}
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q gives %v, want %q", text, err, want)
		}
	}
}

func TestRecordOfOneDisk(t *testing.T) {
	tls := t.TempDir()
	r, err := LoadRecord(tls, "chunkserver")
	must(t, err)
	must(t, r.Remember(t.TempDir()))
	if written, _ := os.ReadDir(tls); len(written) > 0 {
		t.Errorf("the record has written %v", written)
	}
}

func TestEncryptionOfDevices(t *testing.T) {
	sys := t.TempDir()
	file := func(name, text string) {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(sys, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(sys, name), []byte(text), 0o644))
	}
	link := func(dir string, devices ...string) {
		must(t, os.MkdirAll(filepath.Join(sys, dir), 0o755))
		for _, device := range devices {
			must(t, os.Symlink(filepath.Join(sys, device), filepath.Join(sys, dir, filepath.Base(device))))
		}
	}
	stack := func(name, uuid string, lower ...string) {
		file(name+"/dm/uuid", uuid+"\n")
		file(name+"/dm/name", name+"\n")
		link(name+"/slaves", lower...)
	}
	file("sda/sda1/partition", "1\n")
	file("loop0/loop/backing_file", "/image\n")
	stack("luks", "CRYPT-LUKS2-0123-data", "sda/sda1")
	stack("luks1", "CRYPT-LUKS1-0123-old", "loop0")
	stack("lvm", "LVM-abc", "luks", "luks1")
	stack("extended", "LVM-def", "luks", "sda")
	stack("integrity", "CRYPT-INTEGRITY-data", "sda")
	stack("headerless", "CRYPT-PLAIN-data", "sda")
	link("md0/slaves", "lvm", "luks")
	file("md0/md0p1/partition", "1\n")
	link("md1/slaves", "luks", "loop0")
	stack("begun", "CRYPT-LUKS2-1-begun", "sda")
	stack("opal", "CRYPT-LUKS2-OPAL-2-opal", "sda")
	stack("253:1", "CRYPT-SUBDEV-3-overlay", "sda")
	stack("rekeying", "CRYPT-LUKS2-3-rekeying", "253:1")
	link("dev/block", "253:1")
	k := kernel{sys, sys + "/proc", func() dmTables {
		return parseTables("luks: 0 8 crypt\nbegun: 0 8 crypt aes\nbegun: 8 8 linear 8:0 8\nopal: 0 8 linear 8:0\nrekeying: 0 8 linear 253:1\n253:1: 0 8 crypt\n")
	}}
	for device, want := range map[string]dfs.Encryption{
		"begun": "plain", "opal": "luks", "rekeying": "luks", "luks1": "luks",
		"sda": "plain", "sda/sda1": "plain", "luks": "luks", "lvm": "luks", "extended": "plain", "integrity": "plain", "md0/md0p1": "luks",
		"headerless": "unknown", "loop0": "unknown", "md1": "unknown", "absent": "unknown",
	} {
		if got := k.encryptionOf(filepath.Join(sys, device)); got != want {
			t.Errorf("%s is %s, want %s", device, got, want)
		}
	}

	btrfs := cli.Mount{Type: "btrfs", Source: filepath.Join(sys, "luks"), Device: unix.Mkdev(0, 40)}
	link("fs/btrfs/0123/devices", "luks", "luks1")
	if got := k.encryptionOfMount(btrfs); got != "luks" {
		t.Errorf("Btrfs on two LUKS volumes is %s", got)
	}
	link("fs/btrfs/0123/devices", "sda")
	if got := k.encryptionOfMount(btrfs); got != "plain" {
		t.Errorf("Btrfs with a plain disk is %s", got)
	}

	// As in a container, no device file exists.
	stack("dm-7", "CRYPT-LUKS2-4-log", "sda")
	file("dm-7/dm/name", "a log\n")
	link("class/block", "dm-7", "sda")
	must(t, os.Symlink(sys+"/luks", sys+"/dev/block/253:0"))
	for options, want := range map[string]dfs.Encryption{
		"rw": "luks", `logdev=/dev/mapper/a\040log`: "luks", "rw,rtdev=/absent/sda": "plain", "logdev=/absent/sdb": "unknown",
	} {
		if got := k.encryptionOfMount(cli.Mount{Type: "xfs", Device: unix.Mkdev(253, 0), SuperOptions: options}); got != want {
			t.Errorf("XFS with %s is %s, want %s", options, got, want)
		}
	}
	file("fs/ext4/luks/journal_task", "0\n")
	for _, step := range []struct {
		journal string
		want    dfs.Encryption
	}{{"luks1-8", "luks"}, {"dm-7", "luks"}, {"sda", "unknown"}, {"luks-8", "luks"}} {
		file("proc/fs/jbd2/"+step.journal+"/info", "")
		if got := k.encryptionOfMount(cli.Mount{Type: "ext4", Device: unix.Mkdev(253, 0)}); got != step.want {
			t.Errorf("once the journal %s exists, ext4 is %s, want %s", step.journal, got, step.want)
		}
	}
}

// A disk that is mounted later must not inherit the declaration of the system's disk.
func TestDeclarationEndsAtAMount(t *testing.T) {
	for declared, want := range map[string]dfs.Encryption{"/proc/absent": "declared", "/proc/": "declared", "/proc/abs": "unknown", "/": "unknown"} {
		if got := Inspect("/proc/absent/dfs", []string{declared}).Encryption; got != want {
			t.Errorf("with %s declared, the directory is %s, want %s", declared, got, want)
		}
	}
}
