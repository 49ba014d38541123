package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"dfs/client"
	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/async"
	"dfs/internal/bubble"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	"dfs/internal/suite"
	"dfs/testcluster"
)

// newTwoRigs returns a rig whose commands find the cluster of the second one at dfs://far.
func newTwoRigs(t *testing.T) (r, far *rig) {
	r, far = newRig(t), newRig(t)
	r.env.Dial = func(ctx context.Context, at cli.Target) (*client.Client, error) {
		if cli.HostOf(at.Masters[0]) == "far" {
			return far.dial(ctx, at)
		}
		return r.dial(ctx, at)
	}
	return r, far
}

func TestSyncBetweenClusters(t *testing.T) {
	r, far := newTwoRigs(t)
	far.placeAll("/p/dir/f", "/p/gone", "/empty/", "/one/f")
	r.placeAll("/p/", "/one/") // the first has the same inode number in both clusters
	far.place("/p/big", bytesOf(dfs.FrameSize+1), recordedAt)
	far.okAll("setfattr -n user.k -v far /one/f", "snapshot create /p 1", "mv /p/dir /p/moved", "rm /p/gone", "snapshot create /p 2")
	r.expectAll(
		typed{"sync -p dfs://far/p/.snapshot/1 /p", 0, "Copied 3 files"},
		typed{"sync -p --since 1 dfs://far/p/.snapshot/2 /p", 0, "Copied 0 files (0 B), renamed 1, updated 0, deleted 1,"},
		typed{"sync -p dfs://far/one/f /one", 0, "Copied 1 file"},
		typed{"getfattr -d /one/f", 0, `user.k="far"`},
		typed{"sync -p /p dfs://far/back", 0, "Copied 2 files"},
	)
	if diff := cmp.Diff(far.treeAt("/p"), far.treeAt("/back")); diff != "" {
		t.Error(diff)
	}
	r.changesNothing("/p",
		typed{"sync -p --incremental dfs://far/p/.snapshot/1 /p", 1, "copy of a later snapshot"},
		typed{"sync --delete dfs://far/p/.snapshot /p", 1, "is the list of snapshots"},
		typed{"sync --delete --max-delete 1 dfs://far/one /p", 1, "would delete 3 entries"},
		typed{"sync --delete dfs://far/empty /p", 1, "has nothing to copy"},
	)
	r.place("/p/moved/f", "/P/DIR/F", recordedAt)
	far.hook = func(op, _ string) error {
		if op == "data" {
			t.Error("a comparison has moved file data")
		}
		return nil
	}
	r.hook = far.hook
	r.expect("sync --checksum dfs://far/p /p", 0, "Copied 1 file")
}

// switchedNetwork leads to another cluster once switched is set.
type switchedNetwork struct {
	rpc.Network
	other    *testcluster.Cluster
	switched atomic.Bool
}

func (n *switchedNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if n.switched.Load() {
		return n.other.Net.Host("stray").Dial(ctx, n.other.Masters()[0])
	}
	return n.Network.Dial(ctx, addr)
}

// Without certificates, only the id tells that another cluster has taken the source's address.
func TestSyncStaysWithItsCluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, other := newRig(t), newRig(t)
		other.placeAll("/s/wrong")
		r.local("d/f", "f")
		r.env.Dial = func(ctx context.Context, at cli.Target) (*client.Client, error) {
			network := &switchedNetwork{Network: r.start().Net.Host("job"), other: other.cluster}
			c, err := r.dialAs(ctx, network, at, client.Caller{})
			network.switched.Store(true)
			r.succeed(r.cluster.KillMaster(ctx))
			return c, err
		}
		dst := "file://" + r.dir + "/d"
		r.changesNothing(dst, typed{"sync --delete /s " + dst, 1, "`/s'"})
	})
}

// peakTraffic returns the most bytes that r's commands exchange with its cluster in any 10 seconds
// of do.
func (r *rig) peakTraffic(do func()) (peak int64) {
	ctx, cancel := context.WithCancel(r.t.Context())
	var totals []int64
	sample := func() {
		sent, received := r.start().Net.Carried(testcluster.ClientHost(0))
		totals = append(totals, sent+received)
		peak = max(peak, sent+received-totals[max(0, len(totals)-101)])
	}
	sample()
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for async.Sleep(ctx, 100*time.Millisecond) == nil {
			sample()
		}
	})
	defer sample()
	defer sampler.Wait()
	defer cancel()
	do()
	return
}

func TestSyncBandwidthLimit(t *testing.T) {
	suite.Long(t)
	bubble.Test(t, func(t *testing.T) {
		const limit = 64 * dfs.KiB
		r, far := newTwoRigs(t)
		r.local("src/large", bytesOf(12*limit+1))
		r.succeed(os.Truncate(r.local("src/sparse", bytesOf(limit)), 4*dfs.MiB))
		for i := range 32 {
			r.local(fmt.Sprint("src/small/", i), bytesOf(dfs.InlineMax))
		}
		local := "file://" + r.dir
		stops := []string{local + "/src", "/a", "dfs://far/b", "/c", "/d", local + "/e", local + "/f"}
		for i, dst := range stops[1:] {
			var nearPeak int64
			var took time.Duration
			farPeak := far.peakTraffic(func() {
				nearPeak = r.peakTraffic(func() {
					began := time.Now()
					r.ok("sync", "--bwlimit", "64KiB/s", stops[i], dst)
					took = time.Since(began)
				})
			})
			if dst == "/d" { // the data crosses one link twice
				took /= 2
			}
			if max(nearPeak, farPeak) > 11*limit || took < 14*time.Second || took > 21*time.Second {
				t.Errorf("15 seconds' worth to %s took %v, with up to %d and %d bytes in 10 seconds", dst, took, nearPeak, farPeak)
			}
		}
		if diff := cmp.Diff(r.treeAt(stops[0]), r.treeAt(local+"/f")); diff != "" {
			t.Error(diff)
		}
		for rate := range strings.SplitSeq("500,fast,-1M,", ",") {
			r.syncFails("needs bytes per second", "--bwlimit", rate, "/a", "/b")
		}
	})
}
