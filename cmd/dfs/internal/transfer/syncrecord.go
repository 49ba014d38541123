package transfer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/fusefs"
)

// A destination that mirrors a snapshot says so in an extended attribute of its root. A run
// withdraws the snapshot from that record before it changes anything, and names the new one only
// when everything is on stable storage. The record is therefore true after any interruption.

const recordXattr = "user.dfs.sync"

// record describes what a destination is a copy of. The zero value means that it has no record.
type record struct {
	// Source identifies a directory and its cluster. The destination has nothing else, except what
	// is excluded, so a later run may delete what that directory no longer has.
	Source string `json:"source"`
	// Snapshot identifies the snapshot that the destination equals. It is empty if that is not
	// known.
	Snapshot string `json:"snapshot,omitempty"`
	Options  string `json:"options,omitempty"` // a digest of the options that decide what is copied
}

// recordFor returns the record of a complete copy of a snapshot. It includes times, because another
// cluster, or a restored master, uses the same numbers for other things.
func (s *syncJob) recordFor(of client.Snapshot) record {
	options := sha256.Sum256(fmt.Appendf(nil, "%t %q", s.keep.owner, slices.Sorted(slices.Values(s.sh.Opts.All("exclude")))))
	return record{
		Source:   fmt.Sprintf("%d-%d", s.sh.FS.LiveInode(of.Info.Attr.Inode), of.Info.Attr.Btime.UnixNano()),
		Snapshot: fmt.Sprintf("%d-%d", of.ID, of.Time.UnixNano()),
		Options:  fmt.Sprintf("%x", options[:8]),
	}
}

// readRecord returns the record of dst. A damaged one counts as none.
func readRecord(ctx context.Context, dst destEntry) (r record, err error) {
	if !isDir(dst) {
		return r, nil
	}
	dir, err := dst.openDir()
	if err != nil {
		return r, cli.WithPath(dst.Shown(), err)
	}
	defer dir.close()
	found, err := dir.self().xattrs(ctx, func(name string) bool { return name == recordXattr })
	if json.Unmarshal([]byte(found[recordXattr]), &r) != nil {
		r = record{}
	}
	return r, cli.WithPath(dst.Shown(), err)
}

// writeRecord replaces or removes the record of dst, on stable storage.
func (s *syncJob) writeRecord(ctx context.Context, dst destEntry, r record) error {
	if r == s.recorded {
		return nil
	}
	if err := setRecord(ctx, dst, r); err != nil {
		return xattrError(dst, "write", recordXattr, err)
	}
	s.recorded = r
	return flushDestination(dst)
}

func setRecord(ctx context.Context, dst destEntry, r record) error {
	dst, err := dst.refreshed(ctx)
	if err != nil || !isDir(dst) {
		return cmp.Or(err, client.ErrNotDir)
	}
	dir, err := dst.openDir()
	if err != nil {
		return err
	}
	defer dir.close()
	root := dir.self()
	unlocked := makeWritable(ctx, root) // user attributes need write permission
	if r == (record{}) {
		err = root.removeXattr(ctx, recordXattr)
	} else {
		value, _ := json.Marshal(r) // strings cannot fail
		err = root.setXattr(ctx, recordXattr, value)
	}
	if unlocked {
		err = cmp.Or(err, root.chmod(ctx, root.Info().mode))
	}
	return err
}

// flushDestination puts a local destination on stable storage, even if it is a mount of a cluster.
// Changes in the cluster itself are durable when they return.
func flushDestination(dst destEntry) error {
	if _, local := dst.(localDest); !local {
		return nil
	}
	if err := fusefs.Flush(dst.Shown()); err != nil && !errors.Is(err, client.ErrUnsupported) {
		return cli.WithPath(dst.Shown(), err)
	}
	return syncLocalDestination(dst.Shown())
}

// openRecord withdraws what this run may make untrue from the record of dst.
func (s *syncJob) openRecord(ctx context.Context, dst destEntry) error {
	switch {
	case s.plan:
		return nil
	case s.recorded.Source == s.goal.Source:
		return s.writeRecord(ctx, dst, record{Source: s.goal.Source})
	}
	return s.writeRecord(ctx, dst, record{})
}

// closeRecord records what a run without failures has achieved.
func (s *syncJob) closeRecord(ctx context.Context, dst destEntry) error {
	reached := s.goal
	switch {
	case s.plan || reached == record{}:
		return nil
	case s.totals.extra.Load() && s.incremental:
		return cli.Failuref(dst.Shown(), "has files that the snapshot lacks, and is not known as a copy of its directory; run the command once with --delete to remove them")
	case s.totals.extra.Load():
		return s.writeRecord(ctx, dst, record{})
	case s.totals.assumed.Load() && !s.trusted:
		reached = record{Source: reached.Source}
	}
	if err := flushDestination(dst); err != nil {
		return err
	}
	if err := s.writeRecord(ctx, dst, reached); err != nil && s.incremental {
		s.sh.Notify("%s: %s; the next run will compare all files", s.sh.As, err.Error())
	}
	return nil
}
