package webhdfs

import (
	"syscall"
	"testing"

	"dfs/client"
)

// A fifo takes no bytes, and an upload does not replace it.
func testSpecialFile(t *testing.T, g *rig, dir string) {
	info, err := g.root.Stat(t.Context(), dir)
	must(t, err)
	_, err = g.root.Inodes().Make(t.Context(), client.Caller{UID: 1000, GID: 1000}, info.Attr.Inode, []byte("p"), client.NewNode{Mode: syscall.S_IFIFO | 0o666})
	must(t, err)
	g.play(t, dir,
		send("PUT ./p?op=CREATE&overwrite=true", "no", 403, "already exists as a fifo"),
		send("POST ./p?op=APPEND", "no", 404),
		send("POST ./p?op=APPEND&data=true", "", 400),
	)
}
