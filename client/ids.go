package client

import "dfs/internal/dfs"

// Identifiers, as this package's functions and types have them. Zero is never a valid one. Fsck,
// Chunks and the shell print those of chunks, chunkservers and clusters with 16 hexadecimal digits.
type (
	// InodeID names a file, a directory or what else has attributes, whatever names it has. It is
	// never given to another.
	InodeID = dfs.InodeID
	// ChunkID names a chunk of a file.
	ChunkID = dfs.ChunkID
	// ServerID names a chunkserver, by its data.
	ServerID = dfs.ServerID
	// ClusterID names a cluster.
	ClusterID = dfs.ClusterID
	// Version is the number of a chunk's configuration: which replicas it has. Later ones are
	// larger.
	Version = dfs.Version
	// Index is a place in the order of all changes of metadata.
	Index = dfs.Index
)

// RootInode is the inode of "/", for Inodes.
const RootInode = dfs.RootInode

// InlineMax is the largest number of bytes that a file keeps in its inode, where a single operation
// writes or reads them.
const InlineMax = dfs.InlineMax
