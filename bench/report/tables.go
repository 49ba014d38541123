package main

import (
	"fmt"
	"slices"

	"dfs/bench/internal/stats"
)

// fileBlocks and otherBlocks return the generated parts of the pages, by the names in their
// comments.
func (f *figures) fileBlocks() map[string]string {
	small, smallLosses := f.compare(smallRows(), bothOurs(), bothPeers()[:1])
	programs, programLosses := f.compare(programRows(), bothOurs()[:1], bothPeers()[:1])
	lan, lanLosses := f.compare(lanRows(), bothOurs()[:1], bothPeers()[:1])
	extract, _ := f.compare(sample(smallRows(), "small: write a 4 KiB file", "small: random read 4 KiB", "small: random write 4 KiB", "small: readdir, cold"),
		bothOurs()[:1], bothPeers()[:1])
	return map[string]string{
		"files-origin": fmt.Sprintf("Those of small operations, everyday programs and trees are for %s.\n", f.origin),
		"files-extract": extract + fmt.Sprintf(
			"\ndfs loses %d of all %d such rows. It also loses %d of %d everyday programs on one machine, and %d of %d on a simulated LAN.\n",
			smallLosses, len(smallRows()), programLosses, len(programRows()), lanLosses, len(lanRows())),
		"small": small, "programs": programs, "lan": lan, "trees": f.trees(),
	}
}

func (f *figures) otherBlocks() map[string]string {
	streams, losses := f.compare(streamRows(), bothOurs(), bothPeers())
	hardDisks, hardDiskLosses := f.compare(hardDiskRows(), bothOurs(), bothPeers()[:1])
	extract, _ := f.compare(sample(streamRows(), "stream: write until sync", "stream: read, cold", "stream: read, warm"),
		bothOurs()[:1], bothPeers())
	return map[string]string{
		"origin": fmt.Sprintf("Most figures are for %s.\n", f.origin),
		"extract": extract + fmt.Sprintf("\ndfs loses %d of all %d rows of streams. Against MooseFS, it loses %d of %d on simulated hard disks.\n"+
			"When the leader of three masters is killed, metadata changes pause for %.1f seconds.\n",
			losses, len(streamRows()), hardDiskLosses, len(hardDiskRows()), f.row("failover", "leader killed: next change", "").Value),
		"streams": streams, "hard-disks": hardDisks, "coding": f.coding(), "hadoop": f.hadoop(),
		"failover": f.failover(), "slow": f.slowParts(), "paper": f.paper(), "long-links": f.longLinks(),
	}
}

func (f *figures) trees() string {
	table := header("Go's `src/crypto`", "Seconds on a mount", "On the local disk", "Spread", "Calls to the masters per file", "Commits per file")
	for _, job := range []struct{ label, row string }{
		{"`cp -r`", "cp -r of Go's src/crypto"},
		{"`cp -r` with `close=async`", "cp -r of Go's src/crypto, close=async"},
		{"`cat` on a new mount", "cat of Go's src/crypto, new mount"},
	} {
		r := f.row("trees", "per file: "+job.row, "")
		table += line(job.label, number(r.Value), number(r.Base), spread(r), number(r.PerFile.Calls), number(r.PerFile.Commits))
	}
	return table
}

func (f *figures) coding() string {
	table := header("", "Coded", "Replicated", "Ratio", "Spread")
	for _, work := range []struct{ label, row string }{
		{"Disk space, MiB", "disk space"},
		{"Sequential read, CPU s/GiB", "sequential read"},
		{"The same, one server killed", "sequential read, one server killed"},
		{"The same, two servers killed", "sequential read, two servers killed"},
		{"Random 4 KiB read, CPU µs", "random read 4 KiB, 16 callers"},
		{"Coding, against writing the replicas, CPU s/GiB", "encode, against writing"},
	} {
		r := f.row("coding", "coding: "+work.row, "")
		table += line(work.label, number(r.Value), number(r.Base), ratio(r.Value/r.Base, false), spread(r))
	}
	sent := func(to string) float64 { return f.row("coding", "coding: bytes between servers to "+to, "").Value }
	return table + fmt.Sprintf("\nThe servers exchange %.1f bytes to code a byte, %.1f to repair one, and %.1f to drain one.\n",
		sent("encode"), sent("repair"), sent("drain"))
}

