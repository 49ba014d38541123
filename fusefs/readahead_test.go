package fusefs_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"dfs/internal/dfs"
)

// The kernel got at most 4 MiB of read-ahead, whatever the mount's configuration said.
func TestMaxReadahead(t *testing.T) {
	for option, want := range map[string]int{"defaults": 4 * dfs.MiB, "max_readahead=16m": 16 * dfs.MiB} {
		mount, _ := mountOf(t, masters(t), option)
		config, err := os.ReadFile(filepath.Join(mount, ".dfs/config"))
		if must(t, err); !strings.Contains(string(config), fmt.Sprintln("max_readahead =", want)) {
			t.Errorf("%s: the configuration is\n%s", option, config)
		}
		var st unix.Stat_t
		must(t, unix.Stat(mount, &st))
		setting := fmt.Sprintf("/sys/class/bdi/%d:%d/read_ahead_kb", unix.Major(st.Dev), unix.Minor(st.Dev))
		if unix.Access(setting, unix.W_OK) != nil { // as in a container
			want = 128 * dfs.KiB
		}
		got, err := os.ReadFile(setting)
		if must(t, err); string(got) != fmt.Sprintln(want/dfs.KiB) {
			t.Errorf("%s: read_ahead_kb is %s", option, got)
		}
	}
}
