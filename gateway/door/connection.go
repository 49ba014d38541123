package door

import (
	"context"
	"net/http"
	"time"
)

// stallTimeout is for how long a connection may carry nothing during a transfer. Programs keep a log
// open, and write to it now and then.
const stallTimeout = 10 * time.Minute

// continueTransfer returns when the transfer may move another piece, and gives its connection more time.
func (v *Principal) continueTransfer(ctx context.Context, w http.ResponseWriter, reads bool) error {
	if v.Confirmed != nil {
		if err := v.Confirmed(ctx); err != nil {
			return err
		}
	}
	// A writer without deadlines has no connection that could stall.
	conn, until := http.NewResponseController(w), time.Now().Add(stallTimeout)
	_ = conn.SetWriteDeadline(until)
	if reads {
		_ = conn.SetReadDeadline(until)
	}
	return context.Cause(ctx) // only now: what ends the context moves the deadlines, too
}
