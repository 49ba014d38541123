package kv

import (
	"io"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// EncodeSnapshot writes a snapshot stream, as WriteSnapshot does, of pairs that are in no DB. pairs
// calls emit with each, in ascending order of key; it is called twice and must give the same pairs
// both times, because the stream begins with their number and hash. Errors are those of pairs and
// of w; ErrInvalid for pairs that no DB can hold or that are out of order.
func EncodeSnapshot(w io.Writer, cluster dfs.ClusterID, index dfs.Index, pairs func(emit func(key, value []byte) error) error) (SnapshotInfo, error) {
	info := SnapshotInfo{Cluster: cluster, Index: index}
	measure := snapshotCheck{}
	err := pairs(func(key, value []byte) error {
		if err := checkKey(key); err != nil {
			return err
		}
		if len(value) > MaxValue {
			return dfserr.Errorf(dfserr.ErrTooBig, "value of %d bytes under key %q", len(value), key)
		}
		return measure.pair(key, value)
	})
	if err != nil {
		return info, err
	}
	info.Keys, info.Hash = measure.keys, measure.sum
	out, err := beginSnapshot(w, info)
	if err != nil {
		return info, err
	}
	again := snapshotCheck{info: info}
	err = pairs(func(key, value []byte) error {
		if err := again.pair(key, value); err != nil {
			return err
		}
		return out.pair(key, value)
	})
	if err == nil {
		err = again.trailer(info.encode()) // the pairs were the same
	}
	if err != nil {
		return info, err
	}
	return info, out.end()
}
