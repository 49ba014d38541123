package synccmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/transfer"
)

// A destination that mirrors a snapshot says so in an extended attribute of its root. A run
// withdraws the snapshot from that record before it changes anything, and names the new one only
// when everything is on stable storage. The record is therefore true after any interruption.

// record describes what a destination is a copy of. The zero value means that it has no record.
type record struct {
	// Source identifies a directory and its cluster. The destination has nothing else, except what
	// is excluded, so a later run may delete what that directory no longer has.
	Source string `json:"source"`
	// Excluded is a digest of the patterns that were excluded, or empty if there were none.
	Excluded string `json:"excluded,omitempty"`
	// Snapshot identifies the snapshot that the destination equals. It is empty if that is not
	// known.
	Snapshot string `json:"snapshot,omitempty"`
	Options  string `json:"options,omitempty"` // a digest of the options that decide what is copied
	// LacksAttributes says that the destination has refused some attributes of that snapshot.
	LacksAttributes bool `json:"lacks_attributes,omitempty"`
	// Last identifies the snapshot from which the latest run has copied, even if it did not finish.
	Last string `json:"last,omitempty"`
	// Former is the Source of an earlier record, for as long as the runs from another directory may
	// have left files of it. The other fields are then empty.
	Former string `json:"former,omitempty"`
}

// origin identifies the directory from which the destination's files have come, or is empty.
func (r record) origin() string { return cmp.Or(r.Source, r.Former) }

// withoutSnapshot returns what is still true of a destination while a run changes it.
func (r record) withoutSnapshot() record {
	return record{Source: r.Source, Excluded: r.Excluded, Last: r.Last}
}

// lacking returns r with a value for LacksAttributes.
func (r record) lacking(attributes bool) record {
	r.LacksAttributes = attributes
	return r
}

// mirrors reports whether everything in the destination that the run for target does not exclude
// has come from that run's source. Other patterns may have protected files of the destination's
// own.
func (r record) mirrors(target record) bool {
	return r.Source == target.Source && (r.Excluded == "" || r.Excluded == target.Excluded)
}

// recordFor returns the record of a complete copy of a snapshot. It includes times, because another
// cluster, or a restored master, uses the same numbers for other things.
func (s *syncJob) recordFor(src transfer.Source, of client.Snapshot) record {
	patterns := slices.Sorted(slices.Values(s.excluded.Patterns()))
	r := record{
		Source:   s.sourceKey(src),
		Snapshot: snapshotKey(of),
		Last:     snapshotKey(of),
		Options:  digestOf("%t %q", s.Keep.Owner, patterns),
	}
	if len(patterns) > 0 {
		r.Excluded = digestOf("%q", patterns)
	}
	return r
}

// sourceKey returns the same text for a directory and its snapshots, and "" for a local one.
func (s *syncJob) sourceKey(src transfer.Source) string {
	o, ok := transfer.InCluster(src)
	if !ok {
		return ""
	}
	return fmt.Sprintf("%d-%d", s.source.FS.Inodes().LiveInode(o.Info.Inode), o.Info.Btime.UnixNano())
}

func snapshotKey(of client.Snapshot) string { return fmt.Sprintf("%d-%d", of.ID, of.Time.UnixNano()) }

// last returns the ID and the time of the snapshot Last, or false if the record has none.
func (r record) last() (s client.Snapshot, ok bool) {
	var nanoseconds int64
	_, err := fmt.Sscanf(r.Last, "%d-%d", &s.ID, &nanoseconds)
	s.Time = time.Unix(0, nanoseconds)
	return s, err == nil
}

func digestOf(format string, args ...any) string {
	sum := sha256.Sum256(fmt.Appendf(nil, format, args...))
	return fmt.Sprintf("%x", sum[:8])
}

// readRecord returns the record of dst. A damaged one counts as none.
func readRecord(ctx context.Context, dst transfer.DestEntry) (r record, err error) {
	if !isDir(dst) {
		return r, nil
	}
	dir, err := dst.OpenDir()
	if err != nil {
		return r, cli.WithPath(dst.Shown(), err)
	}
	defer dir.Close()
	found, err := dir.Self().Xattrs(ctx, func(name string) bool { return name == transfer.RecordXattr })
	if json.Unmarshal([]byte(found[transfer.RecordXattr]), &r) != nil {
		r = record{}
	}
	r.Last = cmp.Or(r.Last, r.Snapshot) // release 0.4.0 does not write it
	return r, cli.WithPath(dst.Shown(), err)
}

// writeRecord replaces or removes the record of dst, on stable storage.
func (s *syncJob) writeRecord(ctx context.Context, dst transfer.DestEntry, r record) error {
	if r == s.recorded {
		return nil
	}
	if err := setRecord(ctx, dst, r); err != nil {
		return transfer.XattrError(dst, "write", transfer.RecordXattr, err)
	}
	s.recorded = r
	return s.flush(dst)
}

func setRecord(ctx context.Context, dst transfer.DestEntry, r record) error {
	dst, err := dst.Refreshed(ctx)
	if err != nil || !isDir(dst) {
		return cmp.Or(err, client.ErrNotDir)
	}
	dir, err := dst.OpenDir()
	if err != nil {
		return err
	}
	defer dir.Close()
	root := dir.Self()
	unlocked := makeWritable(ctx, root) // user attributes need write permission
	if r == (record{}) {
		err = root.RemoveXattr(ctx, transfer.RecordXattr)
	} else {
		value, _ := json.Marshal(r) // strings cannot fail
		err = root.SetXattr(ctx, transfer.RecordXattr, value)
	}
	if unlocked {
		err = cmp.Or(err, root.Chmod(ctx, root.Info().Mode))
	}
	return err
}

// flush puts a local destination on stable storage. Changes in the cluster itself are
// durable when they return.
func (s *syncJob) flush(dst transfer.DestEntry) error {
	if _, remote := transfer.InCluster(dst); remote {
		return nil
	}
	return s.Flush(dst.Shown())
}

// openRecord withdraws what this run may make untrue from the record of dst.
func (s *syncJob) openRecord(ctx context.Context, dst transfer.DestEntry) error {
	switch {
	case s.plan:
		return nil
	case s.otherSource:
		return s.writeRecord(ctx, dst, record{Former: s.recorded.origin()})
	case s.recorded.mirrors(s.targetRecord):
		return s.writeRecord(ctx, dst, s.targetRecord.withoutSnapshot())
	}
	return s.writeRecord(ctx, dst, record{})
}

// closeRecord records what a run without failures has achieved and flushed.
func (s *syncJob) closeRecord(ctx context.Context, dst transfer.DestEntry) error {
	reached := s.targetRecord
	switch {
	case s.plan || reached == record{} && !s.otherSource:
		return nil
	case s.totals.extra.Load() && s.incremental:
		return cli.Failuref(dst.Shown(), "has files that the snapshot lacks, and is not known as a copy of its directory; run the command once with --delete to remove them")
	case s.totals.extra.Load():
		return s.writeRecord(ctx, dst, record{Former: s.recorded.Former})
	case s.totals.assumed.Load() && !s.skipEqual, s.expiry != "": // the rule may be gone by the next run
		reached = reached.withoutSnapshot()
	}
	if err := s.writeRecord(ctx, dst, reached.lacking(s.lacksAttributes.Load())); err != nil && s.incremental {
		s.sh.Notify("%s: %s; the next run will compare all files", s.sh.As, err.Error())
	}
	return nil
}
