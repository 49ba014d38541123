package fusefs

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"bazil.org/fuse"
	"github.com/hashicorp/go-hclog"

	"dfs/fusefs/internal/wire"
	"dfs/internal/kernel"
)

// KernelLacks names the features that the mount lacks on this kernel, each with the version of
// Linux that has it.
func (m *Mount) KernelLacks() []string { return slices.Clone(m.lacks) }

// noteLacks records and logs those features. The ones after Linux 6.9 are not worth a warning.
func (m *Mount) noteLacks(flags wire.InitFlags) {
	level := hclog.Info
	if flags&wire.InitHasResend == 0 {
		level = hclog.Warn
	}
	if m.lacks = kernelLacks(kernel.Running(), flags); len(m.lacks) > 0 {
		m.server.log.Log(level, "this kernel lacks features", "features", strings.Join(m.lacks, "; "))
	}
}

// kernelLacks trusts a flag more than the version, because distributions port features back. A
// feature for which not every mount negotiates a flag takes that of a later one.
func kernelLacks(running kernel.Version, flags wire.InitFlags) (lacks []string) {
	for _, f := range []struct {
		name, since string
		flag        wire.InitFlags
	}{
		{"requests above 128 KiB", "4.20", wire.InitMaxPages},
		{"max_inodes", "5.2", wire.InitSetxattrExt},
		{"O_TMPFILE", "6.1", wire.InitDirectMmap},
		{"whole appends with O_RDWR, except by -o whole_appends", "6.6", wire.InitDirectMmap},
		{"birth times", "6.6", wire.InitDirectMmap},
		{"recovery from a crash of the mount", "6.9", wire.InitHasResend},
		{"-o idmap", "6.12", wire.InitAllowIDMap},
		{"max_inodes without root", "6.18", wire.InitHasSyncFS},
		{"sync and syncfs, for which 'dfs flush' stands in", "7.4", wire.InitHasSyncFS},
	} {
		if flags&f.flag == 0 && running < kernel.Parse(f.since) {
			lacks = append(lacks, fmt.Sprintf("%s (Linux %s)", f.name, f.since))
		}
	}
	return lacks
}

// appendEnd is where a handle's last cached append has ended, as the kernel sees it and in the
// file.
type appendEnd struct{ inKernel, inFile int64 }

// noteCachedAppend warns if another client has appended between two WRITEs that meet at the end of
// a page. The kernel splits a cached write there, and does not say whether it has.
func (s *Server) noteCachedAppend(h *fileHandle, r *fuse.WriteRequest, at int64) {
	last := h.appendEnd.Swap(&appendEnd{spanOf(r).To, at + int64(len(r.Data))})
	if last == nil || last.inKernel != r.Offset || last.inFile == at || r.Offset%int64(os.Getpagesize()) != 0 {
		return
	}
	remedy := "pass O_APPEND to open, and not to fcntl"
	if h.mapping && !s.opts.wholeAppends {
		remedy = "mount with -o whole_appends, or use Linux 6.6 or later"
	}
	s.tearHint.Do(func() {
		s.log.Warn("another client's append has probably torn one of this mount; "+remedy, "inode", h.inode, "offset", last.inFile, "pid", r.Pid)
	})
}
