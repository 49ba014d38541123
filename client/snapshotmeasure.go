package client

import (
	"context"

	dfsv1 "dfs/proto/dfs/v1"
)

// MeasuredBytes is an amount of file data, without replication.
type MeasuredBytes struct {
	Bytes   int64
	IsBound bool // the real amount may be lower
}

func (b MeasuredBytes) plus(m *dfsv1.MeasuredBytes) MeasuredBytes {
	return MeasuredBytes{Bytes: b.Bytes + m.GetBytes(), IsBound: b.IsBound || m.GetIsBound()}
}

// SnapshotUsage is what the snapshots that were taken of one directory really hold.
type SnapshotUsage struct {
	// Frees has, by Snapshot.ID, what deleting that snapshot alone would free. A snapshot that
	// would free nothing may be missing.
	Frees map[Index]MeasuredBytes
	// Together is what they keep and the live tree no longer has. It includes the data that several
	// snapshots share, also with those of other directories.
	Together MeasuredBytes
	// Unmeasured is the number of chunks that count as whole, because no replica has answered or a
	// deleted snapshot is still being released.
	Unmeasured int64
}

// MeasureSnapshots asks the chunkservers what the snapshots that were taken of dir really hold.
// That reads the log of one replica of each retained chunk. The figures are not of one moment if
// files or snapshots change meanwhile. Only dir's owner and administrators may call it.
func (a Admin) MeasureSnapshots(ctx context.Context, dir string) (SnapshotUsage, error) {
	usage := SnapshotUsage{Frees: map[Index]MeasuredBytes{}}
	err := callAbout(ctx, "measure snapshots", dir, func(r *dfsv1.Ref) error {
		for after := []byte(nil); ; {
			reply, err := ask(ctx, a.c, dfsv1.MasterClient.MeasureSnapshots, &dfsv1.MeasureSnapshotsRequest{Caller: a.c.caller, Ref: r, After: after})
			if err != nil {
				return err
			}
			for _, one := range reply.GetAlone() {
				id := Index(one.GetId())
				usage.Frees[id] = usage.Frees[id].plus(one.GetFrees())
			}
			usage.Together = usage.Together.plus(reply.GetTogether())
			usage.Unmeasured += reply.GetUnmeasuredChunks()
			if after = reply.GetNext(); len(after) == 0 {
				return nil
			}
		}
	})
	if err != nil {
		return SnapshotUsage{}, err
	}
	return usage, nil
}
