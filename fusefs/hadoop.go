package fusefs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"time"

	"bazil.org/fuse"

	"dfs/client"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// This file serves the Hadoop adapter (docs/design/hadoop.md). Java reads only extended attributes
// in the user namespace, and has neither renameat2(2) nor flock(2). Jars of earlier releases rely
// on these names and formats.

// The mount computes these attributes of files and directories. They are not listed.
const (
	layoutName   = "user.dfs.layout"   // the chunk size and the replication factor
	obstacleName = "user.dfs.obstacle" // see obstacle
	summaryName  = "user.dfs.summary"  // see summary
	hostsPrefix  = "user.dfs.hosts."   // followed by the index of a chunk; see hostLines
)

// One value of the hosts describes at most hostsChunks chunks, in at most hostsBytes.
const (
	hostsChunks = 256
	hostsBytes  = 16 * dfs.KiB
)

// flockOffset is the byte whose fcntl(2) lock stands for flock(2). It spells "dfs-lock".
const flockOffset = 0x6466732d6c6f636b

// A marked name carries an argument that Java cannot pass. The real name follows after dfs.NameMax
// bytes, so no file can have a marked name.
const (
	markPrefix    = ".dfs-"
	noReplaceMark = markPrefix + "noreplace-" // of a rename's target: RENAME_NOREPLACE
	noLinkMark    = markPrefix + "nolink-"    // of a name to look up: it must not be a symbolic link
	modeMark      = markPrefix + "mode-"      // of a new inode; "MODE-UMASK-" follows, in octal
)

// unmark returns the real name, and whether it had the given mark.
func unmark(name, mark string) (_ string, marked bool) {
	if len(name) > dfs.NameMax && strings.HasPrefix(name, mark) {
		return name[dfs.NameMax:], true
	}
	return name, false
}

// unmarkNode applies a name's modeMark to a new inode. A name that stays marked is too long.
func unmarkNode(dir fuse.NodeID, name string, node client.NewNode) (string, client.NewNode) {
	plain, marked := unmark(name, modeMark)
	if !marked || dir == fuse.RootID && plain == virtualName {
		return name, node
	}
	var mode, umask uint32
	if _, err := fmt.Sscanf(name, modeMark+"%o-%o-", &mode, &umask); err != nil || mode > 0o1777 {
		return name, node
	}
	node.Masked = mode & umask & 0o777
	node.Mode = node.Mode&syscall.S_IFMT | mode&^node.Masked
	return plain, node
}

// lookupMarked is LookupName for a name that may have a mark. Only a noLinkMark finds anything.
func (s *Server) lookupMarked(ctx context.Context, r *fuse.LookupRequest) (Attr, error) {
	name, noLink := unmark(r.Name, noLinkMark)
	if _, marked := unmark(name, markPrefix); marked || name == "." || name == ".." || r.Node == fuse.RootID && name == virtualName {
		return Attr{}, dfserr.ErrNotExist
	}
	a, err := s.backend.LookupName(ctx, s.caller(&r.Header), s.inodeOf(r.Node), []byte(name))
	if err == nil && noLink && a.Mode&syscall.S_IFMT == syscall.S_IFLNK {
		return Attr{}, dfserr.Errorf(dfserr.ErrLoop, "%q is a symbolic link", name)
	}
	return a, err
}

// selfLink answers the LOOKUP of the unlisted link to "." in each directory; ok is false for other
// names. The link has the anchor's name, padded to a length that local file systems refuse, so a
// path through it works only on this mount. If an inode number follows the anchor's name, the link
// exists only in the directory that stat(2) shows with that number.
func (s *Server) selfLink(r *fuse.LookupRequest) (ok bool, err error) {
	if len(r.Name) != dfs.NameMax+1 {
		return false, nil
	}
	anchor, wanted, _ := strings.Cut(strings.TrimRight(r.Name, " "), " ")
	if anchor != s.anchorName() {
		return false, nil
	}
	dir := Attr{Inode: s.inodeOf(r.Node), Mode: syscall.S_IFDIR}
	s.present(&dir)
	if wanted != "" && wanted != strconv.FormatUint(uint64(cmp.Or(dir.ShownInode, dir.Inode)), 10) {
		return true, dfserr.Errorf(dfserr.ErrNotExist, "the path no longer leads to inode %s", wanted)
	}
	s.sendVirtualEntry(r, virtualSelfLink)
	return true, nil
}

// isStreamLock reports whether a request is for the lock that a Hadoop stream holds.
func isStreamLock(r *fuse.LockRequest) bool {
	return r.Lock.Start == flockOffset && r.Lock.End == flockOffset
}

// checkStream fails for a Hadoop stream whose file has no name. As in HDFS, its writer must learn
// that the file was overwritten or deleted.
func (s *Server) checkStream(ctx context.Context, h *fileHandle) error {
	if !h.stream.Load() {
		return nil
	}
	a, err := s.backend.GetAttr(ctx, h.inode)
	if err == nil && a.Nlink == 0 {
		return dfserr.Errorf(dfserr.ErrNotExist, "inode %d was removed while a Hadoop stream was writing it", h.inode)
	}
	return err
}

// anchorName returns the name of an unlisted directory in /.dfs that no other mount has. A path
// that passes through it stops working when the mount ends, but survives a restart.
func (s *Server) anchorName() string {
	return fmt.Sprintf("%s-%d", s.identity(), s.saved.mountedAt.UnixNano())
}

