package suite

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// absent is a directory that does not exist, and that not even root can create.
const absent = "/proc/dfs-tests-use-no-machine-directory"

// Isolate hides the machine's dfs from a test process and its children: the user's logins and
// current cluster, the mounts in /run/dfs, and the configuration in /etc/dfs. TestMain calls it in
// every package whose tests dial a cluster. A test that needs such a directory names its own.
func Isolate() {
	if dir, err := os.UserConfigDir(); err == nil && os.Getenv("GOENV") == "" {
		mustSet("GOENV", filepath.Join(dir, "go", "env")) // some tests run the go command
	}
	mustSet("XDG_CONFIG_HOME", absent)
	mustSet("DFS_RUN_DIR", absent)
	mustSet("DFS_CONFIG_DIR", absent)
	for _, v := range os.Environ() {
		name, _, _ := strings.Cut(v, "=")
		if strings.HasPrefix(name, "DFS_MASTER") || strings.HasPrefix(name, "DFS_CHUNKSERVER_") || strings.HasPrefix(name, "DFS_GATEWAY_") {
			_ = os.Unsetenv(name) // it cannot fail for a name that is set
		}
	}
}

func mustSet(name, value string) {
	if err := os.Setenv(name, value); err != nil {
		panic(err)
	}
}

// SocketDir is t.TempDir without the test's name, because a socket's path has at most 107 bytes.
func SocketDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "dfs")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
