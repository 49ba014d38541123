package dfs

// SnapshotDir is the name of the hidden directory that lists the snapshots of its parent.
const SnapshotDir = ".snapshot"

// SnapshotList stands for that directory where a message has the id of a snapshot.
const SnapshotList = 1<<64 - 1

// AdoptMax is the most chunks that one AdoptChunks request may offer.
const AdoptMax = 256
