package csi

import (
	"bytes"
	"context"
	"os"
	"testing"

	"google.golang.org/grpc/codes"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/mirrorcmd"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/auth"
)

// mirror runs a verb of `dfs mirror` on the driver's directory. It finds primary at dfs://primary.
func (r *rig) mirror(primary *rig, verb string, args ...string) {
	r.t.Helper()
	env := testEnv()
	env.Out, env.Err = r.t.Output(), r.t.Output()
	env.Dial = func(ctx context.Context, at cli.Target) (*client.Client, error) {
		site := map[string]*rig{"primary": primary, "standby": r}[cli.HostOf(at.Masters[0])]
		login, err := site.Login(auth.Admin, "admin", auth.Users{})
		r.must(err)
		return client.Dial(ctx, site.config(login, nil))
	}
	if code := shell.Run(r.ctx, env, shell.VerbNamed(mirrorcmd.Verbs(), verb), verb, append(args, "dfs://standby"+testRoot)); code != 0 {
		r.t.Fatalf("dfs mirror %s: exit %d", verb, code)
	}
}

// TestPromotedVolume follows docs/admin/disaster-recovery.md.
func TestPromotedVolume(t *testing.T) {
	r, primary := newNodeRig(t), newRig(t, false)
	primary.do(create(volumeRequest("a", "")))
	primary.fill("a")
	r.mirror(primary, "add", "--adopt", "dfs://primary"+testRoot) // the standby's controller has made its directories
	r.mirror(primary, "run")
	r.mirror(primary, "promote")

	r.startMount()
	r.refuses("the primary's id", r.request("dynamic", primary.id("a")), codes.NotFound, "belongs to cluster")
	pod := r.static("pod", dataOf("a"))
	r.must(r.publish(pod))
	if got, err := os.ReadFile(r.onHost(pod) + "/d/large"); err != nil || !bytes.Equal(got, largeFile) {
		t.Errorf("the pod reads %d bytes (%v), want the primary's %d", len(got), err, len(largeFile))
	}
	r.must(os.WriteFile(r.onHost(pod)+"/new", largeFile, 0o644))
	r.must(second(r.admin.Stat(r.ctx, dataOf("a")+"/new")))

	// The mirror copies no quota, but the controller finds the size in the volume's record.
	r.ctl.sweep(r.ctx, r.ctl.store)
	r.expectSize("a", testSize)
	r.expectFilled("after the promotion", "a")
}
