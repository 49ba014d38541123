package deletecheck

import (
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
)

// fileSystem identifies a cluster or a local file system. An inode has the same one in the shell
// and on every mount.
type fileSystem struct {
	isCluster bool
	cluster   client.ClusterID // 0 for the command's own cluster
	device    uint64           // of a local file system, or of a mount whose cluster is unknown
}

func ownCluster() fileSystem { return fileSystem{isCluster: true} }

func (f fileSystem) unidentified() bool { return f.isCluster && f.device != 0 }

// ID identifies an inode. The zero value is that of no inode.
type ID struct {
	system fileSystem
	inode  uint64
}

// ClusterInode returns the ID of an inode of the command's cluster.
func ClusterInode(inode client.InodeID) ID { return ID{ownCluster(), uint64(inode)} }

// InodeID returns the ID of an inode of g's cluster.
func (g *Guard) InodeID(inode client.InodeID) ID { return ID{g.system, uint64(inode)} }

// Inode returns the inode's number in the command's cluster, or 0 if it is elsewhere.
func (id ID) Inode() uint64 {
	if id.system != ownCluster() {
		return 0
	}
	return id.inode
}

// SharesFileSystem reports whether two inodes belong to the same file system.
func (id ID) SharesFileSystem(other ID) bool { return id.system == other.system }

// LocalID returns the ID of a local file, which may be on a mount of a cluster.
func (g *Guard) LocalID(info fs.FileInfo) ID {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return ID{}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	system, known := g.devices[st.Dev]
	if !known {
		system = g.identify(st.Dev)
		g.devices[st.Dev] = system
	}
	return ID{system, st.Ino}
}

// identify asks the mount of a device for its cluster.
func (g *Guard) identify(device uint64) fileSystem {
	system := fileSystem{device: device}
	table, _ := cli.MountTable() // Local does not trust a lineage without it
	for _, m := range table {
		if m.Device != device || !m.IsCluster() {
			continue
		}
		system.isCluster = true
		var st syscall.Stat_t
		if syscall.Stat(m.Dir, &st) != nil || st.Dev != device { // another mount covers it
			continue
		}
		switch cluster, known := g.sh.ClusterOf(m); {
		case known && cluster == g.sh.FS.ClusterID():
			return ownCluster()
		case known:
			return fileSystem{isCluster: true, cluster: cluster}
		}
	}
	return system
}

// MountID identifies the mount through which a directory was opened. Unlike the device number, it
// reveals a bind mount. The zero value means that the mount is unknown.
type MountID string

// ClusterMount is the MountID of every directory that the shell reaches in the cluster.
const ClusterMount MountID = "cluster"

// MountOf returns the mount of an open local directory. statx(2) has it only since Linux 5.8.
func MountOf(dir *os.File) MountID {
	text, _ := os.ReadFile("/proc/self/fdinfo/" + strconv.Itoa(int(dir.Fd()))) // on error it is unknown
	for line := range strings.Lines(string(text)) {
		if id, ok := strings.CutPrefix(line, "mnt_id:"); ok {
			return MountID(strings.TrimSpace(id))
		}
	}
	return ""
}

// MayDeleteOn reports whether a command whose destination is on the mount root may delete on m.
func (root MountID) MayDeleteOn(m MountID) bool { return m == root && m != "" }
