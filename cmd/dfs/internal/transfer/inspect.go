package transfer

import (
	"context"
	"io"

	"dfs/internal/digest"
)

// Inspected is an existing file, link or directory on either side of a sync. Every source except
// standard input implements it.
type Inspected interface {
	Shown() string
	Info() SourceInfo
	Target() (string, error)
	// Digest returns the digest of a regular file.
	Digest(ctx context.Context) (digest.Sum, error)
	// Xattrs returns the extended attributes that keeps selects.
	Xattrs(ctx context.Context, keeps func(name string) bool) (map[string]string, error)
}

func (s remoteSource) Digest(ctx context.Context) (digest.Sum, error) {
	f, err := s.sh.FS.Open(s.sh.PinnedContext(ctx, s.o), s.o.Path)
	if err != nil {
		return digest.Sum{}, err
	}
	defer f.Close()
	return f.Digest(ctx)
}

func (s localSource) Digest(ctx context.Context) (digest.Sum, error) {
	f, err := s.Open(ctx)
	if err != nil {
		return digest.Sum{}, err
	}
	defer f.Close()
	return digestByReading(ctx, f, s.path)
}

func digestByReading(ctx context.Context, r io.Reader, shown string) (digest.Sum, error) {
	w := digest.NewWriter()
	_, err := copyFunc(CopyFrames).transfer(ctx, w, r, shown)
	return w.Sum(), err
}
