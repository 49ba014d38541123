package chunkserver

import (
	"context"
	"sync/atomic"

	"dfs/chunkserver/store"
	"dfs/internal/dfs"
	"dfs/internal/rpc"
	dfsv1 "dfs/proto/dfs/v1"
)

// largeFrame is the payload in bytes from which a frame is worth a goroutine of its own.
const largeFrame = 64 * dfs.KiB

// work is one frame on its way through its chunk. The payload stays in the buffers that gRPC
// received it in until it is in the log and on its way to the successor.
type work struct {
	frame  rpc.Frame
	client *dfsv1.WriteHeader   // of a client's frame
	link   *dfsv1.ForwardHeader // of a predecessor's frame; for a client's, what its successor is sent
	ws     *writeStream         // where a client's frame came from
	fs     *forwardStream       // where a predecessor's frame came from

	window  *window // nil: the frame was made here
	charged int64
	holders atomic.Int32 // of the payload; the last one frees it
	tries   int          // activations begun for the sake of this frame
	asked   bool         // the master has been asked, for the sake of this frame, whether the file ends here

	arrived  arrival // of a client's frame
	mutation store.Mutation
}

// receive takes the next frame of a stream in, once there is room for it.
func (w *work) receive(ctx context.Context, from *rpc.Receiver) error {
	err := from.Receive(&w.frame, func(n int) error {
		charge := int64(n) + frameOverhead
		err := w.window.acquire(ctx, charge)
		if err == nil {
			w.charged = charge
		}
		return err
	})
	if err != nil && w.charged > 0 {
		w.window.release(w.charged)
	}
	return err
}

// release drops one hold on the payload.
func (w *work) release() {
	if w.holders.Add(-1) == 0 {
		w.frame.Free()
		if w.window != nil {
			w.window.release(w.charged)
		}
	}
}

// fromClient reports whether the frame is a client's, to be ordered here.
func (w *work) fromClient() bool { return w.ws != nil }

// pending returns what is kept of a client's mutation until it is answered; length is the chunk's
// after it.
func (w *work) pending(length int64) pending {
	return pending{seq: w.mutation.Seq, ws: w.ws, tag: w.client.GetTag(), off: w.mutation.Off, length: length, holes: -1, sync: w.client.GetSync(), arrived: w.arrived}
}

// refuse answers a frame that is not taken, and drops it.
func (w *work) refuse(server dfs.ServerID, err error) {
	if w.ws != nil {
		w.ws.fail(w.client.GetTag(), err, server)
	} else if w.link.GetKind() != dfsv1.MutationKind_MUTATION_UNSPECIFIED || w.link.GetSync() {
		w.fs.fail(w.link, err, server)
	}
	w.release()
}
