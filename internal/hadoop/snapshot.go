package hadoop

import "strings"

// SnapshotName returns the name of the snapshot that an operand of HDFS's snapshotDiff means. The
// operand may begin with .snapshot/, and a dot means the live tree, whose name is empty.
func SnapshotName(operand string) string {
	if operand == "." {
		return ""
	}
	for _, prefix := range []string{".snapshot/", "/.snapshot/"} {
		if name, ok := strings.CutPrefix(operand, prefix); ok {
			return name
		}
	}
	return operand
}

// SnapshotQuota is what HDFS's listings show as a directory's limit on snapshots. It is the limit
// that the master enforces.
const SnapshotQuota = 1024
