package main

import "slices"

// A peerRow compares dfs with other systems. A higher value is better.
type peerRow struct{ label, part, row string }

func bothOurs() []string  { return []string{"dfs", "dfs without TLS"} }
func bothPeers() []string { return []string{"MooseFS", "SeaweedFS"} }

func streamRows() []peerRow {
	return []peerRow{
		{"Write until `fsync` returns, MiB/s", "writes", "stream: write until fsync"},
		{"The same, four streams", "writes", "stream: write until fsync, 4 streams"},
		{"Write until the data is on disk, MiB/s", "syncs", "stream: write until sync"},
		{"The same, four streams", "syncs", "stream: write until sync, 4 streams"},
		{"Read, cold, MiB/s", "read", "stream: read, cold"},
		{"The same, four streams", "reads", "stream: read, cold, 4 streams"},
		{"Read, cached on the servers, MiB/s", "warm", "stream: read, warm"},
	}
}

func smallRows() []peerRow {
	return []peerRow{
		{"Files of 4 KiB written/s", "small", "small: write a 4 KiB file"},
		{"Files of 4 KiB read/s, cold", "small", "small: read a 4 KiB file, cold"},
		{"Random 4 KiB reads/s", "small", "small: random read 4 KiB"},
		{"Random 4 KiB writes/s", "small", "small: random write 4 KiB"},
		{"Synced 4 KiB appends/s", "small", "small: append 4 KiB + fsync"},
		{"Creates/s", "small", "small: create"},
		{"Renames/s", "small", "small: rename"},
		{"Unlinks/s", "small", "small: unlink"},
		{"`stat` calls/s, cold", "small", "small: stat, cold"},
		{"Names listed/s, cold", "small", "small: readdir, cold"},
	}
}

// lanRows returns the everyday programs that wait for a round trip for most files.
func lanRows() []peerRow { return waitingRows("lan") }

func waitingRows(part string) []peerRow {
	return append(commandRows(part, "cp -r", "tar x", "git clone", "rsync -a", "git status"),
		peerRow{"`stat` in random order, files/s", part, "tree: stat, shuffled"},
		peerRow{"Reads in random order, files/s", part, "tree: read, shuffled"})
}

// programRows returns the rows of everyday programs on a new mount.
func programRows() []peerRow {
	return append(waitingRows("programs"), commandRows("programs", "rm -r", "find -name", "du", "cat", "ls -f", "ls -l")...)
}

func commandRows(part string, commands ...string) (rows []peerRow) {
	for _, command := range commands {
		rows = append(rows, peerRow{"`" + command + "`, files/s", part, "tree: " + command})
	}
	return rows
}

func hardDiskRows() []peerRow {
	return []peerRow{
		{"Write eight streams to disk, MiB/s", "disks", "stream: write until sync, 8 streams"},
		{"Read one stream, MiB/s", "disks", "stream: read, cold"},
		{"Read eight streams, MiB/s", "disks", "stream: read, cold, 8 streams"},
		{"Scan a chunk after 4,000 overwrites, MiB/s", "disks", "aged: scan after random overwrites"},
		{"Shuffled files of 100 KB read/s", "disks", "small: read shuffled files of 100 KB"},
	}
}

// compare returns a table with the ratios of dfs to the best peer, and how many rows dfs loses.
func (f *figures) compare(rows []peerRow, ours, peers []string) (table string, losses int) {
	systems := slices.Concat(ours, peers)
	table = header(slices.Concat([]string{""}, systems, []string{"Ratio", "Spread"})...)
	for _, r := range rows {
		cells, values := []string{r.label}, []float64(nil)
		for _, system := range systems {
			value := f.row(r.part, r.row, system).Value
			cells, values = append(cells, number(value)), append(values, value)
		}
		share := values[0] / slices.Max(values[len(ours):])
		if share < 1 {
			losses++
		}
		table += line(append(cells, ratio(share, share < 1), spread(f.row(r.part, r.row, ours[0])))...)
	}
	return table, losses
}

// sample returns the named rows, for the README.
func sample(rows []peerRow, names ...string) []peerRow {
	return slices.DeleteFunc(rows, func(r peerRow) bool { return !slices.Contains(names, r.row) })
}
