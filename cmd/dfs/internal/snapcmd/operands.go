package snapcmd

import (
	"strings"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/dfs"
)

// checkNames returns an error if one of the names cannot be that of a snapshot.
func checkNames(names ...string) error {
	for _, name := range names {
		switch {
		case name == "": // probably a variable that is not set
			return cli.Usagef("The snapshot name is empty")
		case strings.Contains(name, "/"):
			return cli.Usagef("The snapshot name %q contains a slash", name)
		case len(name) > dfs.NameMax:
			return cli.Usagef("The snapshot name has %d bytes, and the limit is %d", len(name), dfs.NameMax)
		case dfs.CheckName([]byte(name)) != nil:
			return cli.Usagef("%q cannot be the name of a snapshot", name)
		}
	}
	return nil
}

// pathOf returns the path of a snapshot of dir.
func pathOf(dir, name string) string {
	return strings.TrimSuffix(dir, "/") + "/" + client.SnapshotDirName + "/" + name
}