// identity names what is mounted: the cluster, and the directory unless that is the root.
func (s *Server) identity() string {
	cluster := s.backend.ClusterID()
	if s.root == dfs.RootInode {
		return cluster.String()
	}
	return fmt.Sprintf("%s-%d", cluster, s.root)
}

// mountXattr returns an attribute of the virtual directories, which describes the whole mount.
func (s *Server) mountXattr(ctx context.Context, name string) ([]byte, error) {
	switch name {
	case "user.dfs.mount": // the anchor, and then the authorities of URLs that mean this mount
		names := []string{s.anchorName(), s.identity()}
		if s.root == dfs.RootInode {
			for _, addr := range s.backend.Masters() {
				names = append(names, addr, strings.TrimSuffix(addr, ":7400")) // a URL may omit the default port
			}
		}
		return []byte(strings.Join(names, " ")), nil
	case "user.dfs.commit": // This takes no real directory's error away from its fsync.
		if err := s.backend.SyncDir(ctx, virtualDir); err != nil {
			return nil, err
		}
		fallthrough
	case "user.dfs.lost":
		return fmt.Append(nil, s.backend.LastLoss()), nil
	case "user.dfs.trash-minutes": // rounded up, because 0 turns the trash off
		interval, err := s.backend.TrashInterval(ctx)
		return fmt.Append(nil, int64((interval+time.Minute-1)/time.Minute)), err
	}
	return nil, dfserr.ErrNoAttr
}

func isComputedXattr(name string) bool {
	return name == layoutName || name == obstacleName || name == summaryName || strings.HasPrefix(name, hostsPrefix)
}

// GetXattr adds the computed attributes, for which the kernel has checked the read permission.
func (s *sdk) GetXattr(ctx context.Context, who client.Caller, inode dfs.InodeID, name string) ([]byte, error) {
	if !isComputedXattr(name) {
		return s.Inodes.GetXattr(ctx, who, inode, name)
	}
	a, err := s.Inodes.GetAttr(ctx, inode)
	switch {
	case err != nil:
		return nil, err
	case name == obstacleName && a.Mode.IsDir():
		return s.obstacle(ctx, who, a)
	case name == summaryName && a.Mode.IsDir():
		return s.summary(ctx, who, a)
	case !a.Mode.IsRegular():
		return nil, dfserr.ErrNoAttr
	case name == layoutName:
		return fmt.Append(nil, a.ChunkSize, a.Replication), nil
	}
	first, err := strconv.ParseInt(strings.TrimPrefix(name, hostsPrefix), 10, 64)
	if err != nil || first < 0 {
		return nil, dfserr.ErrNoAttr
	}
	if first >= a.Chunks {
		return hostLines(nil, 0), nil
	}
	f, _, err := s.OpenFile(ctx, who, inode, true, false)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	chunks, err := f.Locate(ctx, first, hostsChunks)
	return hostLines(chunks, first), err
}

// obstacle says why a recursive delete would stop at a directory or at one of its entries, or
// returns nothing. The kernel knows neither snapshots, nor flags, nor how the login maps users.
func (s *sdk) obstacle(ctx context.Context, who client.Caller, dir client.Attr) ([]byte, error) {
	switch err := s.CheckEmptying(ctx, who, dir); {
	case errors.Is(err, dfserr.ErrNotEmpty):
		return []byte("it has snapshots"), nil
	case errors.Is(err, dfserr.ErrPermission), errors.Is(err, dfserr.ErrNotPermitted):
		return fmt.Appendf(nil, "an entry is protected: %v", err), nil
	default:
		return nil, err
	}
}

// summary returns the totals of a directory's tree, and its own limits.
func (s *sdk) summary(ctx context.Context, who client.Caller, dir client.Attr) ([]byte, error) {
	const pinned = "/dir"
	t, err := s.c.As(who).Summary(client.Below(ctx, pinned, (&client.FileInfo{Attr: dir}).Dir()), pinned)
	return fmt.Append(nil, t.Directories, t.Files, t.Length, t.Space, t.Quota.NameLimit, t.Quota.SpaceLimit), err
}

// hostLines returns a line for each of some chunks from the index first on, without a final
// newline. A line has /RACK/HOST:PORT of each live replica or data fragment, separated by tabs.
func hostLines(chunks []client.ChunkInfo, first int64) []byte {
	places := map[int64][]string{}
	for _, k := range chunks {
		for i, r := range k.Replicas {
			if r.State == client.ReplicaValid && (!k.Coded() || i < k.DataFragments) {
				rack := strings.Join(strings.Fields(strings.TrimPrefix(r.Rack, "/")), " ")
				places[k.Index] = append(places[k.Index], "/"+cmp.Or(rack, "default-rack")+"/"+r.Addr)
			}
		}
	}
	out := []byte(strings.Join(places[first], "\t"))
	for i := first + 1; i < first+hostsChunks; i++ {
		line := "\n" + strings.Join(places[i], "\t")
		if len(out)+len(line) > hostsBytes {
			break
		}
		out = append(out, line...)
	}
	return out
}

// readsUncached reports whether an open has O_RSYNC, which is O_SYNC on a read-only descriptor.
// Java 8 has no O_DIRECT, and later versions demand aligned reads with it.
func readsUncached(flags fuse.OpenFlags) bool {
	return flags.IsReadOnly() && flags&syscall.O_SYNC == syscall.O_SYNC
}
