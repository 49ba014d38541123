package fusefs

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"bazil.org/fuse"
	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"dfs/client"
	"dfs/fusefs/internal/wire"
	"dfs/internal/dfs"
	"dfs/internal/dfserr"
	"dfs/internal/mountguard"
	"dfs/internal/statefile"
	"dfs/internal/statefile/saved"
)

// DescribeState lets a worker without a kernel continue from a state file, and returns what it then
// knows, one fact per line. The client is new, and of another cluster. names are those of the
// directory that was being listed.
func DescribeState(t *testing.T, state *statefile.File, c *client.Client, export bool, names []string) string {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	jobs, err := os.Open(os.DevNull)
	must(err)
	v, negotiated := inheritSavedState(&mountguard.Worker{Role: mountguard.Standby, State: state, Jobs: jobs})
	must(v.checkRecoverable())
	null, err := unix.Open(os.DevNull, unix.O_RDWR|unix.O_CLOEXEC, 0)
	must(err)
	conn, err := connectionOn(null, negotiated)
	must(err)
	s := newServer(conn, "/mnt", Options{Logger: hclog.NewNullLogger(), Export: export, MaxInodes: DefaultMaxInodes, Worker: v.worker}, v)
	t.Cleanup(func() { conn.conn.Close(); conn.dev.Close() })

	d := &description{s: s, state: state}
	d.add("connection: minor %d, flags %#x, device %d, resends %v, mounted at %d", negotiated.Minor, uint64(negotiated.Flags),
		v.header.Get(headerDevice), v.resends, v.mountedAt.UnixNano())
	d.add("paused %v after %d restarts and %d recoveries", v.orderly, v.header.Get(headerRestarts), v.header.Get(headerRecoveries))
	for id, r := range v.begun {
		d.add("request %d has begun, and has outlived %d workers", id, r.Get(0))
	}
	d.clientTables()
	inodes := slices.Clone(v.inodes)
	must((&Mount{server: s}).Resume(t.Context(), c, dfs.RootInode))
	d.handles(t)
	d.listings(t, names)
	d.standIns()
	for _, inode := range inodes {
		d.inode(t, c, inode, inodes)
	}
	slices.Sort(d.lines)
	return strings.Join(d.lines, "\n") + "\n"
}

type description struct {
	s     *Server
	state *statefile.File
	lines []string
}

func (d *description) add(format string, args ...any) {
	d.lines = append(d.lines, fmt.Sprintf(format, args...))
}

// clientTables describes the records that a client shows only to its own cluster. It removes the
// sessions, whose numbers mean something else in this one, so the locks count as lost.
func (d *description) clientTables() {
	sessions := d.state.Table(statefile.Sessions)
	for _, r := range sessions.Records() {
		d.add("session %d has the origin %d", r.Key(), r.Get(0))
		sessions.Remove(r)
	}
	for _, r := range d.state.Table(statefile.Permits).Records() {
		d.add("inode %d has the permit %#x", r.Key(), r.Get(0))
	}
	for _, r := range d.state.Table(statefile.Slots).Records() {
		d.add("slot %d is of snapshot %d, entered through %d", r.Key(), r.Get(0), r.Get(1))
	}
	for _, r := range d.state.Table(statefile.LostFiles).Records() {
		d.add("closed file %d is lost: %v", r.Key(), dfserr.Errno(saved.Error(r.Get(0), 0)))
	}
	var inodes []uint64
	for _, r := range d.state.Table(statefile.ClientHandles).Records() {
		inodes = append(inodes, r.Get(0))
	}
	d.add("the client has handles of %v", slices.Sorted(slices.Values(inodes)))
}

func (d *description) handles(t *testing.T) {
	for id, h := range d.s.files {
		failure, nothing := "none", func(context.Context) error { return nil }
		if err := cmp.Or(h.file.Flush(t.Context()), h.file.UnderLocks(t.Context(), nothing)); err != nil {
			failure = fmt.Sprint(dfserr.Sentinel(err))
		}
		d.add("handle %d: inode %d, writes %v, mapping %v, direct %v, flocked %v, failure: %s", id, h.inode, h.writes, h.mapping, h.directIO, h.flocked.Load(), failure)
	}
	for inode, owners := range d.s.owners.of {
		for owner, handles := range owners {
			d.add("owner %#x may have locked inode %d through %v", uint64(owner), inode, slices.Sorted(maps.Keys(handles)))
		}
	}
}

// listings continues each listing after its third name. The first name has been removed since, so
// a cookie that was taken for a position would skip one.
func (d *description) listings(t *testing.T, names []string) {
	next := func(c dirCursor, dir dfs.InodeID, cookie int64) string {
		reply := dirReply{dir: dir, data: make([]byte, 0, wire.DirentSize([]byte(names[0])))}
		if err := c.read(t.Context(), listerOf(&listBackend{names: names[1:]}, client.Caller{}, dir), cookie, &reply); len(reply.data) == 0 {
			return fmt.Sprint("nothing: ", err)
		}
		const direntHeader = 24
		return string(reply.data[direntHeader:][:len(names[0])])
	}
	for id, h := range d.s.dirs.handles {
		if h == nil {
			d.add("directory handle %d has no cursor", id)
		} else {
			d.add("directory handle %d continues with %s", id, next(h, 0, dots+3))
		}
	}
	if shared := d.s.dirs.shared; shared != nil {
		for _, key := range slices.SortedFunc(maps.Keys(shared.pages), func(a, b sharedKey) int { return cmp.Compare(a.base, b.base) }) {
			d.add("cookie %d of directory %d continues with %s", key.base+3, key.dir, next(shared, key.dir, key.base+3))
		}
	}
}

func (d *description) standIns() {
	for node := fuse.NodeID(1 << 63); node < 1<<63+10; node++ {
		dir, known := d.s.dentries.StandsFor(node)
		lookups := 0
		for ok := known; ok; _, ok = d.s.dentries.StandsFor(node) {
			d.s.forgetNode(node, 1)
			lookups++
		}
		if known {
			d.add("node %#x stands for directory %d, with %d lookups", uint64(node), dir, lookups)
		}
	}
}

// inode describes an inode, and forgets it.
func (d *description) inode(t *testing.T, c *client.Client, inode dfs.InodeID, all []dfs.InodeID) {
	if a, ok := d.s.attrs.RemovedAttr(inode); ok {
		d.add("inode %d is removed: mode %#o, owner %d:%d, length %d, times %d %d %d %d", inode, a.Mode, a.UID, a.GID, a.Length, a.AtimeNS, a.MtimeNS, a.CtimeNS, a.BtimeNS)
	}
	under := func(parent dfs.InodeID) bool {
		return !d.s.dentries.Elsewhere(&fuse.LookupRequest{Header: fuse.Header{Node: fuse.NodeID(parent)}}, &wire.Attr{Inode: inode, Mode: unix.S_IFDIR})
	}
	parents := append([]dfs.InodeID{dfs.RootInode}, all...)
	if i := slices.IndexFunc(parents, under); i >= 0 && !under(0) {
		d.add("inode %d is a directory in %d", inode, parents[i])
	}
	if client.InSnapshot(inode) {
		d.add("inode %d is inode %d in a snapshot", inode, c.Inodes().LiveInode(inode))
	} else if err := c.Inodes().SyncDir(t.Context(), inode); err != nil {
		d.add("inode %d has lost changes: %v", inode, dfserr.Errno(err))
	}
	lookups := 0
	for ; d.s.attrs.Referenced(inode); lookups++ {
		d.s.attrs.Unref(inode, 1)
	}
	d.add("inode %d has %d lookups", inode, lookups)
}
