package admin

import (
	"fmt"
	"strconv"
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/shell"
)

// This file prints the totals of fsck in HDFS's format, which has one section for replicated chunks
// and one for coded chunks. A file with chunks of both kinds counts in the second.

// javaFloat prints a float32 as Java does: shortest form, at least one decimal.
func javaFloat(v float32) string {
	s := strconv.FormatFloat(float64(v), 'f', -1, 32)
	if !strings.Contains(s, ".") {
		s += ".0"
	}
	return s
}

// share formats n and its percentage of all, as HDFS's fsck does.
func share(n, all int64) string {
	if all == 0 {
		return strconv.FormatInt(n, 10)
	}
	return fmt.Sprintf("%d (%s %%)", n, javaFloat(float32(n*100)/float32(all)))
}

// average formats a number per chunk.
func average(n, chunks int64) string { return javaFloat(float32(n) / float32(max(1, chunks))) }

// fsckTotals prints the block of totals.
func fsckTotals(sh *shell.Shell, t *client.FsckTotals, found []finding, report *client.ClusterReport) {
	corruptCoded := int64(0)
	for _, f := range found {
		if f.Problem == "corrupt" && f.isCoded() {
			corruptCoded++
		}
	}
	sh.Printf(" Number of data-nodes:\t%d\n Number of racks:\t\t%d\n Total dirs:\t\t\t%d\n Total symlinks:\t\t%d\n\n",
		t.LiveServers, t.Racks, t.Directories, t.Symlinks)
	chunks, readableCoded := t.Chunks-t.CodedChunks, t.CodedChunks-t.MissingCodedChunks
	sh.Printf("Replicated Blocks:\n")
	fsckSizes(sh, "block", t.Bytes-t.CodedBytes, t.Files-t.CodedFiles, chunks)
	fsckDamage(sh, t)
	sh.Printf(" Minimally replicated blocks:\t%s\n", share(t.MinimallyReplicated-readableCoded, chunks))
	sh.Printf(" Over-replicated blocks:\t%s\n", share(t.OverReplicated, chunks))
	sh.Printf(" Under-replicated blocks:\t%s\n", share(t.UnderReplicated-t.DegradedChunks, chunks))
	sh.Printf(" Mis-replicated blocks:\t\t%s\n", share(t.Misplaced-t.MisplacedCoded, chunks))
	sh.Printf(" Default replication factor:\t%d\n", t.DefaultReplication)
	sh.Printf(" Average block replication:\t%s\n", average(t.Replicas, chunks))
	sh.Printf(" Missing blocks:\t\t%d\n Corrupt blocks:\t\t%d\n", t.MissingChunks-t.MissingCodedChunks, t.CorruptChunks-corruptCoded)
	sh.Printf(" Missing replicas:\t\t%s\n", share(t.MissingReplicas, t.Replicas+t.MissingReplicas))
	sh.Printf(" Blocks queued for replication:\t%d\n", report.RepairsRunning)

	sh.Printf("\nErasure Coded Block Groups:\n")
	fsckSizes(sh, "block group", t.CodedBytes, t.CodedFiles, t.CodedChunks)
	sh.Printf(" Minimally erasure-coded block groups:\t%s\n", share(readableCoded, t.CodedChunks))
	sh.Printf(" Over-erasure-coded block groups:\t%s\n", share(0, t.CodedChunks))
	sh.Printf(" Under-erasure-coded block groups:\t%s\n", share(t.DegradedChunks, t.CodedChunks))
	sh.Printf(" Unsatisfactory placement block groups:\t%s\n", share(t.MisplacedCoded, t.CodedChunks))
	sh.Printf(" Average block group size:\t%s\n", average(t.Fragments, t.CodedChunks))
	sh.Printf(" Missing block groups:\t\t%d\n Corrupt block groups:\t\t%d\n", t.MissingCodedChunks, corruptCoded)
	sh.Printf(" Missing internal blocks:\t%s\n", share(t.MissingFragments, t.Fragments+t.MissingFragments))
	sh.Printf(" Blocks queued for replication:\t0\n") // the first section has all copies
	if t.OutsideClass > 0 {
		sh.Printf("\nBlocks outside their class:\t%d (%d B)\n", t.OutsideClass, t.OutsideClassBytes)
	}
}

// fsckSizes prints the first lines of a section. unit is what HDFS calls its chunks.
func fsckSizes(sh *shell.Shell, unit string, bytes, files, chunks int64) {
	sh.Printf(" Total size:\t%d B\n Total files:\t%d\n Total %ss (validated):\t%d", bytes, files, unit, chunks)
	if chunks > 0 {
		sh.Printf(" (avg. %s size %d B)", unit, bytes/chunks)
	}
	fmt.Fprintln(sh.Out)
}

// fsckDamage prints the box with the missing and corrupt chunks of both kinds, if there are any.
func fsckDamage(sh *shell.Shell, t *client.FsckTotals) {
	if t.MissingFiles == 0 && t.CorruptChunks == 0 {
		return
	}
	sh.Printf("  ********************************\n  CORRUPT FILES:\t%d\n", t.MissingFiles)
	if t.MissingChunks > 0 {
		sh.Printf("  MISSING BLOCKS:\t%d\n  MISSING SIZE:\t\t%d B\n", t.MissingChunks, t.MissingBytes)
	}
	if t.CorruptChunks > 0 {
		sh.Printf("  CORRUPT BLOCKS: \t%d\n", t.CorruptChunks)
	}
	fmt.Fprintln(sh.Out, "  ********************************")
}
