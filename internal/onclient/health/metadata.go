package health

import (
	"fmt"

	"dfs/client"
	"dfs/internal/wording"
)

const (
	// metadataHeadroom is the free space that a master needs, as a multiple of its metadata's size,
	// to rebuild its store or to receive a snapshot.
	metadataHeadroom = 2
	// largeMetadata is the size below which the warning about a nearly full disk is enough.
	largeMetadata = 256 << 20
	// inlineHeavy is the metadata per inode, in bytes, that names, attributes and a few chunk
	// records do not explain. The state has no counter of inline bytes.
	inlineHeavy = 1 << 10
	// chunkMetadata is a generous size of the records of one chunk, in bytes.
	chunkMetadata = 256
)

// metadata warns if the metadata is large in relation to the leader's disk, and says so if inline
// files are the likely cause.
func (v *Verdict) metadata(r *client.ClusterReport) {
	if r.MetadataBytes < largeMetadata || r.MetadataFree >= metadataHeadroom*r.MetadataBytes {
		return
	}
	what := fmt.Sprintf("the metadata takes %s, but the leader's disk has only %s free", wording.Size(r.MetadataBytes), wording.Size(r.MetadataFree))
	text := fmt.Sprintf("A master needs %s of free space to compact or copy this metadata. Free up space on the masters' disks, or enlarge them.",
		wording.Size(metadataHeadroom*r.MetadataBytes))
	advice := []Step{orLocal(r.Leader, Step{text, "df -h /var/lib/dfs/master"}, text)}
	hint := ""
	if r.MetadataBytes-chunkMetadata*r.Totals.Chunks > inlineHeavy*r.Totals.Inodes {
		hint = ": most of it is the data of inline files, or extended attributes"
		advice = append(advice, Step{Text: "The masters store files of up to 4 KiB themselves. Delete such files, or pack them into archives."})
	}
	v.add(metadataLarge, 1, what, hint, advice...)
}
