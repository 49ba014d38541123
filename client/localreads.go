package client

import "dfs/client/internal/chunkio"

// LocalReads counts the reads that went directly to replica logs on this host, bypassing the
// network.
type LocalReads = chunkio.LocalReads

// LocalReads returns the counts since Dial.
func (c *Client) LocalReads() LocalReads { return c.files.Chunks.LocalReads() }
