package frontend

import (
	"context"
	"net/http"
	"time"
)

// stallTimeout is how long a connection may be silent during a transfer. It is long because
// programs keep a log file open and write to it only occasionally.
const stallTimeout = 10 * time.Minute

// continueTransfer waits until the transfer may move another piece, and extends the deadlines of
// its connection.
func (p *Principal) continueTransfer(ctx context.Context, w http.ResponseWriter, reads bool) error {
	if p.Confirmed != nil {
		if err := p.Confirmed(ctx); err != nil {
			return err
		}
	}
	// A writer that does not support deadlines has no connection that could stall.
	conn, until := http.NewResponseController(w), time.Now().Add(stallTimeout)
	_ = conn.SetWriteDeadline(until)
	if reads {
		_ = conn.SetReadDeadline(until)
	}
	return context.Cause(ctx) // checked last: cancellation sets deadlines too, which this may have overwritten
}
