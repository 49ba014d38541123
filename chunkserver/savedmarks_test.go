package chunkserver

import (
	"slices"
	"testing"
	"time"

	dfsv1 "dfs/proto/dfs/v1"
)

// A restarted server counted its deleted replicas as used space, and its report did not list them
// as garbage. The leader therefore discarded them again only after a check of all its metadata.
func TestDeletedReplicasStayFreeAfterRestart(t *testing.T) {
	for name, stop := range map[string]func(w *world, nd *node){
		"kill": func(w *world, nd *node) {
			time.Sleep(2 * garbageInterval)
			w.kill(nd)
		},
		"clean stop": func(w *world, nd *node) {
			if err := nd.srv().Close(); err != nil {
				w.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, nil, func(w *world) {
				m, nd := w.master, w.nodes[2]
				v := m.configure(testChunk, nil, w.nodes...).GetVersion()
				w.retry(0, text(1, 5000), 9, 1)
				discard := func() {
					reply, err := w.client(nd).DeleteReplicas(w.ctx, &dfsv1.DeleteReplicasRequest{
						KeepMs: time.Hour.Milliseconds(), Items: []*dfsv1.DeleteReplicasRequest_Item{{Chunk: testChunk, Version: v}},
					})
					if err != nil || len(reply.GetDeleted()) != 1 {
						w.t.Fatalf("the deletion returns %v, %v", reply, err)
					}
				}
				expectFree := func(when string) {
					if used := nd.srv().store().Usage()[0].Used; used != 0 {
						w.t.Errorf("%d bytes are in use %s", used, when)
					}
				}
				discard()
				stop(w, nd)
				proceed := make(chan struct{})
				m.mu.Lock()
				m.refuse = func(method string) error {
					if method == "ReportChunks" {
						<-proceed
					}
					return nil
				}
				m.mu.Unlock()
				w.boot(nd)
				time.Sleep(10 * time.Second)
				expectFree("before the leader has answered the report")
				discard()
				close(proceed)
				time.Sleep(10 * time.Second)
				expectFree("after the report")
				m.mu.Lock()
				defer m.mu.Unlock()
				if !slices.Equal(m.garbage, []uint64{testChunk}) {
					w.t.Errorf("the report lists %v as garbage", m.garbage)
				}
			})
		})
	}
}
