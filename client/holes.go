package client

import (
	"cmp"
	"context"

	"dfs/internal/dfserr"
)

// What a program needs to copy a file with holes as one with holes: where there is something in it,
// and a way to leave the rest out.

// EachData calls each for the parts of the file's bytes [off, end) that may hold something, in
// order; two of them may touch. All other bytes there are in holes: they were never written, or
// were punched, and read as zero. What was acknowledged before the call is found; of what is
// written during it any part may be. Where it cannot be learnt what a chunk holds, all of it
// counts. An error of each ends the search, and is returned as it is.
func (f *File) EachData(ctx context.Context, off, end int64, each func(from, to int64) error) error {
	if err := f.useFor("seek", false); err != nil {
		return err
	}
	if err := checkSpan(off, end-off); err != nil {
		return pathErr("seek", f.name, err)
	}
	if err := f.Land(ctx); err != nil {
		return err
	}
	var own error // of each
	err := f.open.EachData(ctx, off, end, func(from, to int64) error {
		own = each(from, to)
		return own
	})
	return cmp.Or(own, pathErr("seek", f.name, err))
}

// Skip leaves out n bytes: what Write takes next goes that much further on. In a new file the bytes
// between are a hole. The file does not grow by it before something is written behind: Truncate
// gives it a hole at its end. Not for a File opened with O_APPEND.
func (w *BufferedWriter) Skip(n int64) error {
	if err := w.f.useFor("write", true); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	err := w.err
	switch {
	case err != nil:
	case w.appends():
		err = dfserr.Errorf(dfserr.ErrInvalid, "Skip on a file opened with O_APPEND")
	default:
		err = checkSpan(w.off+int64(w.n), n)
	}
	if err == nil && w.n > 0 {
		err = w.pushLocked(w.f.ctx)
	}
	if err == nil {
		w.off += n
	}
	return pathErr("write", w.f.name, err)
}
