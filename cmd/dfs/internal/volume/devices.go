package volume

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfs"
)

// This file finds the block devices below a file system, and whether LUKS encrypts them.

// kernel is where Linux describes its block devices.
type kernel struct {
	sys, proc string // the mount points of sysfs and procfs
	tables    func() dmTables
}

func thisKernel() kernel { return kernel{"/sys", "/proc", sync.OnceValue(loadTables)} }

// encryptionOfMount returns the weakest encryption among the devices to which a mount writes.
func (k kernel) encryptionOfMount(m cli.Mount) dfs.Encryption {
	devices := k.devicesOf(m)
	found := k.encryptionOfAll(devices)
	if found != dfs.EncryptionLUKS {
		return found
	}
	// The journal gets file names, and with data=journal also contents.
	if journals := k.externalJournals(devices[0]); len(journals) > 0 && k.encryptionOfAll(journals) != dfs.EncryptionLUKS {
		return dfs.EncryptionUnknown
	}
	return found
}

// devicesOf returns the directories in sysfs of a mount's block devices, or nil if they are
// unknown.
func (k kernel) devicesOf(m cli.Mount) []string {
	if m.Type == "btrfs" {
		// Btrfs has a number of its own, and names only one of its devices as the source.
		source, err := filepath.EvalSymlinks(m.Source)
		if err != nil {
			return nil
		}
		member, _ := filepath.Glob(k.sys + "/fs/btrfs/*/devices/" + filepath.Base(source))
		if len(member) != 1 {
			return nil
		}
		all, _ := filepath.Glob(filepath.Dir(member[0]) + "/*")
		return all
	}
	devices := []string{fmt.Sprintf("%s/dev/block/%d:%d", k.sys, unix.Major(m.Device), unix.Minor(m.Device))}
	for option := range strings.SplitSeq(m.SuperOptions, ",") {
		if name, path, _ := strings.Cut(option, "="); m.Type == "xfs" && (name == "rtdev" || name == "logdev") {
			devices = append(devices, k.deviceAt(cli.UnescapeMountField(path)))
		}
	}
	return devices
}

// deviceAt returns the directory in sysfs of a device file. A container may lack that file, so the
// name decides then. The directory does not exist if the device is unknown.
func (k kernel) deviceAt(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	if name, ok := strings.CutPrefix(path, "/dev/mapper/"); ok {
		mapped, _ := filepath.Glob(k.sys + "/class/block/dm-*")
		if i := slices.IndexFunc(mapped, func(device string) bool { return attribute(device, "dm/name") == name }); i >= 0 {
			return mapped[i]
		}
	}
	return k.sys + "/class/block/" + filepath.Base(path)
}

// externalJournals returns the devices that may hold the journal of an ext4 file system, or nil if
// it has none on another device. The kernel names an internal journal DEVICE-INODE, and an external
// one after its own device, without saying to which file system that belongs.
func (k kernel) externalJournals(device string) (candidates []string) {
	device, _ = filepath.EvalSymlinks(device) // The caller has seen it.
	name := filepath.Base(device)
	if task := attribute(k.sys+"/fs/ext4/"+name, "journal_task"); task == "" || task == "<none>" {
		return nil
	}
	journals, _ := os.ReadDir(k.proc + "/fs/jbd2") // A sandbox may hide them.
	for _, journal := range journals {
		if strings.HasPrefix(journal.Name(), name+"-") {
			return nil
		}
		if other := k.sys + "/class/block/" + journal.Name(); exists(other) {
			candidates = append(candidates, other)
		}
	}
	return candidates
}

// encryptionOfAll returns the weakest encryption among some block devices.
func (k kernel) encryptionOfAll(devices []string) dfs.Encryption {
	var found []dfs.Encryption
	for _, device := range devices {
		found = append(found, k.encryptionOf(device))
	}
	switch {
	case slices.Contains(found, dfs.EncryptionPlain):
		return dfs.EncryptionPlain
	case len(found) == 0 || slices.Contains(found, dfs.EncryptionUnknown):
		return dfs.EncryptionUnknown
	}
	return dfs.EncryptionLUKS
}

// encryptionOf follows a block device down through partitions, LVM and RAID. It needs no
// privileges.
func (k kernel) encryptionOf(device string) dfs.Encryption {
	device, err := filepath.EvalSymlinks(device)
	if err != nil {
		return dfs.EncryptionUnknown
	}
	uuid := attribute(device, "dm/uuid") // Only the device mapper has it.
	lower, _ := filepath.Glob(device + "/slaves/*")
	switch {
	case strings.HasPrefix(uuid, "CRYPT-LUKS2-OPAL-"): // The drive encrypts, so the table may be linear.
		return dfs.EncryptionLUKS
	case strings.HasPrefix(uuid, "CRYPT-LUKS") && !k.isUnfinished(device):
		return dfs.EncryptionLUKS
	case strings.HasPrefix(uuid, "CRYPT-PLAIN"), exists(device + "/loop"): // The cipher, or the disk of the backing file, is not visible.
		return dfs.EncryptionUnknown
	case exists(device + "/partition"):
		return k.encryptionOf(filepath.Dir(device))
	case len(lower) > 0:
		return k.encryptionOfAll(lower)
	}
	return dfs.EncryptionPlain
}

// isUnfinished reports whether a LUKS volume is known to pass plain text on. Its UUID is the same
// while cryptsetup encrypts or decrypts it in place.
func (k kernel) isUnfinished(device string) bool {
	return len(k.tables()[attribute(device, "dm/name")]) > 0 && !k.encrypts(device)
}

// encrypts reports whether the table of a device sends all writes through dm-crypt. During a change
// of its key, a volume maps them to helper devices that do so.
func (k kernel) encrypts(device string) bool {
	table := k.tables()[attribute(device, "dm/name")]
	return len(table) > 0 && !slices.ContainsFunc(table, func(s segment) bool {
		if s.target == "linear" {
			return !k.encrypts(k.sys + "/dev/block/" + s.lower)
		}
		return s.target != "crypt" && s.target != "zero" && s.target != "error"
	})
}

// attribute returns a value in sysfs, or "" if it does not exist.
func attribute(dir, name string) string {
	text, _ := os.ReadFile(filepath.Join(dir, name))
	return strings.TrimSpace(string(text))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
