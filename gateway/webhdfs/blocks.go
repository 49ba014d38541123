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

// block is a chunk of a file, or bytes that are in none: a hole, or a file that its inode holds.
type block struct {
	off, n int64
	chunk  client.ChunkInfo // with the replicas whose chunkservers are there
}

func (b block) corrupt() bool { return b.chunk.Chunk != 0 && len(b.chunk.Replicas) == 0 }

// blocks returns those of the request's file that touch the part asked for, and the last of all.
// They leave no gaps, on which Hadoop's splitting of input relies.
func (q *request) blocks(ctx context.Context) (asked []block, last block, _ error) {
	off, n := q.span()
	if q.bad != nil {
		return nil, last, q.bad
	}
	a, err := q.readable(ctx)
	if err != nil {
		return nil, last, err
	}
	chunks, err := q.FS.Locate(ctx, q.path)
	if err != nil {
		return nil, last, err
	}
	upTo := func(end int64, chunk client.ChunkInfo) {
		from := last.off + last.n
		if end = min(end, a.Size); end <= from {
			return
		}
		if last = (block{from, end - from, chunk}); end > off && from-off < n {
			asked = append(asked, last)
		}
	}
	for _, k := range chunks {
		k.Replicas = slices.DeleteFunc(k.Replicas, func(r client.ReplicaInfo) bool { return r.State != client.ReplicaValid })
		upTo(k.Index*a.ChunkSize, client.ChunkInfo{})
		upTo((k.Index+1)*a.ChunkSize, k)
	}
	upTo(a.Size, client.ChunkInfo{})
	return asked, last, nil
}

// each returns something of each replica of a block.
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
	asked, _, err := q.blocks(ctx)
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

// locatedBlocks is the form that Hadoop asks for before version 3.4.
func (q *request) locatedBlocks(ctx context.Context) error {
	asked, last, err := q.blocks(ctx)
	if err != nil {
		return err
	}
	list := make([]object, len(asked))
	for i, b := range asked {
		list[i] = located(b)
	}
	answer := object{"fileLength": last.off + last.n, "isLastBlockComplete": true, "isUnderConstruction": false, "locatedBlocks": list, "lastLocatedBlock": nil}
	if last.n > 0 {
		answer["lastLocatedBlock"] = located(last)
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
