package main

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

// Below the floor, commands say what to upgrade, and those that finish the upgrade work.
func TestCommandsBelowTheFloor(t *testing.T) {
	r := newRig(t)
	r.env.WrapAdmin = nil
	r.placeFiles("/d/f")
	r.tamper = func(reply proto.Message) {
		if s, ok := reply.(*dfsv1.StatFsReply); ok {
			s.Level = dfs.LevelFloor - 1
		}
	}
	for _, line := range []string{"ls /d", "cat /d/f", "rm -f /d/f", "expire --after 1d /d", "policy set --replication 2 /d"} {
		r.expect(line, 1, "run 'dfs admin masters lead'")
	}
	r.ok("admin", "report")
	r.ok("admin", "masters")
	r.expect("admin masters lead nobody", 1, "there is no master") // the leader's own refusal
	r.expect("admin masters remove nobody", 1, "there is no master")
}
