package chunkserver

import (
	"errors"
	"slices"
	"testing"

	"dfs/internal/dfs"
	dfsv1 "dfs/proto/dfs/v1"
)

func TestRenewedReplicaOutlivesAnEarlierDeletion(t *testing.T) {
	inBubble(t, 1, nil, func(w *world) {
		nd := w.nodes[0]
		rep, err := nd.srv().store().Create(testChunk, 5)
		if err != nil {
			w.t.Fatal(err)
		}
		pinErr := rep.SetVersion(7, 6)
		_, renewErr := w.client(nd).RenewReplica(w.ctx, &dfsv1.RenewReplicaRequest{Chunk: testChunk, Version: 9})
		_, deleteErr := w.client(nd).DeleteReplicas(w.ctx, &dfsv1.DeleteReplicasRequest{Items: []*dfsv1.DeleteReplicasRequest_Item{{Chunk: testChunk, Version: 8}}})
		state, err := rep.State()
		if err := errors.Join(pinErr, renewErr, deleteErr, err); err != nil || state.Version != 9 || !slices.Equal(state.Pins, []dfs.Index{6}) {
			w.t.Errorf("the replica has version %d and the pins %v; error %v", state.Version, state.Pins, err)
		}
	})
}

func TestRenewedVersionSurvivesAPowerFailure(t *testing.T) {
	disks := powered{}
	inBubble(t, 1, disks.tune, func(w *world) {
		nd := w.nodes[0]
		rep, err := nd.srv().store().Create(testChunk, 5)
		if err != nil {
			w.t.Fatal(err)
		}
		syncErr := rep.Sync()
		_, renewErr := w.client(nd).RenewReplica(w.ctx, &dfsv1.RenewReplicaRequest{Chunk: testChunk, Version: 9})
		if err := errors.Join(syncErr, renewErr); err != nil {
			w.t.Fatal(err)
		}
		disks.losePower(w, nd)
		if _, state := nd.onDisk(w.t); state.Version != 9 {
			w.t.Errorf("the replica has version %d, want 9", state.Version)
		}
	})
}
