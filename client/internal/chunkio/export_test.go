package chunkio

import "dfs/internal/dfs"

// Streams returns how many streams are open.
func Streams(x *IO) int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.streams)
}

// Order returns the servers in the order in which a small read would ask them.
func Order(x *IO, l Location) (servers []dfs.ServerID) {
	for _, c := range x.order(&l, 0, 0) {
		servers = append(servers, c.Server)
	}
	return servers
}
