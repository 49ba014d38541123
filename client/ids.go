package client

import "dfs/internal/dfs"

// Identifiers used by this package. Zero is never valid. Fsck, Chunks and the shell print the ids
// of chunks, chunkservers and clusters as 16 hexadecimal digits.
type (
	// InodeID identifies a file, directory or other inode, regardless of its names. It is never
	// reused.
	InodeID = dfs.InodeID
	// ChunkID identifies a chunk of a file.
	ChunkID = dfs.ChunkID
	// ServerID identifies a chunkserver. It belongs to the server's data, not its address.
	ServerID = dfs.ServerID
	// ClusterID identifies a cluster.
	ClusterID = dfs.ClusterID
	// Version is the number of a chunk's configuration, that is, of its set of replicas. Later
	// versions are greater.
	Version = dfs.Version
	// Index is a position in the Raft log, which orders all metadata changes.
	Index = dfs.Index
)

// RootInode is the inode of "/", for Inodes.
const RootInode InodeID = 1

// InlineMax is the size of the largest inline file, whose bytes are stored in its inode. A single
// operation reads or writes such a file.
const InlineMax = 4096
