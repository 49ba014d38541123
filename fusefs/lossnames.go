package fusefs

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"

	"bazil.org/fuse"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
)

// This file finds the names of files with lost writes. The mount knows only their inodes, so it
// searches directories. That costs nothing while there is no loss.

// lossesName is an attribute of every file and directory. Its value lists the caller's files with
// lost writes, as many as fit, and the mount then forgets those. Each item is an inode number, a
// space, the relative path if it is known, and a NUL.
const lossesName = "system.dfs.losses"

// A search ends after searchNames names. Each request for a listing counts as listingCost more.
const (
	searchNames = 100_000
	listingCost = 50
)

// findLosses returns the paths, relative to top, of the files with these losses. The path is ""
// unless the file is top or lies below it. complete is false if it may have missed some.
func (s *Server) findLosses(ctx context.Context, who client.Caller, top *Attr, lost []loss) (paths map[dfs.InodeID]string, complete bool) {
	paths, complete = map[dfs.InodeID]string{}, true
	for _, l := range lost {
		paths[l.inode] = ""
	}
	budget, missing := searchNames, len(paths)
	var search func(dir dfs.InodeID, path string)
	search = func(dir dfs.InodeID, path string) {
		s.backend.Refers(dir, true) // A limited login needs the directory's permit.
		defer s.backend.Refers(dir, false)
		for after, end := []byte(nil), false; !end && missing > 0; {
			page, err := s.backend.ReadDir(ctx, who, dir, after, pageEntries)
			budget -= listingCost + len(page.Entries)
			complete, end = complete && err == nil, err != nil || page.End || len(page.Entries) == 0 || budget < 0
			for _, e := range page.Entries {
				after = e.Name
				if known, ok := paths[e.Inode]; ok && known == "" {
					missing--
					paths[e.Inode] = filepath.Join(path, string(e.Name))
				} else if e.Mode&syscall.S_IFMT == syscall.S_IFDIR && budget >= 0 && missing > 0 {
					_, _ = s.backend.LookupName(ctx, who, dir, e.Name) // It fetches that permit. The listing reports any error.
					search(e.Inode, filepath.Join(path, string(e.Name)))
				}
			}
		}
	}
	if _, ok := paths[top.Inode]; ok {
		paths[top.Inode] = "."
	} else if top.Mode&syscall.S_IFMT == syscall.S_IFDIR {
		search(top.Inode, "")
	}
	return paths, complete && budget >= 0
}

// nameLosses answers GETXATTR for lossesName.
func (s *Server) nameLosses(ctx context.Context, r *fuse.GetxattrRequest) error {
	who := s.caller(&r.Header)
	lost := s.losses.concerning(who.UID)
	if s.opts.idmapped && !s.processes.IsRoot(r.Pid) {
		// Here who is root for every user, and the kernel has checked only the path to this node.
		lost = s.losses.of(s.inodeOf(r.Node))
	}
	if len(lost) == 0 {
		return s.sendXattr(&r.Header, r.Size, nil)
	}
	top, _ := s.backend.GetAttr(ctx, s.inodeOf(r.Node)) // After an error, the files have no paths.
	paths, _ := s.findLosses(ctx, who, &top, lost)
	if err := ctx.Err(); err != nil {
		return err
	}
	var list []byte
	for inode := range paths {
		if item := fmt.Sprintf("%d %.4096s\x00", inode, paths[inode]); len(list)+len(item) <= int(r.Size) {
			list = append(list, item...)
		} else {
			delete(paths, inode)
		}
	}
	// The reply comes first, so that a crash hides nothing. The caller's next request waits for mu.
	s.losses.mu.Lock()
	defer s.losses.mu.Unlock()
	err := s.sendXattr(&r.Header, r.Size, list)
	for inode := range paths {
		s.losses.forgetLocked(inode, func(l loss) bool { return l.concerns(who.UID) })
	}
	return err
}

// TakeLostFiles returns the files whose writes have died with a worker of the mount that contains
// path, or that Flush has found to be lost in a power failure: those that this user has written, or
// all for root. The mount stops reporting them, so the caller must show them, even with an error. A
// file that is not found below path is "inode N".
func TakeLostFiles(path string) (names []string, _ error) {
	for buf := make([]byte, 64*dfs.KiB); ; {
		n, err := unix.Getxattr(path, lossesName, buf)
		if n == 0 || wire.UnknownAttribute(err) {
			return names, nil
		} else if err != nil {
			return names, err
		}
		for item := range strings.SplitSeq(string(buf[:n-1]), "\x00") {
			if inode, below, _ := strings.Cut(item, " "); below == "" {
				names = append(names, "inode "+inode)
			} else {
				names = append(names, filepath.Join(path, below))
			}
		}
	}
}
