//go:build planted

package planted

import "os"

// Bug reports whether the named bug is enabled.
func Bug(name string) bool { return name == os.Getenv("DFS_PLANTED") }