func (f *figures) hadoop() string {
	of := func(key string) float64 { return f.least("jobs", key) }
	table := header("CPU seconds for 1 GiB", "dfs", "HDFS", "Ratio", "Spread")
	for _, work := range []struct{ label, key string }{{"Write and `hsync`", "write"}, {"Scan", "scan"}} {
		ours, theirs := f.attribute("jobs", work.key+"-dfs"), f.attribute("jobs", work.key+"-hdfs")
		dfs, hdfs := stats.Median(ours), stats.Median(theirs)
		table += line(work.label, number(dfs), number(hdfs), ratio(dfs/hdfs, dfs > hdfs), spread(row{Spread: stats.Spread(ours, theirs)}))
	}
	return table + fmt.Sprintf("\nSpark's executors read %s of a scan from their own host. For three of 20 Parquet columns, they fetch %.1f times the\n"+
		"columns' bytes through `dfs://`, %.1f times through `s3a://`, and %.1f times through `swebhdfs://`.\n",
		percent(of("local")), of("columns-dfs"), of("columns-s3a"), of("columns-swebhdfs"))
}

func (f *figures) failover() string {
	table := header("Seconds, median (worst)", "Next metadata change", "Overwrite and `fsync`")
	for _, event := range []struct{ label, row string }{
		{"The leader hands over", "handed over"},
		{"The leader is killed", "killed"},
		{"The leader is frozen", "frozen"},
		{"Its machine vanishes, with a chunkserver", "machine vanished"},
	} {
		wait := func(call string) string {
			r := f.row("failover", "leader "+event.row+": "+call, "")
			return fmt.Sprintf("%s (%s)", number(r.Value), number(slices.Max(r.Values)))
		}
		table += line(event.label, wait("next change"), wait("overwrite and fsync"))
	}
	return table
}

func (f *figures) slowParts() string {
	table := header("Fault", "Work", "Share kept")
	for _, r := range []struct{ fault, work, test, key string }{
		{"A chunkserver's file system is frozen", "new files", "TestNewFilesLeaveFrozenDisk", "kept"},
		{"A link is 10 or 100 times slower", "new files", "TestNewFilesLeaveSlowLink", "kept"},
		{"A disk or link is 100 times slower", "open logs, paced", "TestOpenLogsLeaveSlowParts", "kept"},
		{"A disk is 10 or 100 times slower", "random reads", "TestReadsFromSlowDisks", "kept"},
		{"A link is 10 times slower", "scans", "TestReadsOverASlowLink", "kept"},
		{"A disk hangs", "reads of coded files", "TestCodedReadsWithAHungDisk", "kept"},
		{"A disk is 15 times slower, or a link 20 times", "reads of coded files", "TestCodedReadsLeaveSlowParts", "kept"},
		{"Another client keeps 64 reads in flight", "random reads, 5 s later", "TestReadsBesideAFlood", "kept-3"},
		{"The same, with one replica", "random reads, 5 s later", "TestReadsBesideAFlood", "kept-1"},
		{"The leader is cut off from the chunkservers", "small files, paced", "TestLeaderCutOff", "kept"},
		{"The leader's disk or link is slow", "`mkdir`, paced", "TestLeaderSlow", "kept"},
		{"The clients cannot reach one chunkserver", "small files", "TestClientsCannotReachAChunkserver", "kept"},
		{"One chunkserver reaches no other", "small files", "TestChunkserverReachesNoOther", "kept"},
	} {
		table += line(r.fault, r.work, percent(f.least(r.test, r.key)))
	}
	return table + fmt.Sprintf("\nWhen a disk hangs, a synced append waits for up to %.0f s.\n", slices.Max(f.attribute("TestAppendsLeaveHungDisk", "wait")))
}

func (f *figures) paper() string {
	table := header("MB/s", "Clients", "dfs", "Network's limit", "GFS")
	for _, r := range []struct{ label, test, workload, clients, gfs string }{
		{"Read random regions of 4 MiB", "TestPaperReads", "read", "1", "10"},
		{"", "TestPaperReads", "read", "16", "94"},
		{"The same, all from one chunk", "TestPaperReads", "read-one-chunk", "16", ""},
		{"Write a file each", "TestPaperWrites", "write", "1", "6.3"},
		{"", "TestPaperWrites", "write", "16", "35"},
		{"Append records of 1 MiB to one file", "TestPaperAppends", "record-append", "1", "6.0"},
		{"", "TestPaperAppends", "record-append", "16", "4.8"},
	} {
		rate := func(suffix string) string {
			return fmt.Sprintf("%.3g", f.least(r.test, r.workload+"-"+r.clients+suffix))
		}
		table += line(r.label, r.clients, rate(""), rate("-limit"), r.gfs)
	}
	return table
}

func (f *figures) longLinks() string {
	shares := func(label, test string) string {
		return line(label, percent(f.least(test, "steady")), percent(f.least(test, "overall")))
	}
	return header("Share of the link", "In the steady state", "From the start") +
		shares("Read 384 MiB", "TestFastLink") + shares("Write 192 MiB", "TestFastLinkWrite")
}
