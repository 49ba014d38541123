package digest

import (
	"math/rand/v2"
	"testing"
)

func sumOf(data []byte) Sum {
	f := NewFile()
	f.Add(0, AppendPieces(nil, data, PieceSize)...)
	return f.Sum(int64(len(data)))
}

func TestHolesAndWriteSizesDoNotMatter(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		var data []byte
		w := NewWriter()
		for range rng.IntN(6) {
			part := make([]byte, []int{1, 100, PieceSize - 1, PieceSize, 2*PieceSize + 1}[rng.IntN(5)])
			if rng.IntN(2) == 0 {
				w.Skip(int64(len(part)))
			} else {
				part[rng.IntN(len(part))] = 1
				w.Write(part)
			}
			data = append(data, part...)
		}
		if w.Sum() != sumOf(data) {
			t.Fatalf("%d bytes have two digests", len(data))
		}
	}
}

func TestZerosMatter(t *testing.T) {
	zeros := string(make([]byte, PieceSize))
	seen := map[Sum]int{}
	for i, data := range []string{"", "\x00", "a", "a\x00", "\x00a", zeros, "a" + zeros, zeros + "a"} {
		if other, ok := seen[sumOf([]byte(data))]; ok {
			t.Errorf("the files %d and %d have the same digest", other, i)
		}
		seen[sumOf([]byte(data))] = i
	}
}
