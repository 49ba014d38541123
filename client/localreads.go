package client

import "dfs/client/chunkio"

// LocalReads counts what was read from logs of chunkservers on this host, past their sockets.
type LocalReads = chunkio.LocalReads

// LocalReads returns the counts since Dial.
func (c *Client) LocalReads() LocalReads { return c.files.Chunks.LocalReads() }
