package kv

import (
	"io"

	"dfs/internal/dfs"
	"dfs/internal/dfserr"
)

// EncodeStream writes a state stream, like WriteStream, from pairs that are not in a DB.
// pairs must call emit for each pair in ascending key order. It is called twice and must produce
// the same pairs both times, because the stream begins with their count and hash. Errors are those
// of pairs and w, or report pairs that are invalid, too big or out of order.
func EncodeStream(w io.Writer, cluster dfs.ClusterID, index dfs.Index, pairs func(emit func(key, value []byte) error) error) (StreamInfo, error) {
	info := StreamInfo{Cluster: cluster, Index: index}
	measure := streamCheck{}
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
	again := streamCheck{info: info}
	err = pairs(func(key, value []byte) error {
		if err := again.pair(key, value); err != nil {
			return err
		}
		return out.pair(key, value)
	})
	if err == nil {
		err = again.trailer(info.encode()) // checks that both passes produced the same pairs
	}
	if err != nil {
		return info, err
	}
	return info, out.end()
}
