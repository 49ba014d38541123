package webhdfs

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"strings"

	"dfs/client"
)

// block is an HDFS block: a chunk of a file, or a range without a chunk (a hole or an inline file).
type block struct {
	off, n int64
	chunk  client.ChunkInfo // lists only the valid replicas or fragments
}

func (b block) corrupt() bool { return b.chunk.Chunk != 0 && len(b.chunk.Replicas) < b.chunk.Needed() }

// requestedBlocks opens the request's file and returns the blocks of the requested range.
func (q *request) requestedBlocks(ctx context.Context) (*client.Attr, []block, error) {
	off, n := q.span()
	if q.paramErr != nil {
		return nil, nil, q.paramErr
	}
	_, a, err := q.openFile(ctx)
	if err != nil {
		return nil, nil, err
	}
	asked, err := q.blocks(ctx, a, off, n)
	return a, asked, err
}

// blocks returns the blocks of the open file that overlap n bytes from off. They leave no gaps,
// which Hadoop's input splitting relies on.
func (q *request) blocks(ctx context.Context, a *client.Attr, off, n int64) (list []block, _ error) {
	if off >= a.Size {
		return nil, nil
	}
	first, end := off/a.ChunkSize, (off+min(n, a.Size-off)+a.ChunkSize-1)/a.ChunkSize
	chunks, err := q.file.Locate(ctx, first, int(max(0, min(end, a.Chunks)-first)))
	if err != nil {
		return nil, err
	}
	from := first * a.ChunkSize
	upTo := func(index int64, chunk client.ChunkInfo) {
		if to := min(index*a.ChunkSize, a.Size); to > from {
			list, from = append(list, block{from, to - from, chunk}), to
		}
	}
	for _, k := range chunks {
		k.Replicas = slices.DeleteFunc(k.Replicas, func(r client.ReplicaInfo) bool { return r.State != client.ReplicaValid })
		upTo(k.Index, client.ChunkInfo{})
		upTo(k.Index+1, k)
	}
	upTo(end, client.ChunkInfo{})
	return list, nil
}

// each applies a function to each replica of a block.
func each[T any](b block, of func(client.ReplicaInfo) T) []T {
	list := make([]T, len(b.chunk.Replicas))
	for i, r := range b.chunk.Replicas {
		list[i] = of(r)
	}
	return list
}

func hostOf(r client.ReplicaInfo) string {
	host, _, _ := net.SplitHostPort(r.Addr)
	return host
}

func rackOf(r client.ReplicaInfo) string {
	return "/" + cmp.Or(strings.TrimPrefix(r.Rack, "/"), "default-rack")
}

func storageOf(client.ReplicaInfo) string { return "DISK" }

func (q *request) blockLocations(ctx context.Context) error {
	_, asked, err := q.requestedBlocks(ctx)
	if err != nil {
		return err
	}
	list := make([]object, len(asked))
	for i, b := range asked {
		list[i] = object{
			"offset": b.off, "length": b.n, "corrupt": b.corrupt(), "cachedHosts": []string{},
			"hosts": each(b, hostOf), "storageTypes": each(b, storageOf),
			"names":         each(b, func(r client.ReplicaInfo) string { return r.Addr }),
			"topologyPaths": each(b, func(r client.ReplicaInfo) string { return rackOf(r) + "/" + r.Addr }),
		}
	}
	return q.reply(object{"BlockLocations": object{"BlockLocation": list}})
}

// locatedBlocks returns block locations in the format that Hadoop requests before version 3.4.
func (q *request) locatedBlocks(ctx context.Context) error {
	a, asked, err := q.requestedBlocks(ctx)
	if err != nil {
		return err
	}
	last := asked[max(0, len(asked)-1):]
	if len(last) == 0 || last[0].off+last[0].n < a.Size {
		if last, err = q.blocks(ctx, a, max(0, a.Size-1), 1); err != nil {
			return err
		}
	}
	list := make([]object, len(asked))
	for i, b := range asked {
		list[i] = located(b)
	}
	answer := object{"fileLength": a.Size, "isLastBlockComplete": true, "isUnderConstruction": false, "locatedBlocks": list, "lastLocatedBlock": nil}
	if len(last) > 0 {
		answer["lastLocatedBlock"] = located(last[0])
	}
	return q.reply(object{"LocatedBlocks": answer})
}

func located(b block) object {
	return object{
		"block":      object{"blockId": int64(b.chunk.Chunk), "blockPoolId": "dfs", "generationStamp": b.chunk.Version, "numBytes": b.n},
		"blockToken": object{"urlString": "AAAAAA"}, // a token whose four parts are empty
		"isCorrupt":  b.corrupt(), "startOffset": b.off, "cachedLocations": []object{}, "storageTypes": each(b, storageOf),
		"locations": each(b, func(r client.ReplicaInfo) object {
			_, text, _ := net.SplitHostPort(r.Addr)
			port, _ := strconv.Atoi(text)
			return object{
				"name": r.Addr, "hostName": hostOf(r), "ipAddr": hostOf(r), "xferPort": port, "infoPort": 0, "ipcPort": 0,
				"networkLocation": rackOf(r), "storageID": r.Server.String(), "adminState": "NORMAL",
			}
		}),
	}
}
