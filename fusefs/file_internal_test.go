package fusefs

import (
	"context"
	"testing"

	"dfs/internal/dfs"
)

// sharedFiles is a backend whose leader counts a writer of every file.
type sharedFiles struct{ Backend }

func (sharedFiles) GetAttrShared(context.Context, dfs.InodeID) (Attr, bool, error) {
	return Attr{}, true, nil
}

// The leader counts a writer for a while after its close. Readers may use the page cache anyway.
func TestClosedFileHasNoOtherWriter(t *testing.T) {
	s := &Server{backend: sharedFiles{}}
	for _, beingWritten := range []bool{true, false} {
		if got := s.othersWrite(t.Context(), &Attr{BeingWritten: beingWritten}); got != beingWritten {
			t.Errorf("with BeingWritten %v, others write: %v", beingWritten, got)
		}
	}
}
