// Package digest defines the digest by which two files are compared without moving their bytes. A
// CRC cannot prove equality, because many formats end each page with the page's own CRC.
//
// A file is cut into pieces of PieceSize bytes, which never span two chunks. Its digest is the
// SHA-256 of the offset and the SHA-256 of each piece that is not all zeros, followed by the file's
// length. It therefore depends on neither the chunk size nor the holes, and a hole costs nothing.
//
// No digest is stored. The package is implementation and may change, but clients and chunkservers
// of different releases must agree on Piece.
package digest

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"slices"
)

// PieceSize is the length of a piece in bytes. It divides every chunk size.
const PieceSize = 64 << 10

// Sum is the digest of a file.
type Sum = [sha256.Size]byte

// Piece returns the SHA-256 of a piece without its trailing zeros, or nil if it has only zeros.
func Piece(b []byte) []byte {
	if b = bytes.TrimRight(b, "\x00"); len(b) == 0 {
		return nil
	}
	sum := sha256.Sum256(b)
	return sum[:]
}

// AppendPieces appends the result of Piece for each size bytes of data.
func AppendPieces(pieces [][]byte, data []byte, size int64) [][]byte {
	for piece := range slices.Chunk(data, int(size)) {
		pieces = append(pieces, Piece(piece))
	}
	return pieces
}

// File combines the digests of a file's pieces.
type File struct{ hash hash.Hash }

// NewFile returns a File without pieces.
func NewFile() File { return File{sha256.New()} }

// Add adds the digests of consecutive pieces, of which the first is at offInFile. Offsets must
// ascend, and the pieces that no call adds are zeros.
func (f File) Add(offInFile int64, pieces ...[]byte) {
	for i, piece := range pieces {
		if len(piece) > 0 {
			f.hash.Write(binary.BigEndian.AppendUint64(nil, uint64(offInFile+int64(i)*PieceSize)))
			f.hash.Write(piece)
		}
	}
}

// Sum ends the file at a length, and returns its digest.
func (f File) Sum(length int64) Sum {
	f.hash.Write(binary.BigEndian.AppendUint64(nil, uint64(length)))
	return Sum(f.hash.Sum(nil))
}

// Writer computes the digest of a file from its bytes and holes, in order.
type Writer struct {
	file  File
	start int64  // offset of the current piece
	piece []byte // what it has so far
}

// NewWriter returns a Writer at the beginning of a file.
func NewWriter() *Writer { return &Writer{file: NewFile()} }

// Write implements io.Writer. It never fails.
func (w *Writer) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		n := min(len(rest), PieceSize-len(w.piece))
		if w.piece, rest = append(w.piece, rest[:n]...), rest[n:]; len(w.piece) == PieceSize {
			w.endPiece(w.start + PieceSize)
		}
	}
	return len(p), nil
}

// Skip adds n zeros. It never fails.
func (w *Writer) Skip(n int64) error {
	end := w.start + int64(len(w.piece)) + n
	if start := end - end%PieceSize; start > w.start {
		w.endPiece(start)
	}
	w.piece = append(w.piece, make([]byte, int(end-w.start)-len(w.piece))...)
	return nil
}

func (w *Writer) endPiece(next int64) {
	w.file.Add(w.start, Piece(w.piece))
	w.start, w.piece = next, w.piece[:0]
}

// Sum ends the file, and returns its digest.
func (w *Writer) Sum() Sum {
	w.endPiece(w.start + int64(len(w.piece)))
	return w.file.Sum(w.start)
}
