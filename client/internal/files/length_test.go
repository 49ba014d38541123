package files

import "testing"

// TestUnrecorded: while the last close only finalized the tail, a mount took the file for modified,
// and showed the time of its last write in place of the one that a program had set since.
func TestUnrecorded(t *testing.T) {
	for _, modified := range []bool{true, false} {
		f := &File{inode: &inode{modified: modified, tailOpen: true}}
		if _, needed, err := f.beginRecord(t.Context(), true); !needed || err != nil {
			t.Fatalf("the last close records nothing: %v", err)
		}
		if got := f.Unrecorded(); got != modified {
			t.Errorf("while a file with modified=%v is recorded, Unrecorded is %v", modified, got)
		}
		if f.endRecord(false); f.Unrecorded() {
			t.Errorf("a file with modified=%v is unrecorded afterwards", modified)
		}
	}
}
