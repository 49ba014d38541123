package chunkserver

import (
	"time"

	"google.golang.org/grpc/mem"

	"dfs/internal/dfs"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// relay sends a frame's data to a successor while that data is still arriving, ahead of the
// mutation (GFS §3.2). The mutation names the relay instead of carrying the data only if it uses
// the same stream, and the successor has confirmed that it keeps the data. A failed relay therefore
// costs only time.
//
// A relay is open while downstream.relays has it. Its frames are queued only then, so that they all
// precede the mutation or the drop that ends it. The methods do nothing for a nil relay.
type relay struct {
	down    *downstream
	id      uint64
	beganAt time.Time
	// probe means that the successor seems distant, so that its HTTP/2 window lets a whole frame
	// through in fewer round trips than the frame's pieces. The relay then sends no data, and only
	// measures the round trip again.
	probe     bool
	confirmed bool // guarded by down.mu
}

// startRelay sets w.relay, if the first server of begin.Chain supports relays. begin becomes the
// relay's first frame.
func (s *Server) startRelay(w *work, begin *dfsv1.ForwardHeader) {
	chain := begin.GetChain()
	if len(chain) == 0 {
		return
	}
	d, err := s.downs.get(route{dfs.ServerID(chain[0]), len(chain) - 1, s.data.LaneOf(dfs.ChunkID(begin.GetChunk()))})
	if err != nil { // the mutation will meet the same error
		return
	}
	d.mu.Lock()
	if d.relays != nil {
		d.lastRelay++
		w.relay = &relay{down: d, id: d.lastRelay, beganAt: time.Now(), probe: d.roundTrip >= rpc.LongRoundTrip}
		d.relays[w.relay.id] = w.relay
		begin.Relay, begin.RelayStep, begin.Chain = w.relay.id, dfsv1.RelayStep_RELAY_BEGIN, chain[1:]
		d.queueStepLocked(begin, w, nil)
	}
	d.mu.Unlock()
}

// send queues a piece of owner's data.
func (r *relay) send(owner *work, piece mem.BufferSlice) {
	if r == nil || r.probe {
		return
	}
	d := r.down
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.relays[r.id] != nil {
		d.queueStepLocked(&dfsv1.ForwardHeader{Relay: r.id, RelayStep: dfsv1.RelayStep_RELAY_PIECE}, owner, piece)
	}
}

// drop makes the successor discard the data, unless the relay has ended.
func (r *relay) drop() {
	if r == nil {
		return
	}
	d := r.down
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.relays[r.id] != nil {
		delete(d.relays, r.id)
		d.queueStepLocked(&dfsv1.ForwardHeader{Relay: r.id, RelayStep: dfsv1.RelayStep_RELAY_DROP}, nil, nil)
	}
}

// queueStepLocked queues a frame of a relay, with its own references to data. The memory of owner,
// which may be nil, stays charged until the frame is sent, so a blocked stream's queue is bounded.
func (d *downstream) queueStepLocked(h *dfsv1.ForwardHeader, owner *work, data mem.BufferSlice) {
	w := &work{link: h, owner: owner}
	w.holders.Store(1)
	if owner != nil {
		owner.holders.Add(1)
	}
	data.Ref()
	w.frame.Data = data
	d.queue = append(d.queue, w)
	d.wakeUp()
}

// claimLocked ends a mutation's relay and returns true, if the mutation can go on this stream
// without its data.
func (d *downstream) claimLocked(r *relay) bool {
	if r == nil || d.relays[r.id] != r || !r.confirmed || r.probe {
		return false
	}
	delete(d.relays, r.id)
	return true
}

// relayAnswered processes the successor's answer to the first frame of a relay.
func (d *downstream) relayAnswered(ack *dfsv1.ForwardAck) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.relays[ack.GetRelay()]
	if r == nil {
		return
	}
	d.roundTrip = min(d.roundTrip, time.Since(r.beganAt))
	if r.confirmed = ack.GetErrorReason() == ""; !r.confirmed {
		delete(d.relays, r.id)
	}
}
