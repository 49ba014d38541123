package transfer

import (
	"context"
	"errors"
	"io"

	"dfs/cmd/dfs/internal/cli"
	"dfs/cmd/dfs/internal/shell"
	"dfs/internal/dfs"
)

// Under a bandwidth limit, a file moves in pieces. Nothing is read ahead or written behind, so the
// limiter of each side decides when a piece crosses its link.

// copier returns the function that copies the data of src. upload is nil for a local destination.
func (j *Job) copier(src Source, upload *shell.Writer) copyFunc {
	limit := j.sh.At.Limit
	if limit == nil {
		return CopyFrames
	}
	var from *cli.Limiter
	if remote, ok := src.(remoteSource); ok {
		from = remote.sh.At.Limit
	}
	write := func(ctx context.Context, w io.Writer, p []byte) error {
		return limit.Do(ctx, len(p), func() error {
			_, err := w.Write(p)
			switch {
			case err == nil && upload != nil:
				err = upload.Flush()
			case from == nil: // no connection counts these bytes
				limit.Count(len(p))
			}
			return err
		})
	}
	buf := make([]byte, min(limit.Piece(), max(src.Info().Size, dfs.InlineMax)+1))
	return func(ctx context.Context, w io.Writer, r io.Reader) (total int64, err error) {
		for {
			n := 0
			readErr := from.Do(ctx, len(buf), func() (err error) {
				n, err = fillBuffer(buf, r)
				return err
			})
			if readErr != nil && !errors.Is(readErr, io.EOF) {
				return total, readErr
			}
			if err := write(ctx, w, buf[:n]); err != nil {
				return total, err
			}
			if total += int64(n); readErr != nil {
				return total, nil
			}
		}
	}
}

// withoutReadAhead returns a file that reads with ReadAt.
func withoutReadAhead(r shell.FileReader, sparse bool) sourceFile {
	exact := io.NewSectionReader(r, 0, dfs.MaxFileLength)
	if !sparse {
		return streamFile{exact, r}
	}
	return struct {
		io.ReadSeeker
		sparseRemote
	}{exact, sparseRemote{r}}
}
