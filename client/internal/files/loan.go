package files

import "dfs/client/internal/chunkio"

// Loan describes bytes that File.Borrow has left in the buffers in which they arrived. That saves a
// copy for a caller that only passes them on. The zero value is ready for one read.
type Loan struct {
	// Views are the bytes of the read in order, or nil if the caller's buffer has them all. They
	// must not be modified, and are valid until Return.
	Views  [][]byte
	pieces []*chunkio.Piece
}

// Return releases the buffers.
func (l *Loan) Return() {
	for _, p := range l.pieces {
		p.Free()
	}
	*l = Loan{}
}

// take takes over the pieces of a complete read. l may be nil.
func (l *Loan) take(parts []part) {
	if l == nil {
		return
	}
	for _, q := range parts {
		if q.piece == nil {
			l.Views = append(l.Views, q.dst)
			continue
		}
		l.Views = q.piece.AppendViews(l.Views, q.off-q.piece.Off, len(q.dst))
		l.pieces = append(l.pieces, q.piece)
	}
	if l.pieces == nil {
		l.Views = nil
	}
}

// settle copies the part's piece, if it has one, to dst, and ends its borrowing.
func (q *part) settle() {
	if q.piece != nil {
		q.piece.CopyTo(q.dst, q.off-q.piece.Off)
		q.piece.Free()
	}
	q.borrow, q.piece = false, nil
}
