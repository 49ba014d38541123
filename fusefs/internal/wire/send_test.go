package wire

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// The kernel gets the same message however the body is divided.
func TestSendViews(t *testing.T) {
	body := bytes.Repeat([]byte("0123456"), 1000)
	for _, viewBytes := range []int{len(body), 1000, 7, 1} { // the last gives more than maxViews
		for _, mayBlock := range []bool{false, true} {
			f, err := os.Create(filepath.Join(t.TempDir(), "device"))
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			r := NewReadReply(len(body))
			clear(r.Bytes)
			r.Views, r.MayBlock = slices.Collect(slices.Chunk(body, viewBytes)), mayBlock
			if err := r.Send(int(f.Fd()), 77); err != nil {
				t.Fatal(err)
			}
			if err := r.Send(-1, 77); err == nil {
				t.Error("a failed write returned no error")
			}
			r.Recycle()
			want := binary.NativeEndian.AppendUint32(nil, uint32(OutHeaderSize+len(body)))
			want = append(binary.NativeEndian.AppendUint64(append(want, 0, 0, 0, 0), 77), body...)
			if got, err := os.ReadFile(f.Name()); err != nil || !bytes.Equal(got, want) {
				t.Errorf("views of %d bytes, MayBlock %v: a wrong message of %d bytes, %v", viewBytes, mayBlock, len(got), err)
			}
		}
	}
}
